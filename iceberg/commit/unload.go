package commit

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"tidewater/iceberg/snapshot"
)

// The decoded metadata of a table with a day of snapshots take over 100 KB, and a quiet table needs
// them four times an hour. So a committer drops them in between, and keeps its offsets.

// unloadAfter is how long a table has no commit before its metadata are dropped.
const unloadAfter = 45 * time.Second

// A client can load a thousand tables within seconds. Their metadata would fill the heap, and the
// garbage collector would take the processors.
const (
	// loadedTablesMax is the number of tables of a broker that keep their metadata between jobs.
	loadedTablesMax = 200
	// mergingMax further tables keep them while they merge files. The others merge later.
	mergingMax = 50
)

// LoadedTables counts the tables of a broker that have their metadata in memory. The zero value is
// ready for use.
type LoadedTables struct {
	tables     atomic.Int32
	unfinished atomic.Int64 // the sum of Loop.unfinished
	planned    atomic.Int64 // the sum of Loop.planned
	mergeBytes atomic.Int64 // the sum of Loop.mergeBytes
	cached     atomic.Int64 // the sum of Loop.cached
	written    atomic.Int64 // the sum of Loop.written
	unused     atomic.Int64 // the sum of Loop.unused
	removals   atomic.Int64 // the sum of Loop.removals
}

// identity returns a text that changes if the tables have to be prepared again.
func identity(tables []*snapshot.Table) (text string) {
	for _, t := range tables {
		text += fmt.Sprintln(t.Meta.TableUUID(), t.Meta.CurrentSchema().ID, t.Offsets.Hash(), t.Meta.Properties()[snapshot.PropertyDiverged])
	}
	return text
}

// unload drops the metadata, unless work on them is unfinished. No merge may be in progress.
func (c *Committer) unload() {
	if !c.ready || c.pending != nil || c.unloaded != "" || c.maintainer.Optimizing() {
		return
	}
	c.unloaded = identity(c.tables.All())
	for _, t := range c.tables.All() {
		t.Meta, t.Spec = nil, nil
	}
}

// reload reverses unload. If a table has changed or cannot be loaded, the next round prepares both,
// and reports what is wrong.
func (c *Committer) reload(ctx context.Context) {
	if c.unloaded == "" {
		return
	}
	for _, t := range c.tables.All() {
		c.ready = c.ready && t.Load(ctx) == nil && t.CheckAncestry() == nil
	}
	if !c.ready || identity(c.tables.All()) != c.unloaded {
		c.ready, c.tables.Dead = false, nil
	}
	c.unloaded = ""
}

// staysUnloaded reports whether the metadata are dropped, and a round would only load them: the
// table ends where each partition does, and no merge is due.
func (c *Committer) staysUnloaded() bool {
	if c.unloaded == "" || c.next != nil || !c.cfg.Topic.KeepFiles && c.maintainer.MayMerge() {
		return false
	}
	for _, s := range c.cfg.Sources() {
		o, err := s.Offsets()
		end := o.LogStart
		if m, ok := c.tables.Main.Offsets.Marks[s.ID().Partition]; ok {
			end = m.End
		}
		if err != nil || o.HighWatermark != end {
			return false
		}
	}
	return true
}

// skipRound ends a due round without work, if the table stays unloaded. A thousand idle tables with
// a short target lag would otherwise load their metadata again and again.
func (l *Loop) skipRound() bool {
	now := l.c.cfg.Now()
	skip := false
	if s, err := l.Status(); err == nil && s.LeftOut == nil && l.configured.Load() == nil && !l.demand.changed.Load() {
		_ = l.guarded(func() error { skip = l.c.staysUnloaded(); return nil }) // the round reports a panic
	}
	if skip {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.schedule.roundEnded(now, now, Round{}, nil)
	}
	return skip
}

// runUnload is the job that drops the metadata of an idle table.
func (l *Loop) runUnload() {
	l.mu.Lock()
	idle := l.unloadAt.IsZero() // else a job has run since this one was queued
	l.mu.Unlock()
	if idle && !l.merging {
		l.inspect(l.c.unload)
		l.setLoaded(false)
		l.limitWritten()
	}
}

// limitLoaded drops the metadata if too many tables have theirs. Each job that may have loaded them
// calls it at its end.
func (l *Loop) limitLoaded() {
	defer l.limitCached()
	defer l.limitWritten()
	defer l.limitUnused()
	defer l.c.upserter.keys.LimitRemovals(l.reserveRemovals)
	if l.setLoaded(l.c.unloaded == ""); !l.loaded || l.cfg.Loaded.tables.Load() <= loadedTablesMax {
		return
	}
	// A plan needs the metadata. Without this one, a table that only readers commit would never merge.
	if l.keepsUp() {
		l.planMerge(l.ctx)
	}
	if !l.merging {
		l.inspect(l.c.unload)
		l.setLoaded(false)
	}
}

// setLoaded adds the table to the broker's count, or removes it. A table that is not ready does not
// count: it cannot drop its metadata, and many of them would leave no room for the others.
func (l *Loop) setLoaded(loaded bool) {
	switch loaded = loaded && l.c.ready; {
	case loaded && !l.loaded:
		l.cfg.Loaded.tables.Add(1)
	case !loaded && l.loaded:
		l.cfg.Loaded.tables.Add(-1)
	}
	l.loaded = loaded
}
