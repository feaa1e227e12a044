package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// retryAfter is how long a replay waits after the log could not be read.
const retryAfter = 100 * time.Millisecond

// State collects the contents of a log.
type State interface {
	// Take reads one batch. After an error it gets the same batch again, since no batch may be skipped.
	Take(r *record.Reader, b record.Batch) error
	// Finish follows the last batch. After an error it is called again.
	Finish() error
	// Forget drops everything. Replay calls it before it starts again.
	Forget()
}

// Replay reads a log from its start to its high watermark, one piece at a time. The zero value
// begins at the start.
type Replay struct {
	began   time.Time // of the first Step
	started bool
	next    record.Offset
	end     record.Offset // the high watermark when it began
	bytes   int64         // of the batches that State has taken
	retry   time.Time
	failed  string // the last reported error
	stalled bool   // the last attempt has failed
	reader  record.Reader
}

// Next returns the offset of the first batch that State has not taken.
func (p *Replay) Next() record.Offset { return p.next }

// Due returns when Step may try again after an error.
func (p *Replay) Due() time.Time { return p.retry }

// Step reads the next piece, of about the given size, into a state, and reports whether it was the
// last one. After an error, the next call from Due on tries again. Step returns a repeated error
// only once.
func (p *Replay) Step(ctx context.Context, now time.Time, log logio.OffsetReader, bytes int, into State) (done bool, err error) {
	if now.Before(p.retry) {
		return false, nil
	}
	// One confirmation of the leader is enough for the whole load, so it goes on without a lease.
	if p.began.IsZero() {
		p.began = now
	}
	done, err = p.piece(logio.WithArrival(ctx, logio.Arrival{At: p.began}), log, bytes, into)
	if done {
		err = into.Finish()
	}
	if p.stalled = err != nil; !p.stalled {
		return done, nil
	}
	p.retry = now.Add(retryAfter)
	if p.failed == err.Error() || ctx.Err() != nil {
		return false, nil
	}
	p.failed = err.Error()
	return false, err
}

func (p *Replay) piece(ctx context.Context, log logio.OffsetReader, bytes int, into State) (done bool, err error) {
	if !p.started {
		// The end is fixed here. The coordinator that loads is the only one that writes to this log, and it
		// serves no requests before the load is done.
		o, err := logio.AwaitOffsets(ctx, log)
		if err != nil {
			return false, fmt.Errorf("find ends of the log: %w", err)
		}
		p.started, p.next, p.end = true, o.LogStart, o.HighWatermark
	}
	if p.next >= p.end {
		return true, nil
	}
	res, err := log.Read(ctx, logio.ReadRequest{Offset: p.next, BytesMax: bytes, MinOne: true, CurrentEpoch: -1})
	if errors.Is(err, logio.ErrOffsetOutOfRange) { // the start of the log has moved past this offset: start again
		p.started, p.bytes = false, 0
		into.Forget()
	}
	if err != nil {
		return false, fmt.Errorf("read log: %w", err)
	}
	if res.Size() == 0 {
		return false, fmt.Errorf("read log: nothing at offset %d below the high watermark %d", p.next, p.end)
	}
	for b, err := range record.Batches(res.Batches...) {
		if err != nil {
			return false, fmt.Errorf("read log: %w", err)
		}
		if err := into.Take(&p.reader, b); err != nil {
			return false, err
		}
		p.next = b.NextOffset()
		p.bytes += int64(len(b))
	}
	return p.next >= p.end, nil
}
