package translate

import (
	"context"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// markerFinder tracks where transactions end in the current range. The log returns a record as
// committed once its transaction has a marker. But the range ends where the uploaded data ends,
// which may be before that marker. A restore would abort such a transaction, although its rows are
// in the table. So a range ends before the first transaction whose marker is outside the range. To
// find the markers, the range is read a second time, starting at the first transaction.
type markerFinder struct {
	by   map[int64][]record.Offset // marker offsets by producer, ascending; passed ones are dropped
	seen record.Offset             // end (exclusive) of the offsets that were searched for markers
}

// within reports whether the transaction of a batch ends in the range. The caller must pass batches
// in offset order, because within drops earlier markers: a producer of small transactions can have
// a million markers in a round.
func (m *markerFinder) within(ctx context.Context, a *Range, b record.Batch, readBytes int) (bool, error) {
	m.seen = max(m.seen, b.NextOffset())
	for {
		// The producer's first marker after the batch ends the batch's transaction.
		ends := m.by[b.ProducerID()]
		for len(ends) > 0 && ends[0] < b.BaseOffset() {
			ends = ends[1:]
		}
		if len(ends) > 0 {
			m.by[b.ProducerID()] = ends
			return true, nil
		}
		// No such marker was found yet. Read ahead, up to the end of the range.
		delete(m.by, b.ProducerID())
		if m.seen >= a.To {
			return false, nil
		}
		got, err := a.Source.Read(ctx, logio.ReadRequest{Offset: m.seen, Isolation: logio.ReadCommitted, BytesMax: readBytes, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return false, fmt.Errorf("look for the end of a transaction at offset %d: %w", m.seen, err)
		}
		if len(got.Batches) == 0 {
			return false, nil
		}
		err = m.note(a, got.Batches)
		release(got)
		if err != nil {
			return false, err
		}
	}
}

// note records the markers in batches that were read from offset m.seen.
func (m *markerFinder) note(a *Range, read [][]byte) error {
	for b, err := range record.Batches(read...) {
		if err != nil {
			return fmt.Errorf("batch after offset %d: %w", m.seen, err)
		}
		if b.Control() && b.BaseOffset() < a.To {
			if m.by == nil {
				m.by = map[int64][]record.Offset{}
			}
			m.by[b.ProducerID()] = append(m.by[b.ProducerID()], b.BaseOffset())
		}
		m.seen = max(m.seen, b.NextOffset())
	}
	return nil
}
