package manifest

import (
	"encoding/binary"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/wire"
)

// Extent is the state of one partition in a tail object. If Length is not 0, it also locates that
// partition's batches in the object.
type Extent struct {
	Topic     string
	Partition record.PartitionID
	// Epoch is the writer's leader epoch.
	Epoch record.LeaderEpoch
	// The batches cover the offsets [Base, Next). Both are equal if there are no batches.
	Base, Next    record.Offset
	HighWatermark record.Offset
	LastStable    record.Offset
	LogStart      record.Offset
	// Manifest is the number of the newest manifest that the writer wrote or opened, 0 for none.
	// Archived is the End of that manifest.
	Manifest     uint64
	Archived     record.Offset
	MaxTimestamp int64 // milliseconds since the Unix epoch, -1 for none
	// Open lists the transactions that are open at Next and whose start time the writer knows.
	Open     []logio.OpenTransaction
	Position int64 // from the first byte of the object's data
	Length   int64
	CRC      uint32
}

// Tail is one tail object: the newest committed batches of all partitions that
// a broker leads.
type Tail struct {
	Header  Header
	Series  Series
	Number  uint64
	Created int64 // milliseconds since the Unix epoch by the writer's clock
	// Confirmed is the number up to which, inclusive, the store had confirmed all objects of the
	// series when this one was built. It is below Number, and never falls along a series.
	Confirmed uint64
	Extents   []Extent
	// Data is nil if only the head was read.
	Data []byte

	// Decoding sets the remaining fields. AppendTo ignores them, and computes its own.

	// MaxProducerID is the highest producer id of all batches, -1 for none.
	MaxProducerID int64
	// HeadBytes is the size of all that precedes the data, and DataBytes the size of the data.
	HeadBytes, DataBytes int64
}

// TailWindow bounds the uploads of a series that are in flight. The writer starts object n only if
// the store has confirmed all objects up to n-TailWindow.
const TailWindow = 32

// openBytes is the encoded size of an open transaction in an extent.
const openBytes = 24

const extentBytesMin = 2 + 16 + 4 + 4 + 8*5 + 8 + 8 + 8 + 4 + 8 + 8 + 4

// AppendTo encodes t: header, extents, checksum, then the data. Extents carry
// the checksums of their data.
func (t *Tail) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicTail, t.Header)}
	lengthAt := len(e.b)
	e.u32(0) // the length of the head, which is known at its end
	e.u32(uint32(t.Series.Node))
	e.u32(t.Series.Boot)
	e.u64(t.Number)
	e.i64(t.Created)
	e.u64(t.Confirmed)
	e.i64(maxProducerID(t.Data))
	e.u32(uint32(len(t.Extents)))
	for i := range t.Extents {
		e.extent(&t.Extents[i])
	}
	e.u64(uint64(len(t.Data)))
	binary.BigEndian.PutUint32(e.b[lengthAt:], uint32(len(e.b)+4-start))
	return append(sealFrom(e.b, start), t.Data...)
}

// maxProducerID returns the highest producer id of the batches in data, -1 for none.
func maxProducerID(data []byte) int64 {
	id := int64(-1)
	for b, err := range record.Batches(data) {
		if err != nil {
			break
		}
		id = max(id, b.ProducerID())
	}
	return id
}

func (e *encoder) extent(x *Extent) {
	e.partition(x.Topic, x.Partition)
	e.u32(uint32(x.Epoch))
	e.i64(int64(x.Base))
	e.i64(int64(x.Next))
	e.i64(int64(x.HighWatermark))
	e.i64(int64(x.LastStable))
	e.i64(int64(x.LogStart))
	e.u64(x.Manifest)
	e.i64(int64(x.Archived))
	e.i64(x.MaxTimestamp)
	e.u32(uint32(len(x.Open)))
	for _, o := range x.Open {
		e.i64(o.ProducerID)
		e.i64(int64(o.FirstOffset))
		e.i64(o.Began)
	}
	e.i64(x.Position)
	e.i64(x.Length)
	e.u32(x.CRC)
}

func (d *decoder) extent() Extent {
	var x Extent
	x.Topic, x.Partition = d.partition()
	x.Epoch = record.LeaderEpoch(d.Uint32())
	x.Base, x.Next = record.Offset(d.Int64()), record.Offset(d.Int64())
	x.HighWatermark, x.LastStable, x.LogStart = record.Offset(d.Int64()), record.Offset(d.Int64()), record.Offset(d.Int64())
	x.Manifest = d.Uint64()
	x.Archived = record.Offset(d.Int64())
	x.MaxTimestamp = d.Int64()
	for range d.Count32(openBytes) {
		x.Open = append(x.Open, logio.OpenTransaction{ProducerID: d.Int64(), FirstOffset: record.Offset(d.Int64()), Began: d.Int64()})
	}
	x.Position, x.Length, x.CRC = d.Int64(), d.Int64(), d.Uint32()
	return x
}

// DecodeTail decodes the output of Tail.AppendTo. Data aliases p. It does not verify the data:
// Batches does that for each extent.
func DecodeTail(p []byte) (*Tail, error) {
	t, err := DecodeTailHead(p)
	if err != nil {
		return nil, err
	}
	if t.Data = p[t.HeadBytes:]; int64(len(t.Data)) != t.DataBytes {
		return nil, fmt.Errorf("decode tail object: %w: %d bytes of data, object says %d", ErrCorrupt, len(t.Data), t.DataBytes)
	}
	return t, nil
}

// tailHeadBytes returns the length of the head of the tail object that begins with p. No checksum
// has verified that length yet.
func tailHeadBytes(p []byte) (int64, error) {
	d := &decoder{wire.NewReader(p)}
	if _, err := readHeader(d, magicTail); err != nil {
		return 0, fmt.Errorf("decode tail object: %w", err)
	}
	return int64(d.Uint32()), nil
}

// DecodeTailHead decodes all of a tail object except for its data. p begins with the whole head.
// The result does not alias p.
func DecodeTailHead(p []byte) (*Tail, error) {
	size, err := tailHeadBytes(p)
	if err != nil {
		return nil, err
	}
	if size > int64(len(p)) {
		return nil, fmt.Errorf("decode tail object: %w: cut short", ErrCorrupt)
	}
	t := &Tail{}
	d, err := unseal(p[:size])
	if err == nil {
		t.Header, err = readHeader(d, magicTail)
	}
	if err != nil {
		return nil, fmt.Errorf("decode tail object: %w", err)
	}
	t.HeadBytes = int64(d.Uint32())
	t.Series.Node, t.Series.Boot = int32(d.Uint32()), d.Uint32()
	t.Number, t.Created, t.Confirmed, t.MaxProducerID = d.Uint64(), d.Int64(), d.Uint64(), d.Int64()
	t.Extents = make([]Extent, d.Count32(extentBytesMin))
	for i := range t.Extents {
		t.Extents[i] = d.extent()
	}
	t.DataBytes = d.Int64()
	if err := d.end("head"); err != nil {
		return nil, fmt.Errorf("decode tail object: %w", err)
	}
	if t.DataBytes < 0 || t.Confirmed >= t.Number {
		return nil, fmt.Errorf("decode tail object: %w: number %d, confirmed up to %d, %d bytes of data", ErrCorrupt, t.Number, t.Confirmed, t.DataBytes)
	}
	for i := range t.Extents {
		x := &t.Extents[i]
		if x.Position < 0 || x.Length < 0 || x.Position > t.DataBytes-x.Length || x.Next < x.Base || (x.Length == 0) != (x.Next == x.Base) {
			return nil, fmt.Errorf("decode tail object: %w: extent %s %d to %d", ErrCorrupt, x.Partition, x.Base, x.Next)
		}
	}
	return t, nil
}

// Batches returns the verified batches of an extent. See Extent.Batches.
func (t *Tail) Batches(x *Extent) ([][]byte, error) {
	list, err := x.Batches(t.Data[x.Position : x.Position+x.Length])
	if err != nil {
		return nil, fmt.Errorf("tail %s/%d: %w", t.Series, t.Number, err)
	}
	return list, nil
}

// Batches splits p, the data of the extent. It verifies the extent's checksum, each batch's
// checksum, and that the offsets are contiguous.
func (x *Extent) Batches(p []byte) ([][]byte, error) {
	if got := CRC(p); got != x.CRC {
		return nil, fmt.Errorf("extent of %s at offset %d: %w: CRC-32C is %08x, object says %08x", x.Partition, x.Base, ErrCorrupt, got, x.CRC)
	}
	list, err := SplitBatches(p)
	if err != nil {
		return nil, fmt.Errorf("extent of %s: %w", x.Partition, err)
	}
	next := x.Base
	for _, b := range list {
		if err := record.Batch(b).Check(); err != nil {
			return nil, fmt.Errorf("extent of %s: %w", x.Partition, err)
		}
		if o := record.Batch(b).BaseOffset(); o != next {
			return nil, fmt.Errorf("extent of %s: %w: batch at offset %d, want %d", x.Partition, ErrCorrupt, o, next)
		}
		next = record.Batch(b).NextOffset()
	}
	if next != x.Next {
		return nil, fmt.Errorf("extent of %s: %w: batches end at %d, extent says %d", x.Partition, ErrCorrupt, next, x.Next)
	}
	return list, nil
}

// TailManifest lists the tail objects of a series that readers may still need, and those that will
// be deleted. A tail object is deleted only after a TailManifest has listed it as retired.
type TailManifest struct {
	Header Header
	Series Series
	Number uint64
	// The tail objects [First, End) are live.
	First, End uint64
	// The tail objects [RetiredFrom, First) were retired at RetiredSince, in ms since the Unix epoch
	// on the store's clock.
	RetiredFrom  uint64
	RetiredSince int64
	// Closed is true if no process writes to the series any more.
	Closed bool
}

// AppendTo encodes m.
func (m *TailManifest) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicTailManifest, m.Header)}
	e.u32(uint32(m.Series.Node))
	e.u32(m.Series.Boot)
	e.u64(m.Number)
	e.u64(m.First)
	e.u64(m.End)
	e.u64(m.RetiredFrom)
	e.i64(m.RetiredSince)
	if m.Closed {
		e.u8(1)
	} else {
		e.u8(0)
	}
	return sealFrom(e.b, start)
}

// DecodeTailManifest decodes the output of TailManifest.AppendTo.
func DecodeTailManifest(p []byte) (*TailManifest, error) {
	d, err := unseal(p)
	if err != nil {
		return nil, fmt.Errorf("decode tail manifest: %w", err)
	}
	m := &TailManifest{}
	if m.Header, err = readHeader(d, magicTailManifest); err != nil {
		return nil, fmt.Errorf("decode tail manifest: %w", err)
	}
	m.Series = Series{Node: int32(d.Uint32()), Boot: d.Uint32()}
	m.Number, m.First, m.End = d.Uint64(), d.Uint64(), d.Uint64()
	m.RetiredFrom, m.RetiredSince = d.Uint64(), d.Int64()
	closed := d.Uint8()
	if err := d.end("tail manifest"); err != nil {
		return nil, fmt.Errorf("decode tail manifest: %w", err)
	}
	if closed > 1 || m.RetiredFrom > m.First || m.First > m.End {
		return nil, fmt.Errorf("decode tail manifest: %w: retired from %d, first %d, end %d", ErrCorrupt, m.RetiredFrom, m.First, m.End)
	}
	m.Closed = closed == 1
	return m, nil
}
