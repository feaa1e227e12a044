package bucket

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/observe/tracing"
	"tidewater/tiering/archive"
)

const (
	// tailLookEvery is the pause between two looks for new records while there are none. So the first
	// records after a quiet time do not wait for a whole interval.
	tailLookEvery = 250 * time.Millisecond
	// demandEvery is the least time between two rounds that readers of tables cause. All readers that
	// arrive in this time share the second one.
	demandEvery = 200 * time.Millisecond
	// flushRoundsMax bounds the rounds of one flush while producers outrun the store.
	flushRoundsMax = 4
)

// errUploadsEnded reports that the broker is stopping.
var errUploadsEnded = errors.New("uploads have ended, because the broker is stopping")

// urgency says who waits for a round.
type urgency int

const (
	forReader  urgency = iota // shares a round with other readers, after demandEvery
	forCluster                // a promote or a shutdown: at once
	forExit                   // at once, and the last round of this process
)

// tailUploader decides when the rounds of archive.Tails begin, and runs their uploads. A round
// never waits for an upload, so one slow request does not delay the next objects.
type tailUploader struct {
	every  time.Duration // from the start of one round to that of the next
	tracer *tracing.Tracer
	wake   chan struct{}
	ended  chan struct{} // closed when run returns

	mu sync.Mutex // guards what follows
	// wanted is the round that callers wait for and that has not begun; nil if there is none.
	wanted *tailRound
	last   *tailRound    // the newest round that is built
	sent   chan struct{} // closed and replaced when an upload ends
}

// tailRound is one round. Its result and its error are set when built is closed.
type tailRound struct {
	urgency urgency
	built   chan struct{}
	archive.RoundResult
	unread error // names the partitions that were left out
}

func newTailUploader(every time.Duration, tracer *tracing.Tracer) *tailUploader {
	return &tailUploader{every: every, tracer: tracer, wake: make(chan struct{}, 1), ended: make(chan struct{}), last: &tailRound{}, sent: make(chan struct{})}
}

// run begins rounds until the context ends. connected returns nil while the bucket is not in use.
func (u *tailUploader) run(ctx context.Context, connected func() *archive.Tails) error {
	var uploads sync.WaitGroup
	defer close(u.ended)
	defer uploads.Wait()
	var regular, demanded time.Time // when the next rounds of both kinds may begin
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-u.wake:
		}
		tails, now := connected(), time.Now()
		if tails == nil {
			continue // Connect wakes this loop
		}
		r, due := u.nextRound(now, regular, demanded)
		if r == nil {
			timer.Reset(due.Sub(now))
			continue
		}
		r.RoundResult, r.unread = tails.Round(ctx, r.urgency == forExit, func(object *archive.TailUpload) {
			uploads.Go(func() { u.send(ctx, tails, object) })
		})
		u.mu.Lock()
		u.last = r
		u.mu.Unlock()
		if r.built != nil {
			close(r.built)
			demanded = now.Add(demandEvery)
		}
		// Each round takes all partitions, so one on demand replaces a regular one.
		if r.Started > 0 {
			regular = now.Add(u.every)
		} else if !now.Before(regular) {
			regular = now.Add(min(u.every, tailLookEvery))
		}
		timer.Reset(time.Until(regular))
	}
}

// nextRound returns the round to begin now, or else when to look again.
func (u *tailUploader) nextRound(now, regular, demanded time.Time) (*tailRound, time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r, due := u.wanted, regular
	switch {
	case u.last.Holdup == archive.WindowFull, r != nil && r.urgency > forReader:
		due = now // a full window cannot spin: only the timer, a caller or an upload's end leads here
	case r != nil && demanded.Before(regular):
		due = demanded
	}
	if now.Before(due) {
		return nil, due
	}
	u.wanted = nil
	return cmp.Or(r, &tailRound{}), now
}

// send uploads one object, and wakes all that wait for it.
func (u *tailUploader) send(ctx context.Context, tails *archive.Tails, object *archive.TailUpload) {
	ctx, work := u.tracer.Begin(ctx, "upload tail")
	work.End(tails.Send(ctx, object)) // Tails.Progress reports the error
	u.mu.Lock()
	defer u.mu.Unlock()
	close(u.sent)
	u.sent = make(chan struct{})
	loop.Wake(u.wake)
}

// lastRound returns the newest round, and a channel that is closed when the next upload ends.
func (u *tailUploader) lastRound() (*tailRound, <-chan struct{}) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.last, u.sent
}

// failure returns why records do not reach the bucket, nil if nothing fails.
func (u *tailUploader) failure(tails *archive.Tails) error {
	r, _ := u.lastRound()
	_, _, err := tails.Progress(r.Last)
	return errors.Join(r.unread, err)
}

// flush uploads what is committed now, and waits for its confirmation. It does not wait for records
// that an operator holds back, nor for a backlog. It returns early once enough reports true.
func (u *tailUploader) flush(ctx context.Context, tails *archive.Tails, why urgency, enough func() bool) error {
	if tails == nil {
		return errNotConnected
	}
	for range flushRoundsMax {
		r := u.request(why)
		if early, err := u.await(ctx, tails, r, enough); early || err != nil {
			return err
		}
		// Earlier uploads have kept the round from taking everything. They have ended now.
		if r.Holdup != archive.WindowFull && r.Holdup != archive.Retrying {
			return r.unread
		}
	}
	return nil
}

// request returns a round that begins after this call.
func (u *tailUploader) request(why urgency) *tailRound {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.wanted == nil {
		u.wanted = &tailRound{built: make(chan struct{})}
	}
	u.wanted.urgency = max(u.wanted.urgency, why)
	loop.Wake(u.wake)
	return u.wanted
}

// await waits until the objects of a round are confirmed, one has failed, or enough reports true.
func (u *tailUploader) await(ctx context.Context, tails *archive.Tails, r *tailRound, enough func() bool) (early bool, _ error) {
	for building := r.built; ; {
		// Take the channel first, so that no upload ends unnoticed between the look and the wait.
		_, sent := u.lastRound()
		if enough() {
			return true, nil
		}
		if building == nil {
			if confirmed, retrying, err := tails.Progress(r.Last); confirmed || err != nil && !retrying {
				return false, err
			}
		}
		select {
		case <-building:
			building = nil
		case <-sent:
		case <-u.ended:
			return false, errUploadsEnded
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}
