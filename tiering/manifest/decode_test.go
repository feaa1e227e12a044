package manifest

import (
	"fmt"

	"tidewater/internal/record"
	"tidewater/internal/wire"
)

// The broker writes the headers of segment objects, and never reads them. This decoder checks the
// written bytes.

// DecodeSegmentHeader decodes the header at the beginning of a segment object. It also
// returns the header's length.
func DecodeSegmentHeader(p []byte) (h SegmentHeader, length int, err error) {
	d := &decoder{wire.NewReader(p)}
	if h.Header, err = readHeader(d, magicSegment); err != nil {
		return h, 0, fmt.Errorf("decode segment header: %w", err)
	}
	h.Topic, h.Partition = d.partition()
	h.Base = record.Offset(d.Int64())
	h.Next = record.Offset(d.Int64())
	h.Length = d.Int64()
	h.CRC = d.Uint32()
	length = int(d.Uint32())
	sum := d.Uint32()
	if d.Err() != nil || length != len(p)-d.Len() {
		return h, 0, fmt.Errorf("decode segment header: %w: cut short", ErrCorrupt)
	}
	if got := CRC(p[:length-4]); got != sum {
		return h, 0, fmt.Errorf("decode segment header: %w: CRC-32C is %08x, object says %08x", ErrCorrupt, got, sum)
	}
	return h, length, nil
}
