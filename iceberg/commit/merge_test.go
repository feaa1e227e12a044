package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/maintain"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/testwait"
)

// merging has c merge files in groups of n.
func merging(c *Committer, n int) *Committer {
	c.cfg.Maintain.MergeFiles = n
	return c
}

// files returns the live data files of the table, the oldest first.
func (w *world) files() []scan.File {
	w.t.Helper()
	table, err := scan.Open(w.t.Context(), w.tables(), w.fs(), ident())
	if err != nil {
		w.t.Fatal(err)
	}
	files, _, err := table.Files(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return files
}

func (w *world) merge(c *Committer) int {
	w.t.Helper()
	n, err := c.MergeSmallFiles(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return n
}

// The table has one file per commit. They become few, each row stays there once, and the snapshot
// says so.
func TestSmallFilesAreMerged(t *testing.T) {
	w := newWorld(t, 2, true)
	c := merging(w.committer(), 4)
	var rows []int
	for n := range 40 {
		w.parts[0].AppendValues(fmt.Sprintf(`{"carrier": "c%d"}`, n), "bad")
		w.drain(c)
		w.merge(c)
		rows = append(rows, 2*n)
		w.equal("table", w.rows(ident()), want(0, rows...))
	}
	if n := len(w.files()); n > 9 {
		t.Errorf("%d files are left of 40", n)
	}
	s := c.tables.Main.Meta.CurrentSnapshot()
	if got, _ := snapshot.SummaryValue(s, "total-records"); got != "40" {
		t.Errorf("total-records is %s, want 40", got)
	}
	if got, _ := snapshot.SummaryValue(s, "total-data-files"); got != fmt.Sprint(len(w.files())) {
		t.Errorf("total-data-files is %s, want %d", got, len(w.files()))
	}
	if s := c.Status(); s.Files != int64(len(w.files())) || s.Merges.Files < 40 || s.Merges.Bytes == 0 || s.Merges.Waiting == 0 {
		t.Errorf("the status is %+v with %d files", s, len(w.files()))
	}
	// A new committer accepts the state, and continues.
	c = merging(w.committer(), 4)
	w.parts[1].AppendValues(`{"carrier": "UA"}`)
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, rows...), want(1, 0))
	// The sources go with their snapshots, and nothing else does.
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 1, 1
	for range expireBatch + 1 {
		w.parts[1].AppendValues(`bad`)
		w.drain(c)
	}
	w.clock = w.clock.Add(48 * time.Hour)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true}); r.Files < 40 {
		t.Errorf("%d files were deleted, want the 40 sources and more", r.Files)
	}
	w.equal("table", w.rows(ident()), want(0, rows...), want(1, 0))
}

// mergeScenario is a log whose tables have small files to merge after each step.
func mergeScenario(w *world) (steps []func(), rows, dead [][]string) {
	for range 3 {
		steps = append(steps, func() { w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`) })
	}
	return steps, [][]string{want(0, 0, 2, 4)}, [][]string{want(0, 1, 3, 5)}
}

// A crash before or after a call to store or catalog, also while files are merged and replaced,
// loses and doubles nothing. Some calls are taken, for time.
func TestCrashWhileFilesAreMerged(t *testing.T) {
	every, everyOwn := 5, 41
	if testing.Short() {
		every, everyOwn = 17, 89
	}
	crashEverywhere(t, every, func(w *world) ([]func(), [][]string, [][]string) {
		w.merges = 2
		return mergeScenario(w)
	})
	crashEverywhere(t, everyOwn, func(w *world) ([]func(), [][]string, [][]string) {
		w.merges, w.real = 2, true
		return mergeScenario(w)
	})
}

// The catalog answers any one call of a merge, or of the rounds around it, with a conflict, or not
// at all, or its reply is lost. The same committer continues, and no row is lost or doubled.
func TestCatalogFaultsWhileFilesAreMerged(t *testing.T) {
	step := 2
	if testing.Short() {
		step = 5
	}
	catalogFaults(t, step, func(w *world) ([]func(), [][]string, [][]string) {
		w.merges = 2
		return mergeScenario(w)
	})
}

// Merges of a busy table partition do not keep the files of others waiting, nor those of dead
// letters.
func TestAllPartitionsAndTablesAreMerged(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic.PartitionSpec = "(carrier)"
	c := merging(w.committer(), 4)
	for n := range 6 {
		values := []string{`{"carrier": "b"}`, `bad`}
		if n < 4 {
			values = append(values, `{"carrier": "a"}`)
		}
		w.parts[0].AppendValues(values...)
		w.drain(c)
	}
	for _, want := range []*snapshot.Table{c.tables.Main, c.tables.Dead, c.tables.Main} {
		m, err := c.PlanMerge(t.Context())
		if err != nil || m == nil {
			t.Fatalf("no merge was planned: %v", err)
		}
		if n := len(requestsOf(m)[0].Files); m.Table() != want || n != 6 {
			t.Errorf("%d files of %s are merged first, want 6 of %s", n, m.Table().Ident, want.Ident)
		}
	}
}

// Each commit adds a file to each of many table partitions. One merge, with one snapshot, takes
// all of them, and every row stays in its table partition.
func TestOneMergeTakesManyPartitions(t *testing.T) {
	const carriers, commits = 20, 4
	w := newWorld(t, 1, true)
	w.topic.PartitionSpec = "(carrier)"
	c := merging(w.committer(), commits)
	for range commits {
		for n := range carriers {
			w.parts[0].AppendValues(fmt.Sprintf(`{"carrier": "c%d"}`, n))
		}
		w.drain(c)
	}
	before := len(c.tables.Main.Meta.Snapshots())
	if n := w.merge(c); n != carriers*commits || len(c.tables.Main.Meta.Snapshots()) != before+1 {
		t.Errorf("%d files were merged in %d snapshots, want %d in one", n, len(c.tables.Main.Meta.Snapshots())-before, carriers*commits)
	}
	if s := c.Status(); s.Files != carriers || len(w.files()) != carriers {
		t.Errorf("the table has %d files, by its summary %d; want %d", len(w.files()), s.Files, carriers)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(carriers*commits)...))
	table, err := scan.Open(t.Context(), w.tables(), w.fs(), ident())
	if err != nil {
		t.Fatal(err)
	}
	for n := range carriers {
		if got, err := table.Count(t.Context(), ice.EqualTo(ice.Reference("carrier"), fmt.Sprint("c", n))); err != nil || got != commits {
			t.Errorf("carrier c%d has %d rows, want %d: %v", n, got, commits, err)
		}
	}
}

// A file that cannot be read does not keep the others from being merged.
func TestUnreadableFileIsLeftOut(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	for range 6 {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
	missing, err := w.fs().Key(w.files()[0].FilePath())
	if err != nil {
		t.Fatal(err)
	}
	if err := w.mem.Delete(t.Context(), missing); err != nil {
		t.Fatal(err)
	}
	for range mergeTriesMax {
		if _, err := c.MergeSmallFiles(t.Context()); err == nil {
			t.Fatal("merged a missing file")
		}
	}
	if n := w.merge(c); n != 5 {
		t.Errorf("%d files were merged, want the 5 that can be read", n)
	}
}

// Files that an engine wrote stay as they are, also if they have the table's columns.
func TestFilesOfEnginesAreNotMerged(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	for range 4 {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
	foreign := w.files()[0].FilePath()
	body, err := w.fs().Read(t.Context(), foreign)
	if err != nil {
		t.Fatal(err)
	}
	added := c.tables.Main.Meta.Location() + "/data/00000-0-2f0c6e3c-5f0b-4d7c-8f4e-0b8b6f3f7a11-00001.parquet"
	if err := w.fs().Write(t.Context(), added, body); err != nil {
		t.Fatal(err)
	}
	w.clock = w.clock.Add(time.Minute)
	w.engine(func(tx *icetable.Transaction) error { return tx.AddFiles(t.Context(), []string{added}, nil, false) })
	c = merging(w.committer(), 4)
	w.parts[0].AppendValues("b")
	w.drain(c)
	if n := w.merge(c); n != 5 {
		t.Errorf("%d files were merged, want the 5 of the committer", n)
	}
	if !slices.ContainsFunc(w.files(), func(f scan.File) bool { return f.FilePath() == added }) {
		t.Error("the engine's file was merged")
	}
}

// Two committers merge the same files, as when a broker was believed dead. One of them is first,
// and the other drops its merge. So it is with an engine that rewrites the files.
func TestFilesAreMergedOnce(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	for range 4 {
		w.parts[0].AppendValues("a", "b")
		w.drain(c)
	}
	zombie := merging(w.committer(), 4)
	w.drain(zombie)
	m, err := zombie.PlanMerge(t.Context())
	if err != nil || m == nil {
		t.Fatalf("no merge was planned: %v", err)
	}
	if err := m.Write(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := w.merge(c); n != 4 {
		t.Fatalf("%d files were merged, want 4", n)
	}
	if err := zombie.CommitMerge(t.Context(), m); !errors.Is(err, maintain.ErrStale) {
		t.Errorf("the second merge of the same files got %v, want %v", err, maintain.ErrStale)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(8)...))
	w.parts[0].AppendValues("c")
	w.drain(zombie)
	w.equal("table", w.rows(ident()), want(0, upTo(9)...))
}

// A running loop merges files beside its rounds, and stops doing so when the topic's property says.
func TestLoopMergesFiles(t *testing.T) {
	w := newWorld(t, 1, false)
	// Rounds and merges both use the world's clock: directly, and when the store dates an object.
	var clock sync.Mutex
	tick := w.config().Now
	now := func() time.Time { clock.Lock(); defer clock.Unlock(); return tick() }
	w.mem = objstore.NewMem(now)
	w.store.Store = w.mem
	c := merging(w.committer(), 2)
	c.cfg.Now = now
	l, ctx := sweep(t, c, LoopConfig{TargetLag: 20 * time.Millisecond}), t.Context()
	// until appends records until the newest snapshots are as wanted.
	until := func(what string, wanted func(operations []icetable.Operation) bool) {
		t.Helper()
		var last []icetable.Operation
		for began := time.Now(); time.Since(began) < testwait.Max; {
			w.parts[0].AppendValues("x")
			if err := l.Freshen(ctx, Demand{}); err != nil {
				t.Fatal(err)
			}
			if err := l.do(ctx, operator, func(context.Context) error {
				last = nil
				for _, s := range icetable.AncestorsOf(snapshot.Head(c.tables.Main.Meta), c.tables.Main.Meta.SnapshotByID) {
					last = append(last, s.Summary.Operation)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			if wanted(last) {
				return
			}
		}
		t.Fatalf("%s: the snapshots are %v", what, last)
	}
	until("compaction is on", func(o []icetable.Operation) bool { return slices.Contains(o, icetable.OpReplace) })
	topic := w.topic
	topic.KeepFiles = true
	l.Configure(topic)
	until("compaction is off", func(o []icetable.Operation) bool { return len(o) > 10 && !slices.Contains(o[:10], icetable.OpReplace) })
}

// A file that is never merged again gets larger row groups, which engines scan faster. Smaller
// files keep the usual ones, so that the next merge can hold them.
func TestFinalFilesHaveLargerRowGroups(t *testing.T) {
	const files = 15
	rowGroups := func(final bool) int {
		w := newWorld(t, 1, true)
		c := merging(w.committer(), files)
		for n := range files {
			w.parts[0].AppendValues(fmt.Sprintf(`{"carrier": "%01000d"}`, n))
			w.drain(c)
		}
		c.cfg.Translate.RowGroupBytes = 1000
		m, err := c.PlanMerge(t.Context())
		if err != nil || m == nil || requestsOf(m)[0].Final {
			t.Fatalf("the plan for small files is %+v, %v", m, err)
		}
		if final {
			c.cfg.Maintain.MergeBytes = m.Bytes()
		}
		if n := w.merge(c); n != files {
			t.Fatalf("%d files were merged, want %d", n, files)
		}
		return len(w.files()[0].SplitOffsets())
	}
	if small, final := rowGroups(false), rowGroups(true); small != files || final != files/5 {
		t.Errorf("a small file has %d row groups and a final one %d, want %d and %d", small, final, files, files/5)
	}
}

// requestsOf returns the requests for the groups of a merge without deletes.
func requestsOf(m *maintain.Merge) (all []translate.MergeRequest) {
	m.Delegate(func(r translate.MergeRequest) maintain.RemoteMerge { all = append(all, r); return nil })
	return all
}
