package manifest

import (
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
	Extents []Extent
	Data    []byte
}

// openBytes is the encoded size of an open transaction in an extent.
const openBytes = 24

const extentBytesMin = 2 + 16 + 4 + 4 + 8*5 + 8 + 8 + 8 + 4 + 8 + 8 + 4

// AppendTo encodes t: header, extents, checksum, then the data. Extents carry
// the checksums of their data.
func (t *Tail) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicTail, t.Header)}
	e.u32(uint32(t.Series.Node))
	e.u32(t.Series.Boot)
	e.u64(t.Number)
	e.i64(t.Created)
	e.u32(uint32(len(t.Extents)))
	for i := range t.Extents {
		e.extent(&t.Extents[i])
	}
	e.u64(uint64(len(t.Data)))
	return append(sealFrom(e.b, start), t.Data...)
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
	d := &decoder{wire.NewReader(p)}
	t := &Tail{}
	var err error
	if t.Header, err = readHeader(d, magicTail); err != nil {
		return nil, fmt.Errorf("decode tail object: %w", err)
	}
	t.Series.Node, t.Series.Boot = int32(d.Uint32()), d.Uint32()
	t.Number = d.Uint64()
	t.Created = d.Int64()
	for range d.Count32(extentBytesMin) {
		t.Extents = append(t.Extents, d.extent())
	}
	length := d.Uint64()
	head := p[:len(p)-d.Len()]
	sum := d.Uint32()
	if d.Err() != nil {
		return nil, fmt.Errorf("decode tail object: %w: cut short", ErrCorrupt)
	}
	if got := CRC(head); got != sum {
		return nil, fmt.Errorf("decode tail object: %w: CRC-32C of the extents is %08x, object says %08x", ErrCorrupt, got, sum)
	}
	if uint64(d.Len()) != length {
		return nil, fmt.Errorf("decode tail object: %w: %d bytes of data, object says %d", ErrCorrupt, d.Len(), length)
	}
	t.Data = d.Rest()
	for _, x := range t.Extents {
		if x.Position < 0 || x.Length < 0 || x.Position > int64(length)-x.Length || x.Next < x.Base || (x.Length == 0) != (x.Next == x.Base) {
			return nil, fmt.Errorf("decode tail object: %w: extent %s %d to %d", ErrCorrupt, x.Partition, x.Base, x.Next)
		}
	}
	return t, nil
}

// Batches returns the batches of an extent. It verifies the extent's checksum, each batch's
// checksum, and that the offsets are contiguous.
func (t *Tail) Batches(x *Extent) ([][]byte, error) {
	p := t.Data[x.Position : x.Position+x.Length]
	if got := CRC(p); got != x.CRC {
		return nil, fmt.Errorf("tail %s/%d: extent of %s at offset %d: %w: CRC-32C is %08x, object says %08x",
			t.Series, t.Number, x.Partition, x.Base, ErrCorrupt, got, x.CRC)
	}
	list, err := SplitBatches(p)
	if err != nil {
		return nil, fmt.Errorf("tail %s/%d: extent of %s: %w", t.Series, t.Number, x.Partition, err)
	}
	next := x.Base
	for _, b := range list {
		if err := record.Batch(b).Check(); err != nil {
			return nil, fmt.Errorf("tail %s/%d: extent of %s: %w", t.Series, t.Number, x.Partition, err)
		}
		if o := record.Batch(b).BaseOffset(); o != next {
			return nil, fmt.Errorf("tail %s/%d: extent of %s: %w: batch at offset %d, want %d", t.Series, t.Number, x.Partition, ErrCorrupt, o, next)
		}
		next = record.Batch(b).NextOffset()
	}
	if next != x.Next {
		return nil, fmt.Errorf("tail %s/%d: extent of %s: %w: batches end at %d, extent says %d", t.Series, t.Number, x.Partition, ErrCorrupt, next, x.Next)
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
