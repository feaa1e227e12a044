package manifest

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// Losses lists the data that a restore did not find in the bucket. It is stored with the new
// incarnation because it cannot be computed later: the restored logs look complete. If the restore
// crashes before the operator has seen its report, the next restore starts from this object.
type Losses struct {
	Header Header
	// NewestTail is when the lost cluster wrote its newest tail object, in ms since the Unix epoch.
	// It is 0 if the cluster wrote none.
	NewestTail int64
	// Unlisted are partitions with records whose topic is not in the cluster metadata.
	Unlisted []record.PartitionID
	Gaps     []Gap
	// Parts are the parts of committed transactions that may be missing records.
	Parts []LostPart
	// Late lists the brokers whose last upload was long before the loss.
	Late []LateBroker
}

// LateBroker is a broker whose last upload was long before the cluster was lost.
type LateBroker struct {
	Node  int32
	Wrote int64 // time of the last upload on the broker's clock, in ms since the Unix epoch
	// Partitions are the partitions that the broker last led, according to the bucket.
	Partitions []LatePartition
}

// LatePartition is a partition of a LateBroker.
type LatePartition struct {
	Topic     string
	Partition int32
}

// Gap describes a restored log that ends early because records are missing from the bucket. The
// bucket has later records, up to Behind.
type Gap struct {
	Partition record.PartitionID
	Behind    record.Offset // exclusive
}

// LostPart is the part of a committed transaction in one partition. Its records from offset Missing
// on may be absent from the restored log. First is the offset of its first restored record, or
// equal to Missing if none was restored.
type LostPart struct {
	Topic          string
	Partition      int32
	ProducerID     int64
	First, Missing record.Offset
}

// Minimum encoded sizes.
const (
	gapBytes         = 16 + 4 + 8
	lostPartBytesMin = 2 + 4 + 3*8
	lateBytesMin     = 4 + 8 + 4
)

// AppendTo encodes l.
func (l *Losses) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicLosses, l.Header)}
	e.i64(l.NewestTail)
	e.u32(uint32(len(l.Unlisted)))
	for _, id := range l.Unlisted {
		e.id(id)
	}
	e.u32(uint32(len(l.Gaps)))
	for _, g := range l.Gaps {
		e.id(g.Partition)
		e.i64(int64(g.Behind))
	}
	e.u32(uint32(len(l.Parts)))
	for _, p := range l.Parts {
		e.str(p.Topic)
		e.u32(uint32(p.Partition))
		e.i64(p.ProducerID)
		e.i64(int64(p.First))
		e.i64(int64(p.Missing))
	}
	e.u32(uint32(len(l.Late)))
	for _, b := range l.Late {
		e.u32(uint32(b.Node))
		e.i64(b.Wrote)
		e.u32(uint32(len(b.Partitions)))
		for _, p := range b.Partitions {
			e.str(p.Topic)
			e.u32(uint32(p.Partition))
		}
	}
	return sealFrom(e.b, start)
}

// DecodeLosses decodes what AppendTo has encoded.
func DecodeLosses(p []byte) (*Losses, error) {
	d, err := unseal(p)
	if err != nil {
		return nil, fmt.Errorf("decode losses of a restore: %w", err)
	}
	l := &Losses{}
	if l.Header, err = readHeader(d, magicLosses); err != nil {
		return nil, fmt.Errorf("decode losses of a restore: %w", err)
	}
	l.NewestTail = d.Int64()
	for range d.Count32(16 + 4) {
		l.Unlisted = append(l.Unlisted, d.partitionID())
	}
	for range d.Count32(gapBytes) {
		l.Gaps = append(l.Gaps, Gap{Partition: d.partitionID(), Behind: record.Offset(d.Int64())})
	}
	for range d.Count32(lostPartBytesMin) {
		l.Parts = append(l.Parts, LostPart{
			Topic: d.str(), Partition: int32(d.Uint32()), ProducerID: d.Int64(), First: record.Offset(d.Int64()), Missing: record.Offset(d.Int64()),
		})
	}
	for range d.Count32(lateBytesMin) {
		b := LateBroker{Node: int32(d.Uint32()), Wrote: d.Int64()}
		for range d.Count32(2 + 4) {
			b.Partitions = append(b.Partitions, LatePartition{d.str(), int32(d.Uint32())})
		}
		l.Late = append(l.Late, b)
	}
	return l, d.end("losses of a restore")
}

// ReadLosses reads the losses of the restore that created an incarnation. The result is empty if no
// restore created the incarnation, or if that restore ended before it stored them.
func ReadLosses(ctx context.Context, store objstore.Store, l Layout) (*Losses, error) {
	body, err := store.Get(ctx, l.Losses(), 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return &Losses{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read losses of a restore: %w", err)
	}
	return DecodeLosses(body)
}
