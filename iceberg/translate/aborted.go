package translate

import (
	"context"
	"fmt"

	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Span is the offsets of a partition from From to To, which is exclusive.
type Span struct{ From, To record.Offset }

// abortedSpansMax bounds the result of Aborted to 64 MiB.
const abortedSpansMax = 4 << 20

// Aborted returns the sorted spans in [from, to) that have the records of aborted transactions, and
// no committed record. to must not be above the last stable offset.
func (t *Translator) Aborted(ctx context.Context, s Source, from, to record.Offset) (spans []Span, _ error) {
	extends := false // no committed record follows the last span
	var memory turns.Reservation
	defer memory.Release()
	for at := from; at < to; {
		got, err := ReadCommitted(ctx, s, at, t.cfg.ReadBytes, &memory)
		if err != nil {
			return nil, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, err)
		}
		before, bytes := at, 0
		for b, err := range record.Batches(got.Batches...) {
			if err != nil {
				return nil, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, err)
			}
			span := Span{max(b.BaseOffset(), at), min(b.NextOffset(), to)}
			// Extend the last span across control batches and gaps in the offsets. Only a committed data batch
			// ends a span.
			switch {
			case span.From >= span.To || b.Control():
			case !isAborted(b, got.Aborted):
				extends = false
			case extends:
				spans[len(spans)-1].To = span.To
			default:
				spans, extends = append(spans, span), true
			}
			at, bytes = max(at, b.NextOffset()), bytes+len(b)
		}
		release(got)
		if at == before {
			return nil, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, logio.ErrNotAvailable)
		}
		if len(spans) > abortedSpansMax {
			return nil, fmt.Errorf("partition %s has more than %d runs of aborted records before offset %d", s.ID(), abortedSpansMax, at)
		}
		if err := t.cfg.Step(ctx, bytes); err != nil {
			return nil, err
		}
	}
	return spans, nil
}
