package commit

import (
	"context"
	"errors"
	"time"

	"tidewater/iceberg/maintain"
	"tidewater/internal/guard"
	"tidewater/internal/limit/scheduler"
)

// Small files are merged next to the rounds, so that fresh rows do not wait:
//
//	serial       round   plan   round  round  round   replace   round
//	                      │                             ▲
//	merges                └──► write the merged file ───┘

// mergeRetry is the pause after a merge that failed. An optimization does not pause.
const mergeRetry = time.Minute

// Hundreds of plans can wait for a worker. They share plannedBytesMax, beyond the first
// plannedFreeBytes of each.
const plannedBytesMax, plannedFreeBytes = 64 << 20, 256 << 10

// Written merges can wait for their commits, too. What they have read shares heldBytesMax. Caches
// leave half of it, and each merge gets heldFreeBytes for its deleted rows in any case.
const heldBytesMax, heldFreeBytes = 128 << 20, 256 << 10

// holdForMerge implements maintain.Merge.Hold.
func (l *Loop) holdForMerge(bytes int64, cache bool) bool {
	all := l.cfg.Loaded.mergeBytes.Add(bytes)
	if cache && all > heldBytesMax/2 || all > heldBytesMax && bytes > heldFreeBytes {
		l.cfg.Loaded.mergeBytes.Add(-bytes)
		return false
	}
	l.mergeBytes.Add(bytes)
	return true
}

// releaseMerge returns the memory of a merge that has ended.
func (l *Loop) releaseMerge() {
	replacePart(&l.cfg.Loaded.planned, &l.planned, 0, plannedBytesMax)
	l.cfg.Loaded.mergeBytes.Add(-l.mergeBytes.Swap(0))
}

// runMerge is the job that writes the files of a merge. It leaves their commit to another job.
func (l *Loop) runMerge(m *maintain.Merge) {
	// What clients stored in a topic must not end the broker.
	err := guard.Call(func() error { return m.Write(l.cfg.Memory.WithJob(l.ctx, l.user)) })
	l.serial.Submit(scheduler.Commit, l.user(), func() {
		l.replace(l.ctx, m, err)
		l.publish()
		if l.keepsUp() || l.c.maintainer.Optimizing() {
			l.planMerge(l.ctx)
		}
		l.limitLoaded()
	})
}

// planMerge queues the next merge, if there is one and none is being written.
func (l *Loop) planMerge(ctx context.Context) {
	paused := l.c.cfg.Now().Before(l.mergeAfter) || l.cfg.Loaded.tables.Load() > loadedTablesMax+mergingMax
	if l.merging || paused && !l.c.maintainer.Optimizing() {
		return
	}
	var m *maintain.Merge
	err := l.guarded(func() (err error) {
		m, err = l.c.PlanMerge(ctx)
		return err
	})
	if m != nil && !replacePart(&l.cfg.Loaded.planned, &l.planned, m.MemoryBytes()-plannedFreeBytes, plannedBytesMax) {
		m.Failed(maintain.ErrManyMerges)
		m, err = nil, maintain.ErrManyMerges
	}
	if err != nil {
		l.mergeFailed(ctx, err)
	}
	if m != nil {
		l.merging, m.Hold = true, l.holdForMerge
		l.merges.Submit(scheduler.Merge, l.user(), func() { l.runMerge(m) })
	}
}

// replace commits a merge, unless writing it has failed with err.
func (l *Loop) replace(ctx context.Context, m *maintain.Merge, err error) {
	l.merging = false
	defer l.releaseMerge()
	if l.c.cfg.Topic.KeepFiles && !l.c.maintainer.Optimizing() {
		return // the property was changed meanwhile
	}
	if err != nil && ctx.Err() == nil {
		m.Failed(err)
	}
	if err == nil {
		err = l.guarded(func() error { return l.c.CommitMerge(ctx, m) })
	}
	if err != nil {
		l.mergeFailed(ctx, err)
	}
}

// mergeFailed logs why there was no merge. Nothing is lost: a later plan chooses the same files.
func (l *Loop) mergeFailed(ctx context.Context, err error) {
	l.mergeAfter = l.c.cfg.Now().Add(mergeRetry)
	l.c.maintainer.FailOptimization(err)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, maintain.ErrStale):
		l.cfg.Log.Info("dropped a merge of small files, since another writer changed them", "table", l.c.cfg.Ident.String())
	default:
		l.cfg.Log.Warn("failed to merge small files; retrying", "table", l.c.cfg.Ident.String(), "err", err)
	}
}
