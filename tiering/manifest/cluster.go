package manifest

import (
	"context"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// Reason is why an incarnation was taken.
type Reason uint8

// The only operations that take a new incarnation.
const (
	ReasonCreate  Reason = 1
	ReasonRestore Reason = 2
	ReasonPromote Reason = 3
	ReasonMount   Reason = 4
)

// Root is the object that claims an incarnation. The process that creates it owns that number.
type Root struct {
	Header  Header // Header.Incarnation is the claimed number
	Parent  uint32 // the incarnation whose data it continues, 0 for none
	Reason  Reason
	Writer  string // identifies the process that made the claim
	Created int64  // milliseconds since the Unix epoch
}

// AppendTo encodes r.
func (r *Root) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicRoot, r.Header)}
	e.u32(r.Parent)
	e.u8(uint8(r.Reason))
	e.str(r.Writer)
	e.i64(r.Created)
	return sealFrom(e.b, start)
}

// DecodeRoot decodes a root that AppendTo has encoded.
func DecodeRoot(p []byte) (*Root, error) {
	d, err := unseal(p)
	if err != nil {
		return nil, fmt.Errorf("decode root: %w", err)
	}
	r := &Root{}
	if r.Header, err = readHeader(d, magicRoot); err != nil {
		return nil, fmt.Errorf("decode root: %w", err)
	}
	r.Parent, r.Reason, r.Writer, r.Created = d.Uint32(), Reason(d.Uint8()), d.str(), d.Int64()
	return r, d.end("root")
}

// ReadRoot reads the root of an incarnation.
func ReadRoot(ctx context.Context, store objstore.Store, l Layout) (*Root, error) {
	body, err := store.Get(ctx, l.Root(l.Incarnation), 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read the root of incarnation %d: %w", l.Incarnation, err)
	}
	return DecodeRoot(body)
}

// Metadata is a snapshot of the cluster's metadata, for restores and read replicas.
type Metadata struct {
	Header  Header
	Number  uint64
	Epoch   record.LeaderEpoch // the controller's term
	Created int64              // milliseconds since the Unix epoch by the writer's clock
	Series  []Series           // all series whose tail objects may still be needed
	// NextProducerID and NextSchemaID are higher than every id assigned so far.
	NextProducerID int64
	NextSchemaID   int64
	// Blob is the controller's state; its format belongs to broker/cluster.
	Blob []byte
}

// AppendTo encodes m.
func (m *Metadata) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicMetadata, m.Header)}
	e.u64(m.Number)
	e.u32(uint32(m.Epoch))
	e.i64(m.Created)
	e.u32(uint32(len(m.Series)))
	for _, s := range m.Series {
		e.u32(uint32(s.Node))
		e.u32(s.Boot)
	}
	e.i64(m.NextProducerID)
	e.i64(m.NextSchemaID)
	e.blob(m.Blob)
	return sealFrom(e.b, start)
}

// DecodeMetadata decodes the output of Metadata.AppendTo. Blob aliases p.
func DecodeMetadata(p []byte) (*Metadata, error) {
	d, err := unseal(p)
	if err != nil {
		return nil, fmt.Errorf("decode cluster metadata: %w", err)
	}
	m := &Metadata{}
	if m.Header, err = readHeader(d, magicMetadata); err != nil {
		return nil, fmt.Errorf("decode cluster metadata: %w", err)
	}
	m.Number, m.Epoch, m.Created = d.Uint64(), record.LeaderEpoch(d.Uint32()), d.Int64()
	for range d.Count32(8) {
		m.Series = append(m.Series, Series{Node: int32(d.Uint32()), Boot: d.Uint32()})
	}
	m.NextProducerID, m.NextSchemaID = d.Int64(), d.Int64()
	m.Blob = d.blob()
	return m, d.end("cluster metadata")
}

// Class orders the partitions of a cut. The ends of a lower class are captured, and confirmed to be
// in the bucket, before those of a higher class.
type Class uint8

// The classes. Group offsets are captured before the data that they refer to, and prepared
// transactions before their records. A broker whose upload is late can still leave offsets without
// their data; a restore lowers them to the end of the restored log.
const (
	ClassTransactions Class = 1 // __transaction_state
	ClassGroups       Class = 2 // __consumer_offsets
	ClassData         Class = 3
)

// ClassOf returns the class of a topic.
func ClassOf(topic string) Class {
	switch topic {
	case "__transaction_state":
		return ClassTransactions
	case "__consumer_offsets":
		return ClassGroups
	}
	return ClassData
}

// CutEnd is the end offset of one partition in a cut.
type CutEnd struct {
	Topic     string
	Partition record.PartitionID
	End       record.Offset // exclusive; all lower offsets are in the bucket
}

// Cut holds the end offsets of all partitions, captured in an order that tears no transaction.
type Cut struct {
	Header   Header
	Number   uint64
	Epoch    record.LeaderEpoch // the controller's term
	Created  int64              // milliseconds since the Unix epoch by the writer's clock
	Metadata uint64             // number of the newest cluster metadata
	Ends     []CutEnd           // by class, then partition
}

// AppendTo encodes c.
func (c *Cut) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicCut, c.Header)}
	e.u64(c.Number)
	e.u32(uint32(c.Epoch))
	e.i64(c.Created)
	e.u64(c.Metadata)
	e.u32(uint32(len(c.Ends)))
	for _, x := range c.Ends {
		e.partition(x.Topic, x.Partition)
		e.i64(int64(x.End))
	}
	return sealFrom(e.b, start)
}

// DecodeCut decodes the output of Cut.AppendTo.
func DecodeCut(p []byte) (*Cut, error) {
	d, err := unseal(p)
	if err != nil {
		return nil, fmt.Errorf("decode cut: %w", err)
	}
	c := &Cut{}
	if c.Header, err = readHeader(d, magicCut); err != nil {
		return nil, fmt.Errorf("decode cut: %w", err)
	}
	c.Number, c.Epoch, c.Created, c.Metadata = d.Uint64(), record.LeaderEpoch(d.Uint32()), d.Int64(), d.Uint64()
	for range d.Count32(2 + 16 + 4 + 8) {
		var x CutEnd
		x.Topic, x.Partition = d.partition()
		x.End = record.Offset(d.Int64())
		c.Ends = append(c.Ends, x)
	}
	return c, d.end("cut")
}
