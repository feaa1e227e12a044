package translate

import (
	"context"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// markers knows where transactions end in the range at hand. A log says of a record
// that it counts as soon as its transaction has its marker; the range may end before
// that, since the bucket does. After a restore such a transaction would be open, and be
// aborted, with its rows in the table. So a range ends before the first one whose
// marker lies outside. To find markers the range is read a second time, from the first
// transaction on.
type markers struct {
	by   map[int64][]record.Offset // by producer, in order, without those that were passed
	seen record.Offset             // no marker below is missing, from the first batch asked about on
}

// within reports whether the transaction of a batch ends in the range. Batches come in
// order: a producer of small transactions has a million markers in a round.
func (m *markers) within(ctx context.Context, a *Range, b record.Batch, readBytes int) (bool, error) {
	m.seen = max(m.seen, b.NextOffset())
	for {
		ends := m.by[b.ProducerID()]
		for len(ends) > 0 && ends[0] < b.BaseOffset() {
			ends = ends[1:]
		}
		if len(ends) > 0 {
			m.by[b.ProducerID()] = ends
			return true, nil
		}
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

// note takes in what was read from seen on.
func (m *markers) note(a *Range, read [][]byte) error {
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
