package commit

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/maintain"
)

// If other tables have filled the limit, a table keeps neither new columns nor a failed commit. It
// still gets each record once.
func TestUnfinishedRoundsShareALimit(t *testing.T) {
	fields := make([]string, 150)
	for i := range fields {
		fields[i] = fmt.Sprintf(`"f%d": 1`, i)
	}
	value := "{" + strings.Join(fields, ",") + "}"
	for _, others := range []int64{0, unfinishedBytesMax} {
		w := newWorld(t, 1, false).auto("")
		c := w.committer()
		l := newLoop(t, c, LoopConfig{})
		l.cfg.Loaded.unfinished.Store(others)
		w.parts[0].AppendValues(value)
		if _, err := l.round(t.Context()); err != nil || (len(c.evolver.wanted) > 0) != (others == 0) {
			t.Fatalf("others have %d bytes, and %d types wait: %v", others, len(c.evolver.wanted), err)
		}
		w.drain(c)
		w.parts[0].AppendValues(value)
		w.catalog.Before = func(method string) error {
			if method == "commit" {
				return catalog.ErrUnavailable
			}
			return nil
		}
		if _, err := l.round(t.Context()); err == nil || (c.pending != nil) != (others == 0) {
			t.Fatalf("others have %d bytes, and %v is pending: %v", others, c.pending, err)
		}
		w.catalog.Before = nil
		if _, err := l.round(t.Context()); err != nil || l.cfg.Loaded.unfinished.Load() != others {
			t.Fatalf("%d bytes stay reserved: %v", l.unfinished, err)
		}
		w.equal("table", w.rows(ident()), want(0, 0, 1))
	}
}

// A table keeps its manifests only while all tables together have room. A merge does not need them.
func TestCachedManifestsHaveALimitInSum(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	l := newLoop(t, c, LoopConfig{})
	const files = 150
	for range files {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
	m, err := c.PlanMerge(t.Context())
	if err != nil || m == nil {
		t.Fatalf("no merge was planned: %v", err)
	}
	if l.limitLoaded(); l.cached == 0 || c.maintainer.CachedBytes() == 0 {
		t.Fatalf("with room, %d of %d bytes are reserved", l.cached, c.maintainer.CachedBytes())
	}
	l.cfg.Loaded.cached.Add(cachedBytesMax)
	if l.limitLoaded(); l.cfg.Loaded.cached.Load() != cachedBytesMax || c.maintainer.CachedBytes() != 0 {
		t.Fatalf("without room, %d of %d bytes are reserved", l.cached, c.maintainer.CachedBytes())
	}
	if err := m.Write(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.CommitMerge(t.Context(), m); err != nil || len(w.files()) >= files {
		t.Fatalf("the merge leaves %d files: %v", len(w.files()), err)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(files)...))
}

// Thousands of wide tables once took a gigabyte for the entries of their last commits.
func TestWrittenManifestsHaveALimitInSum(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	l := newLoop(t, c, LoopConfig{})
	commit := func(n int) {
		for range n {
			w.parts[0].AppendValues("a")
			w.drain(c)
		}
		l.limitLoaded()
	}
	if commit(6); l.written == 0 {
		t.Fatalf("with room, none of %d bytes are reserved", c.tables.Main.WrittenBytes())
	}
	l.cfg.Loaded.written.Add(writtenBytesMax)
	if commit(1); l.written != 0 || c.tables.Main.WrittenBytes() > writtenFreeBytes {
		t.Fatalf("without room, %d of %d bytes are reserved", l.written, c.tables.Main.WrittenBytes())
	}
	commit(5) // merges the dropped manifests
	w.equal("table", w.rows(ident()), want(0, upTo(12)...))
}

// Idle tables cannot keep all of that limit. They keep their short lists.
func TestIdleTablesLeaveRoomForWrittenManifests(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	l := newLoop(t, c, LoopConfig{})
	l.cfg.Loaded.written.Add(writtenBytesMax / 2)
	w.commits(c, 6)
	if l.limitLoaded(); l.written == 0 {
		t.Fatal("a table that commits has reserved nothing")
	}
	l.unloadAt = time.Time{}
	l.runUnload()
	if bytes := c.tables.Main.WrittenBytes(); l.written != 0 || bytes == 0 || bytes > writtenFreeBytes {
		t.Fatalf("an idle table has reserved %d of %d bytes", l.written, bytes)
	}
}

// If other tables have filled the limit, a table remembers only some orphans. It searches again as
// soon as it may delete them, until all are gone.
func TestNotesAboutOrphansHaveALimitInSum(t *testing.T) {
	const orphans = 2*unusedFreeFiles + 10
	w := newWorld(t, 1, false)
	c := w.committer()
	l := newLoop(t, c, LoopConfig{})
	w.commits(c, 1)
	for i := range orphans {
		if err := w.fs().Write(t.Context(), fmt.Sprintf("%s/data/z%05d", c.tables.Main.Meta.Location(), i), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	l.cfg.Loaded.unused.Add(unusedFilesMax)
	for _, deleted := range []int64{0, unusedFreeFiles, 2 * unusedFreeFiles} {
		l.runUpkeep()
		if got, notes := c.Status().Deleted, c.maintainer.UnusedFiles(); got != deleted || notes > unusedFreeFiles {
			t.Fatalf("%d orphans are deleted and %d noted, want %d deleted", got, notes, deleted)
		}
		if pause := l.upkeep.due.Sub(w.clock); deleted < 2*unusedFreeFiles && pause != maintenanceSecond {
			t.Fatalf("the next search is due in %v", pause)
		}
		w.clock = l.upkeep.due
	}
	if l.runUpkeep(); c.Status().Deleted != orphans {
		t.Errorf("%d of %d orphans are deleted", c.Status().Deleted, orphans)
	}
	w.equal("table", w.rows(ident()), want(0, 0))
}

// A rebuild keeps neither many new columns nor a large failed commit between its rounds.
func TestRebuildKeepsNoLargeUnfinishedRound(t *testing.T) {
	fields := make([]string, 150)
	for i := range fields {
		fields[i] = fmt.Sprintf(`"f%d": 1`, i)
	}
	w := newWorld(t, 1, false).auto("")
	w.real = true
	w.parts[0].AppendValues(`{"a": 1}`, "{"+strings.Join(fields, ",")+"}")
	c := w.committer()
	w.askRebuild(c, startRebuild)
	b, err := c.rebuilder.plan(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	failures := 0
	b.next.cfg.Catalog = hookedCommits{b.next.cfg.Catalog, func() error {
		if p := b.next.pending; p == nil || p.main.To[0].End < 2 || failures > 0 {
			return nil
		}
		failures++
		return catalog.ErrUnavailable
	}}
	for range 6 {
		if err := b.round(t.Context()); unfinishedBytes(b.next) > unfinishedFreeBytes {
			t.Fatalf("the rebuild keeps %d bytes: %v", unfinishedBytes(b.next), err)
		}
	}
	if losses := w.runRebuild(c); losses != "" || failures != 1 {
		t.Fatalf("after %d failures, the losses are %q", failures, losses)
	}
	w.equal("table", w.rows(ident()), want(0, 0, 1))
}

// hookedCommits is a catalog whose commits fail if before does.
type hookedCommits struct {
	catalog.Catalog
	before func() error
}

func (h hookedCommits) CommitTable(ctx context.Context, id catalog.Ident, needs []icetable.Requirement, updates []icetable.Update,
) (icetable.Metadata, string, error) {
	if err := h.before(); err != nil {
		return nil, "", err
	}
	return h.Catalog.CommitTable(ctx, id, needs, updates)
}
