package commit

import (
	"context"
	"fmt"
	"time"
)

// The decoded metadata of a table with a day of snapshots take over 100 KB, and a quiet table needs
// them four times an hour. So a committer drops them in between, and keeps its offsets.

// unloadAfter is how long a table has no round before its metadata are dropped.
const unloadAfter = 45 * time.Second

// crowdedJobs is the number of waiting commits from which a table drops its metadata right after a
// round. Its next turn is seconds away, and by then the catalog reads them again anyway. A thousand
// such tables would otherwise fill the heap, and the garbage collector would take the processors.
const crowdedJobs = 400

// identity returns a text that changes if the tables have to be prepared again.
func identity(tables []*table) (text string) {
	for _, t := range tables {
		text += fmt.Sprintln(t.meta.TableUUID(), t.meta.CurrentSchema().ID, t.offsets.Hash(), t.meta.Properties()[PropertyDiverged])
	}
	return text
}

// unload drops the metadata, unless work on them is unfinished. No merge may be in progress.
func (c *Committer) unload() {
	if !c.ready || c.pending != nil || c.unloaded != "" || c.optimization.running() {
		return
	}
	c.unloaded = identity(c.tables())
	for _, t := range c.tables() {
		t.meta, t.spec = nil, nil
	}
}

// reload reverses unload. If a table has changed or cannot be loaded, the next round prepares both,
// and reports what is wrong.
func (c *Committer) reload(ctx context.Context) {
	if c.unloaded == "" {
		return
	}
	for _, t := range c.tables() {
		c.ready = c.ready && t.load(ctx) == nil && t.checkAncestry() == nil
	}
	if !c.ready || identity(c.tables()) != c.unloaded {
		c.ready, c.dead = false, nil
	}
	c.unloaded = ""
}

// runUnload is the job that drops the metadata of an idle table.
func (l *Loop) runUnload() {
	l.mu.Lock()
	idle := l.unloadAt.IsZero() // else a job has run since this one was queued
	l.mu.Unlock()
	if idle && !l.merging {
		l.c.unload()
	}
}
