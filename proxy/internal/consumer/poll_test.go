package consumer

import (
	"errors"
	"testing"

	"tidewater/broker/loopback"
	"tidewater/internal/record"
)

func TestRecordWithManyHeadersNeedsReservedMemory(t *testing.T) {
	var builder record.Builder
	headers := make([]record.Header, 5000)
	for i := range headers {
		headers[i].Key = "k"
	}
	builder.Add(0, nil, nil, headers...)
	batch, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	for room, want := range map[memoryClass]error{smallMemory: errLargeBatch, normalMemory: nil} {
		pg, p := &page{want: PollOptions{Room: room}}, newPartition(nil, 0)
		p.seek(loopback.Position{Offset: 1}) // even a skipped record is decoded
		if err := pg.addBatch(t.Context(), p, batch); !errors.Is(err, want) {
			t.Errorf("class %d: got %v, want %v", room, err, want)
		}
	}
}
