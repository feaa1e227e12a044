package translate

import (
	"encoding/binary"

	"tidewater/iceberg/mode"
	"tidewater/internal/record"
)

// Packed is a copy of a record and its partition, for another process of the same binary. Unlike
// gob, it distinguishes null from empty. It is never stored, and only Pack makes it.
type Packed []byte

// Pack copies a record.
func Pack(partition int32, rec *record.Record) Packed {
	p := make(Packed, 0, mode.Weight(rec)+4*binary.MaxVarintLen64)
	for _, n := range []int64{int64(partition), int64(rec.Offset), rec.Timestamp} {
		p = binary.AppendVarint(p, n)
	}
	p = p.appendBytes(rec.Key).appendBytes(rec.Value)
	for _, h := range rec.Headers {
		p = p.appendBytes([]byte(h.Key)).appendBytes(h.Value)
	}
	return p
}

func (p Packed) appendBytes(b []byte) Packed {
	if b == nil {
		return binary.AppendVarint(p, -1)
	}
	return append(binary.AppendVarint(p, int64(len(b))), b...)
}

// Unpack is the reverse of Pack. The record points into p.
func (p Packed) Unpack() (partition int32, rec *record.Record) {
	number := func() int64 {
		n, size := binary.Varint(p)
		p = p[size:]
		return n
	}
	bytes := func() (b []byte) {
		if n := number(); n >= 0 {
			b, p = p[:n:n], p[n:]
		}
		return b
	}
	partition = int32(number())
	rec = &record.Record{Offset: record.Offset(number()), Timestamp: number(), Key: bytes(), Value: bytes()}
	for len(p) > 0 {
		rec.Headers = append(rec.Headers, record.Header{Key: string(bytes()), Value: bytes()})
	}
	return partition, rec
}
