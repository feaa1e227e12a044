// Package logtest is a partition of an internal topic in memory, for tests of
// coordinators.
package logtest

import (
	"context"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Log commits appends at once, unless it is told otherwise. One goroutine uses it.
type Log struct {
	Batches       []record.Batch // all that ever were
	Start, End    record.Offset
	Epoch         record.LeaderEpoch // appends for another are refused
	Unready       bool               // it does not know its ends
	Fail          error              // refuses appends
	Full          bool               // refuses appends that need space
	BatchBytesMax int                // refuses larger batches, unless it is 0
	Hold          bool               // appends wait for a Release, Refuse or Lose
	Late          bool               // appends are committed, and answered by the next Release
	Lease         Lease

	held    []logio.AppendRequest
	answers []func()
}

// Append implements coordinator.Log.
func (l *Log) Append(r logio.AppendRequest) {
	switch {
	case r.Epoch != l.Epoch:
		r.Done(logio.AppendResult{Err: logio.ErrNotLeader})
	case l.BatchBytesMax > 0 && len(r.Batch) > l.BatchBytesMax:
		r.Done(logio.AppendResult{Err: logio.ErrTooLarge})
	case l.Fail != nil:
		r.Done(logio.AppendResult{Err: l.Fail})
	case l.Full && r.NeedsSpace:
		r.Done(logio.AppendResult{Err: logio.ErrStorage})
	case l.Hold:
		l.held = append(l.held, r)
	case l.Late:
		l.answers = append(l.answers, l.commit(r, nil))
	default:
		l.commit(r, nil)()
	}
}

// commit returns the answer that is due then.
func (l *Log) commit(r logio.AppendRequest, err error) (answer func()) {
	l.Add(r.Batch)
	return func() { r.Done(logio.AppendResult{BaseOffset: r.Batch.BaseOffset(), Err: err}) }
}

// Add commits a batch that comes from nowhere.
func (l *Log) Add(b record.Batch) {
	b.SetBaseOffset(l.End)
	l.Batches, l.End = append(l.Batches, b), b.NextOffset()
}

// EndTransaction implements coordinator.Log.
func (l *Log) EndTransaction(m logio.Marker, done func(error)) {
	b := record.Builder{Control: true, Transactional: true, Producer: &record.Producer{ID: m.ProducerID, Epoch: m.ProducerEpoch, Sequence: -1}}
	key := []byte{0, 0, 0, 0}
	if m.Commit {
		key[3] = 1
	}
	b.Add(0, key, make([]byte, 6))
	batch, err := b.Build(0)
	if err != nil {
		done(err)
		return
	}
	l.Append(logio.AppendRequest{Batch: batch, Epoch: m.LeaderEpoch, Done: func(r logio.AppendResult) { done(r.Err) }})
}

// Release commits and answers what waits, and all that comes from then on.
func (l *Log) Release() { l.Lose(nil) }

// Lose commits what is held and answers it with an error, which says nothing about
// whether a record is there.
func (l *Log) Lose(err error) {
	l.end(func(r logio.AppendRequest) { l.commit(r, err)() })
}

// Refuse answers what is held with an error; it is not there.
func (l *Log) Refuse(err error) {
	l.end(func(r logio.AppendRequest) { r.Done(logio.AppendResult{Err: err}) })
}

func (l *Log) end(each func(logio.AppendRequest)) {
	held, answers := l.held, l.answers
	l.held, l.answers, l.Hold, l.Late = nil, nil, false, false
	for _, answer := range answers {
		answer()
	}
	for _, r := range held {
		each(r)
	}
}

// Offsets implements coordinator.Log.
func (l *Log) Offsets() (logio.Offsets, error) {
	if l.Unready {
		return logio.Offsets{}, logio.ErrNotAvailable
	}
	return logio.Offsets{LogStart: l.Start, HighWatermark: l.End, Epoch: l.Epoch}, l.Lease.Err()
}

// Shorten implements coordinator.Log.
func (l *Log) Shorten(before, kept record.Offset) (done bool, err error) {
	if kept > l.End || before > kept {
		return false, fmt.Errorf("shorten to %d, kept %d, the end is %d", before, kept, l.End)
	}
	done = l.Start >= before
	l.Start = max(l.Start, before)
	return done, nil
}

// Read implements coordinator.Log. It returns one batch at a time, so that loads take
// several pieces.
func (l *Log) Read(ctx context.Context, r logio.ReadRequest) (res logio.ReadResult, err error) {
	if err := l.Lease.Await(ctx); err != nil {
		return res, err
	}
	res.Offsets, _ = l.Offsets()
	if r.Offset < l.Start {
		return res, fmt.Errorf("%w: %d", logio.ErrOffsetOutOfRange, r.Offset)
	}
	for _, b := range l.Batches {
		if b.NextOffset() > r.Offset {
			res.Batches = [][]byte{b}
			break
		}
	}
	return res, nil
}
