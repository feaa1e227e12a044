package partition

import (
	"context"
	"fmt"
	"unique"

	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// ReplayResult is the producer state at the end of a log, and the markers that were found on the
// way.
type ReplayResult struct {
	Snapshot  []byte
	Producers []logio.ProducerState
	Markers   []logio.Marker
	Spans     []Span // of the Markers
	// shared lets later replays find the Places of these Markers, and use the same memory.
	shared []unique.Handle[string]
}

// Span is where a transaction is in a log: from its first record to its marker, inclusive. Both are
// the same if it has no records there.
type Span struct{ First, Last record.Offset }

// SnapshotProducers returns the producers of a snapshot, ordered by id. A nil snapshot has none.
func SnapshotProducers(snapshot []byte) ([]logio.ProducerState, error) {
	if len(snapshot) == 0 {
		return nil, nil
	}
	_, _, s, err := decodeSnapshot(snapshot)
	if err != nil {
		return nil, fmt.Errorf("read producer snapshot: %w", err)
	}
	return s.states(), nil
}

// ReplaySnapshot advances a producer snapshot to the offset next, by the batches that scan reads:
// whole and in order. A nil snapshot is that of an empty log. A restore makes the producer state of
// a partition with it. nowMs counts as the time when the producers were last active.
func ReplaySnapshot(ctx context.Context, id segment.Identity, snapshot []byte, next record.Offset, nowMs int64,
	scan func(context.Context, func(record.Batch) error) error,
) (*ReplayResult, error) {
	var s producers
	var out ReplayResult
	if len(snapshot) > 0 {
		var err error
		if _, _, s, err = decodeSnapshot(snapshot); err != nil {
			return nil, fmt.Errorf("replay producer snapshot: %w", err)
		}
	}
	err := scan(ctx, func(b record.Batch) error {
		if b.Hole() {
			s.txns.settle()
		}
		if b.Control() && b.ProducerID() >= 0 {
			m, err := parseMarker(b)
			if err != nil {
				return err
			}
			known, span := s.byID[b.ProducerID()], Span{b.BaseOffset(), b.BaseOffset()}
			if i := s.txns.find(b.ProducerID()); i >= 0 {
				span.First = s.txns.undecided[i].first
			}
			// A restore keeps the markers of all partitions. Those of one transaction share their list.
			places := unique.Make(m.places)
			out.Spans, out.shared = append(out.Spans, span), append(out.shared, places)
			out.Markers = append(out.Markers, logio.Marker{
				ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(), Commit: m.commit, CoordinatorEpoch: m.coordinatorEpoch,
				Began: m.began, Places: places.Value(), Written: b.MaxTimestamp(),
				Raised: known != nil && known.epoch < b.ProducerEpoch(), MayRaise: known == nil,
			})
		}
		return s.append(b, 0, 0, nowMs)
	})
	if err != nil {
		return nil, fmt.Errorf("replay producers up to offset %d: %w", next, err)
	}
	// A snapshot does not have markers that wait for their commit, and need not: everything in the
	// bucket is committed.
	s.txns.commit(next)
	out.Snapshot, out.Producers = encodeSnapshot(id, next, &s), s.states()
	return &out, nil
}

// Outcome reports whether a control batch commits its transaction, and when that began, in ms since
// the Unix epoch; 0 if the marker does not say.
func Outcome(b record.Batch) (commit bool, began int64, err error) {
	m, err := parseMarker(b)
	return m.commit, m.began, err
}

// WithoutProducers returns a snapshot that has the aborted transactions of the given one, and no
// producers. It fails if a transaction is open.
func WithoutProducers(snapshot []byte) ([]byte, error) {
	id, next, s, err := decodeSnapshot(snapshot)
	if err != nil {
		return nil, fmt.Errorf("read producer snapshot: %w", err)
	}
	if len(s.txns.undecided) > 0 {
		return nil, fmt.Errorf("the log has an open transaction from offset %d", s.txns.undecided[0].first)
	}
	s.byID = nil
	return encodeSnapshot(id, next, &s), nil
}
