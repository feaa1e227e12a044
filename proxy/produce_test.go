package proxy

import (
	"slices"
	"strings"
	"testing"

	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
)

func TestErrorsOfRecordsFitTheirReservation(t *testing.T) {
	refused := client.Record{Err: fault.New(fault.BadRequest, "the cause%s", strings.Repeat("\x01", 900))}
	answer, err := new(exchange).offsets(&produceRequest{}, slices.Repeat([]client.Record{refused}, recordsMax))
	if err != nil {
		t.Fatal(err)
	}
	text := string(answer.(format.JSON))
	if len(text) > recordsMax*itemBytes || strings.Count(text, `"error_code":50002`) != recordsMax || !strings.Contains(text, "the cause") {
		t.Errorf("the answer has %d bytes: %.200s", len(text), text)
	}
}
