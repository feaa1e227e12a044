package commit

import (
	"context"
	"errors"
	"time"

	"tidewater/internal/guard"
)

// Small files are merged beside the rounds, so that fresh rows do not wait:
//
//	Run          round   plan   round  round  round   replace   round
//	                      │                             ▲
//	RunMerges             └──► write the merged file ───┘

const (
	// mergeRetry is the pause after a merge that failed. An optimization does not pause.
	mergeRetry = time.Minute
	// mergePauseMax bounds a pause of a merge. Pauses are as long as the work before them, so a merge
	// takes half a CPU.
	mergePauseMax = 5 * time.Second
)

// written is a merge of which RunMerges wrote the file, or failed to.
type written struct {
	merge *Merge
	err   error
}

// RunMerges writes merged files until ctx ends.
func (l *Loop) RunMerges(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-l.planned:
			// There is one merge at a time, so written has room.
			l.written <- written{merge: m, err: l.write(ctx, m)}
		}
	}
}

func (l *Loop) write(ctx context.Context, m *Merge) error {
	if err := l.cfg.Merging.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.cfg.Merging.Release(1)
	began := l.c.cfg.Now()
	pace := func(ctx context.Context) error {
		pause := time.NewTimer(min(l.c.cfg.Now().Sub(began), mergePauseMax))
		defer pause.Stop()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-pause.C:
		}
		began = l.c.cfg.Now()
		return nil
	}
	// What clients stored in a topic must not end the broker.
	return guard.Call(func() error { return m.Write(ctx, pace) })
}

// planMerge gives RunMerges the next merge, if there is one and none is being written.
func (l *Loop) planMerge(ctx context.Context) {
	paused := l.c.cfg.Now().Before(l.mergeAfter) && !l.c.optimization.running()
	if l.cfg.Merging == nil || l.merging || paused {
		return
	}
	var m *Merge
	err := l.guarded(func() (err error) {
		m, err = l.c.PlanMerge(ctx)
		return err
	})
	if err != nil {
		l.mergeFailed(ctx, err)
	}
	if m != nil {
		l.merging = true
		l.planned <- m // it has room, see merging
	}
}

// replace commits a written merge.
func (l *Loop) replace(ctx context.Context, w written) {
	l.merging = false
	if l.c.cfg.Topic.KeepFiles && !l.c.optimization.running() {
		return // the property was changed meanwhile
	}
	if w.err != nil && ctx.Err() == nil {
		w.merge.giveUp(w.err)
	}
	if w.err == nil {
		w.err = l.guarded(func() error { return l.c.CommitMerge(ctx, w.merge) })
	}
	if w.err != nil {
		l.mergeFailed(ctx, w.err)
	}
}

// mergeFailed logs why there was no merge. Nothing is lost: a later plan chooses the same files.
func (l *Loop) mergeFailed(ctx context.Context, err error) {
	l.mergeAfter = l.c.cfg.Now().Add(mergeRetry)
	l.c.optimization.fail(err)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, errStale):
		l.cfg.Log.Info("dropped a merge of small files, since another writer changed them", "table", l.c.cfg.Ident.String())
	default:
		l.cfg.Log.Warn("failed to merge small files; retrying", "table", l.c.cfg.Ident.String(), "err", err)
	}
}
