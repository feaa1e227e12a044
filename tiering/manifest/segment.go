package manifest

import (
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// SegmentHeader stands before the batches of a segment object.
type SegmentHeader struct {
	Header    Header
	Topic     string
	Partition record.PartitionID
	Base      record.Offset
	Next      record.Offset // exclusive end
	Length    int64         // bytes of batches
	CRC       uint32        // CRC-32C of the batches
}

// AppendTo encodes h; the batches follow.
func (h SegmentHeader) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicSegment, h.Header)}
	e.partition(h.Topic, h.Partition)
	e.i64(int64(h.Base))
	e.i64(int64(h.Next))
	e.i64(h.Length)
	e.u32(h.CRC)
	e.u32(uint32(len(e.b) + 8 - start)) // length of this header
	return sealFrom(e.b, start)
}

// Block is a run of whole batches in a segment that is checked as one.
type Block struct {
	Base         record.Offset
	Position     int64 // from the first byte of the segment's batches
	MaxTimestamp int64 // greatest in this block
	CRC          uint32
}

// Index stands beside a segment object: where offsets and times are, checksums
// by which a ranged read is verified whole, and the state of the partition at
// the segment's ends. See docs/formats/bucket.md.
type Index struct {
	Header    Header
	Topic     string
	Partition record.PartitionID
	Base      record.Offset
	Next      record.Offset // exclusive end
	Length    int64         // bytes of batches
	Blocks    []Block       // the first at Base and position 0
	Epochs    []logio.EpochStart
	// ProducersAtBase and ProducersAtEnd are broker/log/partition's snapshots,
	// empty when it had none there.
	ProducersAtBase, ProducersAtEnd []byte
}

const blockBytes = 8 + 8 + 8 + 4

// AppendTo encodes x.
func (x *Index) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicIndex, x.Header)}
	e.partition(x.Topic, x.Partition)
	e.i64(int64(x.Base))
	e.i64(int64(x.Next))
	e.i64(x.Length)
	e.u32(uint32(len(x.Blocks)))
	for _, k := range x.Blocks {
		e.i64(int64(k.Base))
		e.i64(k.Position)
		e.i64(k.MaxTimestamp)
		e.u32(k.CRC)
	}
	e.epochs(x.Epochs)
	const lengthsAndSum = 64
	e.b = slices.Grow(e.b, len(x.ProducersAtBase)+len(x.ProducersAtEnd)+lengthsAndSum) // each can have 30 MB
	e.blob(x.ProducersAtBase)
	e.blob(x.ProducersAtEnd)
	return sealFrom(e.b, start)
}

// DecodeIndex reads what AppendTo gave. The snapshots point into p.
func DecodeIndex(p []byte) (*Index, error) {
	d, err := unseal(p)
	if err != nil {
		return nil, fmt.Errorf("decode index: %w", err)
	}
	x := &Index{}
	if x.Header, err = readHeader(d, magicIndex); err != nil {
		return nil, fmt.Errorf("decode index: %w", err)
	}
	x.Topic, x.Partition = d.partition()
	x.Base = record.Offset(d.Int64())
	x.Next = record.Offset(d.Int64())
	x.Length = d.Int64()
	for range d.Count32(blockBytes) {
		x.Blocks = append(x.Blocks, Block{Base: record.Offset(d.Int64()), Position: d.Int64(), MaxTimestamp: d.Int64(), CRC: d.Uint32()})
	}
	x.Epochs = d.epochs()
	x.ProducersAtBase = d.blob()
	x.ProducersAtEnd = d.blob()
	if err := d.end("index"); err != nil {
		return nil, fmt.Errorf("decode index: %w", err)
	}
	return x, x.check()
}

func (x *Index) check() error {
	if len(x.Blocks) == 0 || x.Blocks[0].Position != 0 || x.Blocks[0].Base != x.Base {
		return fmt.Errorf("decode index: %w: first block is not at the start", ErrCorrupt)
	}
	for i, k := range x.Blocks {
		if k.Position >= x.Length || k.Base >= x.Next || i > 0 && (k.Position <= x.Blocks[i-1].Position || k.Base <= x.Blocks[i-1].Base) {
			return fmt.Errorf("decode index: %w: block %d at offset %d, position %d", ErrCorrupt, i, k.Base, k.Position)
		}
	}
	return nil
}

// SegmentBuilder checks batches as they come, and builds the header and the index of their segment
// object. The zero value with Dir, Base and Limit set is ready.
//
// It does not keep the batches. Checksums of blocks and of the object are computed from those of
// the batches.
type SegmentBuilder struct {
	Dir  Dir
	Base record.Offset // first offset wanted
	// Limit is the exclusive end that is committed; no batch may pass it.
	Limit record.Offset
	// BlockBytes is the size from which a block is closed; 0 is 64 KiB.
	BlockBytes int64

	next       record.Offset
	length     int64  // of the batches
	sum        uint32 // CRC of the batches
	blocks     []Block
	maxTime    int64
	producer   int64
	first, max record.LeaderEpoch
}

const defaultBlockBytes = 64 << 10

// Add counts the next batch. A batch that does not check, does
// not follow, or is not committed is refused: the caller must not archive.
func (s *SegmentBuilder) Add(p []byte) error {
	b := record.Batch(p)
	if err := b.Check(); err != nil {
		return fmt.Errorf("batch that should begin at offset %d: %w", s.wanted(), err)
	}
	if b.BaseOffset() != s.wanted() {
		return fmt.Errorf("%w: batch begins at offset %d, want %d", record.ErrCorrupt, b.BaseOffset(), s.wanted())
	}
	if b.NextOffset() > s.Limit {
		return fmt.Errorf("batch %d to %d is not committed, the high watermark is %d", b.BaseOffset(), b.LastOffset(), s.Limit)
	}
	if len(s.blocks) == 0 {
		s.first, s.max, s.maxTime, s.producer = b.Epoch(), b.Epoch(), -1, -1
	} else if b.Epoch() < s.max {
		return fmt.Errorf("%w: batch at offset %d has epoch %d after %d", record.ErrCorrupt, b.BaseOffset(), b.Epoch(), s.max)
	}
	s.open(b)
	k := &s.blocks[len(s.blocks)-1]
	k.MaxTimestamp = max(k.MaxTimestamp, b.MaxTimestamp())
	k.CRC = b.SumAfter(k.CRC)
	s.sum = b.SumAfter(s.sum)
	s.max = b.Epoch()
	s.maxTime = max(s.maxTime, b.MaxTimestamp())
	s.producer = max(s.producer, b.ProducerID())
	s.length += int64(len(p))
	s.next = b.NextOffset()
	return nil
}

// Extent describes the batches so far.
func (s *SegmentBuilder) Extent() logio.Extent {
	return logio.Extent{Base: s.Base, Next: s.next, Bytes: s.length, CRC: s.sum, Epoch: s.max}
}

// Announce returns the key and the header of the segment object for some batches. They are what
// SegmentBuilder.Finish returns for these batches and the same writer.
func (d Dir) Announce(e logio.Extent, writer string) (key string, header []byte) {
	h := SegmentHeader{Header: d.Layout.Header(), Topic: d.Topic, Partition: d.ID, Base: e.Base, Next: e.Next, Length: e.Bytes, CRC: e.CRC}
	return d.Segment(rangeOf(e, writer)), h.AppendTo(nil)
}

func rangeOf(e logio.Extent, writer string) Range {
	return Range{Base: e.Base, Last: e.Next - 1, Epoch: e.Epoch, Writer: writer}
}

// open begins a block at b when there is none or the last one is full.
func (s *SegmentBuilder) open(b record.Batch) {
	size := s.BlockBytes
	if size == 0 {
		size = defaultBlockBytes
	}
	at := s.Len()
	if n := len(s.blocks); n > 0 && at-s.blocks[n-1].Position < size {
		return
	}
	s.blocks = append(s.blocks, Block{Base: b.BaseOffset(), Position: at, MaxTimestamp: -1})
}

func (s *SegmentBuilder) wanted() record.Offset {
	if len(s.blocks) == 0 {
		return s.Base
	}
	return s.next
}

// Len is the number of bytes of batches so far, Next the exclusive end.
func (s *SegmentBuilder) Len() int64          { return s.length }
func (s *SegmentBuilder) Next() record.Offset { return s.wanted() }

// Finish returns the header of the segment object, the index object, and the entry that names both
// objects in Dir. The segment object is the header followed by the batches. writer is unique. There
// must be at least one batch. x has the state of the partition at the ends of the segment, and may
// be empty.
func (s *SegmentBuilder) Finish(writer string, x Index) (header, index []byte, entry Entry) {
	dir := s.Dir
	key, header := dir.Announce(s.Extent(), writer)
	x.Header, x.Topic, x.Partition = dir.Layout.Header(), dir.Topic, dir.ID
	x.Base, x.Next, x.Length, x.Blocks = s.Base, s.next, s.Len(), s.blocks
	entry = Entry{
		Kind: KindSegment, Key: key, Index: dir.Index(rangeOf(s.Extent(), writer)), Position: int64(len(header)), Length: s.Len(),
		Base: s.Base, Last: s.next - 1, FirstEpoch: s.first, LastEpoch: s.max, CRC: s.sum,
		MaxTimestamp: s.maxTime, MaxProducerID: s.producer,
	}
	return header, x.AppendTo(nil), entry
}

// SplitBatches cuts bytes that hold whole batches; the slices point into p.
func SplitBatches(p []byte) ([][]byte, error) {
	var out [][]byte
	for b, err := range record.Batches(p) {
		if err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}
