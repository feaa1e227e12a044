package share

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"

	"tidewater/internal/record"
)

// Key identifies a share-partition: what one group does with one partition.
type Key struct {
	Group string
	record.PartitionID
}

// Delivery is the state of a record's delivery, with the numbers of Kafka's records.
type Delivery int8

const (
	Available Delivery = 0
	Acquired  Delivery = 1 // by a member, for a while
	Done      Delivery = 2 // acknowledged
	Archiving Delivery = 3 // waits for its dead letter
	Archived  Delivery = 4 // not to be delivered again, or nothing to deliver
)

// Unset is the start of a share-partition from which nobody has read yet.
const Unset record.Offset = -1

// State is the part of a share-partition that survives a change of leaders. The group's coordinator
// stores it, in the layout of Kafka's ShareSnapshotValue (docs/formats/share-state.md).
type State struct {
	// Snapshot increases with each state that a leader saves, so that a late one is ignored. It wraps.
	Snapshot int32
	// Epoch changes whenever a leader takes the share-partition over, or its offsets are set by hand. A
	// leader with an older epoch can save nothing.
	Epoch       int32
	LeaderEpoch record.LeaderEpoch // of the partition's newest leader
	Start       record.Offset      // inclusive; all records before it are done. Unset at first
	Created     int64              // milliseconds since the Unix epoch, as Written
	Written     int64
	// Batches are the records from Start on whose state is known, in order. Records between them were
	// never delivered.
	Batches []Batch
}

// Batch is a range of records with the same state.
type Batch struct {
	First, Last record.Offset // both inclusive
	Delivery    Delivery
	Count       int16 // number of deliveries
}

// Completed returns how many offsets from Start on are done.
func (s *State) Completed() int64 {
	n := int64(0)
	for _, b := range s.Batches {
		if b.Delivery == Done || b.Delivery == Archived {
			n += int64(b.Last - b.First + 1)
		}
	}
	return n
}

// WaitingLetters returns how many records wait for their dead letters, and the first and the last
// of them.
func (s *State) WaitingLetters() (first, last record.Offset, n int64) {
	for _, b := range s.Batches {
		if b.Delivery != Archiving {
			continue
		}
		if n == 0 {
			first = b.First
		}
		last, n = b.Last, n+int64(b.Last-b.First+1)
	}
	return first, last, n
}

// Lower removes what the state has about offsets from the end of a log on, and reports whether
// there was anything. It replaces batches instead of changing them.
func (s *State) Lower(end record.Offset) (some bool) {
	n := len(s.Batches)
	if s.Start <= end && (n == 0 || s.Batches[n-1].Last < end) {
		return false
	}
	batches := s.Batches
	s.Start, s.Batches = min(s.Start, end), nil
	for _, b := range batches {
		if b.Last = min(b.Last, end-1); b.First <= b.Last {
			s.Batches = append(s.Batches, b)
		}
	}
	return true
}

const stateVersion = 0

// AppendTo encodes the state.
func (s *State) AppendTo(b []byte) []byte {
	b = kbin.AppendInt16(b, stateVersion)
	b = kbin.AppendInt32(b, s.Snapshot)
	b = kbin.AppendInt32(b, s.Epoch)
	b = kbin.AppendInt32(b, int32(s.LeaderEpoch))
	b = kbin.AppendInt64(b, int64(s.Start))
	b = kbin.AppendInt64(b, s.Created)
	b = kbin.AppendInt64(b, s.Written)
	b = kbin.AppendCompactArrayLen(b, len(s.Batches))
	for _, p := range s.Batches {
		b = kbin.AppendInt64(b, int64(p.First))
		b = kbin.AppendInt64(b, int64(p.Last))
		b = kbin.AppendInt8(b, int8(p.Delivery))
		b = append(kbin.AppendInt16(b, p.Count), 0)
	}
	return kbin.AppendInt32(append(b, 1, 0, 4), int32(min(s.Completed(), 1<<31-1))) // one tag: 0, of 4 bytes
}

// ErrState: the bytes are not a valid state.
var ErrState = errors.New("cannot decode the state of a share-partition")

// DecodeState decodes what AppendTo wrote.
func DecodeState(p []byte) (*State, error) {
	r := kbin.Reader{Src: p}
	if v := r.Int16(); v != stateVersion {
		return nil, fmt.Errorf("%w: version %d, this build reads %d", ErrState, v, stateVersion)
	}
	s := &State{Snapshot: r.Int32(), Epoch: r.Int32(), LeaderEpoch: record.LeaderEpoch(r.Int32()), Start: record.Offset(r.Int64()),
		Created: r.Int64(), Written: r.Int64()}
	next := s.Start
	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- { // the count may be wrong, so the list grows as it is read
		b := Batch{First: record.Offset(r.Int64()), Last: record.Offset(r.Int64()), Delivery: Delivery(r.Int8()), Count: r.Int16()}
		skipTags(&r)
		if r.Ok() && (s.Start < 0 || b.First < next || b.Last < b.First) {
			return nil, fmt.Errorf("%w: records %d to %d after %d", ErrState, b.First, b.Last, next)
		}
		next = b.Last + 1
		s.Batches = append(s.Batches, b)
	}
	skipTags(&r) // the number of completed ones follows from the batches
	if err := r.Complete(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrState, err)
	}
	return s, nil
}

func skipTags(r *kbin.Reader) {
	for n := r.Uvarint(); n > 0 && r.Ok(); n-- {
		r.Uvarint()
		r.Span(int(r.Uvarint()))
	}
}

// AppendTo encodes the key, in the layout of Kafka's ShareSnapshotKey without its
// version.
func (k Key) AppendTo(b []byte) []byte {
	b = append(kbin.AppendString(b, k.Group), k.Topic[:]...)
	return kbin.AppendInt32(b, k.Partition)
}

// DecodeKey decodes a key, and returns the bytes after it.
func DecodeKey(p []byte) (k Key, rest []byte, err error) {
	r := kbin.Reader{Src: p}
	k.Group = r.String()
	copy(k.Topic[:], r.Span(len(k.Topic)))
	k.Partition = r.Int32()
	if !r.Ok() {
		return Key{}, nil, fmt.Errorf("%w: key is cut short", ErrState)
	}
	return k, r.Src, nil
}
