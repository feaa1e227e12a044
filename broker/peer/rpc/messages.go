package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/wire"
)

// version is the first byte of every message of our own; a reader refuses another.
const version = 1

// ErrMessage reports that a message between brokers is not what it claims to be.
var ErrMessage = errors.New("message between brokers is not readable")

// None is a message without content. What a newer build may add to it is ignored.
type None struct{}

var none = codec[None]{func(None) []byte { return nil }, func([]byte) (None, error) { return None{}, nil }}

// raw is a message that its users write and read themselves.
var raw = codec[[]byte]{func(b []byte) []byte { return b }, func(b []byte) ([]byte, error) { return b, nil }}

// kafkaMessage is a request or response of Kafka's protocol in a fixed version, without its header.
func kafkaMessage[M interface {
	SetVersion(int16)
	AppendTo([]byte) []byte
	ReadFrom([]byte) error
}](v int16, empty func() M) codec[M] {
	return codec[M]{
		func(m M) []byte {
			m.SetVersion(v)
			return m.AppendTo(nil)
		},
		func(b []byte) (M, error) {
			m := empty()
			m.SetVersion(v)
			if err := m.ReadFrom(b); err != nil {
				return m, fmt.Errorf("%w: %w", ErrMessage, err)
			}
			return m, nil
		},
	}
}

// EndsRequest asks for the ends of one topic's partitions, or of all partitions if Topic is zero.
type EndsRequest struct {
	Topic record.TopicID
	// Upload has the asked broker upload what is committed first.
	Upload bool
	// Marks are the ends of what the topic's table holds, in a Table call.
	Marks []PartitionMark
}

// EndsAnswer is how far the bucket holds the partitions that a broker leads.
type EndsAnswer struct {
	// Boot is that of the broker's tail series, 0 while it has none.
	Boot uint32
	Ends []PartitionMark
}

// PartitionMark is how far the bucket, or a table, holds a partition. End is exclusive.
type PartitionMark struct {
	ID         record.PartitionID
	Start, End record.Offset
}

// markBytesMin is the fewest bytes of a mark.
const markBytesMin = partitionBytesMin + 2

func appendMarks(b []byte, marks []PartitionMark) []byte {
	b = binary.AppendUvarint(b, uint64(len(marks)))
	for _, m := range marks {
		b = appendPartition(b, m.ID)
		b = binary.AppendVarint(b, int64(m.Start))
		b = binary.AppendVarint(b, int64(m.End))
	}
	return b
}

var endsRequest = codec[EndsRequest]{
	func(r EndsRequest) []byte {
		b := append([]byte{version}, r.Topic[:]...)
		return appendMarks(wire.AppendBool(b, r.Upload), r.Marks)
	},
	func(b []byte) (EndsRequest, error) {
		c := newMessage(b)
		r := EndsRequest{Topic: c.ID(), Upload: c.Uint8() == 1}
		r.Marks = c.marks()
		return r, c.end()
	},
}

var endsAnswer = codec[EndsAnswer]{
	func(a EndsAnswer) []byte {
		return appendMarks(binary.AppendUvarint([]byte{version}, uint64(a.Boot)), a.Ends)
	},
	func(b []byte) (EndsAnswer, error) {
		c := newMessage(b)
		a := EndsAnswer{Boot: uint32(c.Uvarint())}
		a.Ends = c.marks()
		return a, c.end()
	},
}

var names = codec[[]string]{encodeNames, decodeNames}

func encodeNames(names []string) []byte {
	b := binary.AppendUvarint([]byte{version}, uint64(len(names)))
	for _, n := range names {
		b = wire.AppendBytes(b, n)
	}
	return b
}

func decodeNames(b []byte) ([]string, error) {
	c := newMessage(b)
	var names []string
	for range c.Count(1) {
		names = append(names, string(c.Bytes()))
	}
	return names, c.end()
}

var partitions = codec[[]record.PartitionID]{
	func(ids []record.PartitionID) []byte {
		b := binary.AppendUvarint([]byte{version}, uint64(len(ids)))
		for _, id := range ids {
			b = appendPartition(b, id)
		}
		return b
	},
	func(b []byte) ([]record.PartitionID, error) {
		c := newMessage(b)
		var ids []record.PartitionID
		for range c.Count(partitionBytesMin) {
			ids = append(ids, c.partition())
		}
		return ids, c.end()
	},
}

var inStepAnswer = codec[map[record.PartitionID]bool]{
	func(steps map[record.PartitionID]bool) []byte {
		b := binary.AppendUvarint([]byte{version}, uint64(len(steps)))
		for _, id := range slices.SortedFunc(maps.Keys(steps), record.PartitionID.Compare) {
			b = wire.AppendBool(appendPartition(b, id), steps[id])
		}
		return b
	},
	func(b []byte) (map[record.PartitionID]bool, error) {
		c := newMessage(b)
		steps := map[record.PartitionID]bool{}
		for range c.Count(partitionBytesMin + 1) {
			id := c.partition()
			steps[id] = c.Uint8() == 1
		}
		return steps, c.end()
	},
}

var watermarks = codec[[]record.Offset]{
	func(ends []record.Offset) []byte {
		b := binary.AppendUvarint([]byte{version}, uint64(len(ends)))
		for _, end := range ends {
			b = binary.AppendVarint(b, int64(end))
		}
		return b
	},
	func(b []byte) ([]record.Offset, error) {
		c := newMessage(b)
		ends := make([]record.Offset, c.Count(1))
		for i := range ends {
			ends[i] = c.offset()
		}
		return ends, c.end()
	},
}

// Replica is one replica of a partition, by its number in the Raft group.
type Replica struct {
	Partition record.PartitionID
	Number    uint64
}

var replica = codec[Replica]{
	func(r Replica) []byte {
		return binary.AppendUvarint(appendPartition([]byte{version}, r.Partition), r.Number)
	},
	func(b []byte) (Replica, error) {
		c := newMessage(b)
		r := Replica{Partition: c.partition(), Number: c.Uvarint()}
		return r, c.end()
	},
}

var offset = codec[record.Offset]{
	func(o record.Offset) []byte { return binary.AppendVarint([]byte{version}, int64(o)) },
	func(b []byte) (record.Offset, error) {
		c := newMessage(b)
		o := c.offset()
		return o, c.end()
	},
}

// SchemaAnswer is the schema registry's answer to a request, with the fields of schema.Answer.
type SchemaAnswer struct {
	Status int // of HTTP
	Body   []byte
	Again  bool // the asked broker does not lead the registry's topic
}

var schemaAnswer = codec[SchemaAnswer]{
	func(a SchemaAnswer) []byte {
		b := binary.AppendUvarint([]byte{version}, uint64(a.Status))
		return append(wire.AppendBool(b, a.Again), a.Body...)
	},
	func(b []byte) (SchemaAnswer, error) {
		c := newMessage(b)
		a := SchemaAnswer{Status: int(c.Uvarint()), Again: c.Uint8() == 1}
		a.Body = c.Rest()
		return a, c.end()
	},
}

// Problem is a problem that a broker reports about itself.
type Problem struct{ Kind, Cause, Remedy string }

// problems carries kind, cause and remedy of each problem in turn, as names.
var problems = codec[[]Problem]{
	func(all []Problem) []byte {
		var names []string
		for _, p := range all {
			names = append(names, p.Kind, p.Cause, p.Remedy)
		}
		return encodeNames(names)
	},
	func(b []byte) ([]Problem, error) {
		names, err := decodeNames(b)
		if err != nil {
			return nil, err
		}
		if len(names)%3 != 0 {
			return nil, fmt.Errorf("%w: %d texts are no list of problems", ErrMessage, len(names))
		}
		var all []Problem
		for p := range slices.Chunk(names, 3) {
			all = append(all, Problem{Kind: p[0], Cause: p[1], Remedy: p[2]})
		}
		return all, nil
	},
}

// ReadRequest asks for records from Offset on, about BytesMax bytes. Offset can also be
// OffsetsConfirmed or OffsetsKnown.
type ReadRequest struct {
	ID       record.PartitionID
	Offset   record.Offset
	BytesMax int
}

// These values of ReadRequest.Offset ask for the log's offsets alone.
const (
	// OffsetsConfirmed includes all records that were acknowledged before the call. A leader without a
	// lease waits for a majority.
	OffsetsConfirmed record.Offset = -1
	// OffsetsKnown never waits. A leader that is cut off can return old offsets.
	OffsetsKnown record.Offset = -2
)

// ReadBytesMax bounds the records of one answer. A single batch may be larger.
const ReadBytesMax = 4 << 20

var readRequest = codec[ReadRequest]{
	func(r ReadRequest) []byte {
		b := appendPartition([]byte{version}, r.ID)
		return binary.AppendVarint(binary.AppendVarint(b, int64(r.Offset)), int64(r.BytesMax))
	},
	func(b []byte) (ReadRequest, error) {
		c := newMessage(b)
		r := c.readRequest()
		return r, c.end()
	},
}

func (c *message) readRequest() ReadRequest {
	return ReadRequest{ID: c.partition(), Offset: c.offset(), BytesMax: int(min(max(c.Varint(), 0), ReadBytesMax))}
}

var readAnswer = codec[logio.ReadResult]{encodeReadAnswer, decodeReadAnswer}

// encodeReadAnswer writes offsets, aborted transactions, then the batches.
func encodeReadAnswer(res logio.ReadResult) []byte {
	b := make([]byte, 1, 128+res.Size())
	b[0] = version
	o := &res.Offsets
	for _, v := range []record.Offset{o.LogStart, o.LocalLogStart, o.Archived, o.LastStable, o.HighWatermark, o.LogEnd, record.Offset(o.Epoch)} {
		b = binary.AppendVarint(b, int64(v))
	}
	b = binary.AppendUvarint(b, uint64(len(res.Aborted)))
	for _, a := range res.Aborted {
		b = binary.AppendVarint(b, a.ProducerID)
		b = binary.AppendVarint(b, int64(a.FirstOffset))
		b = binary.AppendVarint(b, int64(a.LastOffset))
	}
	for _, batch := range res.Batches {
		b = append(b, batch...)
	}
	return b
}

func decodeReadAnswer(b []byte) (logio.ReadResult, error) {
	c := newMessage(b)
	var res logio.ReadResult
	o := &res.Offsets
	for _, v := range []*record.Offset{&o.LogStart, &o.LocalLogStart, &o.Archived, &o.LastStable, &o.HighWatermark, &o.LogEnd} {
		*v = c.offset()
	}
	o.Epoch = record.LeaderEpoch(c.Varint())
	for range c.Count(3) {
		res.Aborted = append(res.Aborted, logio.AbortedTxn{ProducerID: c.Varint(), FirstOffset: c.offset(), LastOffset: c.offset()})
	}
	if c.Len() > 0 {
		res.Batches = [][]byte{c.Rest()}
	}
	return res, c.end()
}

// message reads the fields of a message.
type message struct{ wire.Reader }

// newMessage reads the version. The reader fails if this build does not know it.
func newMessage(b []byte) *message {
	c := &message{wire.NewReader(b)}
	if v := c.Uint8(); v != version {
		c.Fail(fmt.Sprintf("version %d, this build reads %d", v, version))
	}
	return c
}

// partitionBytesMin is the fewest bytes of a partition's id.
const partitionBytesMin = 16 + 1

func appendPartition(b []byte, id record.PartitionID) []byte {
	return binary.AppendVarint(append(b, id.Topic[:]...), int64(id.Partition))
}

func (c *message) partition() record.PartitionID {
	return record.PartitionID{Topic: c.ID(), Partition: int32(c.Varint())}
}

func (c *message) offset() record.Offset { return record.Offset(c.Varint()) }

func (c *message) marks() []PartitionMark {
	marks := make([]PartitionMark, c.Count(markBytesMin))
	for i := range marks {
		marks[i] = PartitionMark{ID: c.partition(), Start: c.offset(), End: c.offset()}
	}
	return marks
}

// end returns an error if a field did not fit or bytes are left.
func (c *message) end() error {
	if err := c.End(); err != nil {
		return fmt.Errorf("%w: %w", ErrMessage, err)
	}
	return nil
}
