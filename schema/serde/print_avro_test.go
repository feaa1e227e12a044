package serde

import (
	"encoding/binary"
	"errors"
	"testing"

	"tidewater/schema/avro"
)

func TestLongStringIsNotQuotedBeyondTheLimit(t *testing.T) {
	const zeros, bytesMax = 1 << 20, 1000
	payload := append(binary.AppendVarint(nil, zeros), make([]byte, zeros)...)
	for _, kind := range []*avro.Type{{Kind: "string"}, {Kind: "bytes"}} {
		out, ok := (&Reader{Data: payload}).AvroToJSON(nil, kind, Standard, bytesMax)
		if _, err := AppendAvroJSON(nil, kind, payload, Standard, bytesMax); ok || len(out) > 2*bytesMax || !errors.Is(err, ErrTooMuchText) {
			t.Errorf("%s: %d bytes, %v", kind.Kind, len(out), err)
		}
		if _, err := AppendAvroJSON(nil, kind, payload, Standard, 6*zeros+2); err != nil {
			t.Errorf("%s that just fits: %v", kind.Kind, err)
		}
	}
}
