package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// fakeLog has a batch of one record, its own offset, at each offset from start on.
type fakeLog struct {
	start, end record.Offset
	fails      error
}

func (l *fakeLog) Offsets() (logio.Offsets, error) {
	return logio.Offsets{LogStart: l.start, HighWatermark: l.end}, nil
}

func (l *fakeLog) Read(_ context.Context, r logio.ReadRequest) (out logio.ReadResult, err error) {
	switch {
	case l.fails != nil:
		return out, l.fails
	case r.Offset < l.start:
		return out, fmt.Errorf("%w: %d", logio.ErrOffsetOutOfRange, r.Offset)
	}
	var b record.Builder
	b.Add(1, nil, fmt.Append(nil, r.Offset))
	batch, err := b.Build(r.Offset)
	out.Batches = append(out.Batches, batch)
	return out, err
}

// seen are the values that were taken.
type seen struct {
	values []string
	fails  error
}

func (s *seen) Forget() { s.values = nil }

func (s *seen) Finish() error { return s.fails }

func (s *seen) Take(r *record.Reader, b record.Batch) error {
	if s.fails != nil {
		return s.fails
	}
	if err := r.Reset(b, 0); err != nil {
		return err
	}
	for r.Next() {
		s.values = append(s.values, string(r.Record().Value))
	}
	return r.Err()
}

func TestLoadDoesNotEndBeforeItsStateIsFinished(t *testing.T) {
	var p Replay
	into := &seen{fails: errors.New("strange record")}
	if done, err := p.Step(t.Context(), time.Unix(0, 0), &fakeLog{}, 1, into); done || err == nil {
		t.Errorf("got %v, %v", done, err)
	}
	into.fails = nil
	if done, err := p.Step(t.Context(), p.Due(), &fakeLog{}, 1, into); !done {
		t.Errorf("the second attempt ends with %v", err)
	}
}

// A log is read once from its start to where it ended at the beginning. A failure is
// reported once, and the read continues later from where it was. If retention removed
// records in between, the read starts again from the beginning.
func TestLogIsReadOnce(t *testing.T) {
	now := time.UnixMilli(0)
	log, into := &fakeLog{start: 3, end: 7}, &seen{}
	var p Replay
	var told []string
	step := func() bool {
		now = now.Add(time.Second)
		done, err := p.Step(t.Context(), now, log, 1, into)
		if err != nil {
			told = append(told, err.Error())
		}
		return done
	}
	step()
	log.fails = errors.New("disk is slow")
	for range 3 {
		step()
	}
	if done, err := p.Step(t.Context(), now, log, 1, into); done || err != nil || !p.Due().After(now) {
		t.Errorf("tried again at once: %v, %v, due %v", done, err, p.Due())
	}
	log.fails, into.fails = nil, errors.New("strange record")
	step()
	into.fails = nil
	step()
	if want := []string{"3", "4"}; !slices.Equal(into.values, want) || p.Next() != 5 {
		t.Errorf("took %v, at %d", into.values, p.Next())
	}
	log.start, log.end = 6, 9
	for n := 0; !step(); n++ {
		if n > 10 {
			t.Fatal("it does not end")
		}
	}
	if want := []string{"6", "7", "8"}; !slices.Equal(into.values, want) {
		t.Errorf("took %v, want %v", into.values, want)
	}
	if len(told) != 3 {
		t.Errorf("told %q, want the slow disk, the strange record and the moved start once each", told)
	}
}
