package commit

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/server"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/testwait"
)

func (w *world) maintain(c *Committer, job maintain.Job) maintain.Report {
	w.t.Helper()
	r, err := c.Maintain(w.t.Context(), job)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// commits makes n commits of one record each.
func (w *world) commits(c *Committer, n int) {
	w.t.Helper()
	for range n {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
}

// An optimization merges the files that both tables had at its start, although merging is off and
// they are few. It ends although new files arrive, and a dry run predicts it.
func TestOptimizeMergesTheFilesOfItsStart(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic.KeepFiles = true
	c := merging(w.committer(), 2)
	add := func() {
		w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`)
		w.drain(c)
	}
	for range 3 {
		add()
	}
	planned := w.maintain(c, maintain.Job{Kind: maintain.JobOptimize, DryRun: true})
	if n := w.merge(c); n != 0 || planned.Files != 6 || planned.Running {
		t.Fatalf("a dry run reported %+v, and %d files were merged; want 6 files and no merge", planned, n)
	}
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobOptimize}); !r.Running {
		t.Fatalf("the start reported %+v", r)
	}
	add()
	w.maintain(c, maintain.Job{Kind: maintain.JobOptimize}) // a second request joins the first
	add()
	w.merge(c)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobProgress}); r != planned {
		t.Errorf("the optimization reported %+v, its dry run %+v", r, planned)
	}
	if n := len(w.files()); n != 3 {
		t.Errorf("the table has %d files, want the merged one and two newer ones", n)
	}
	w.equal("table", w.rows(ident()), want(0, 0, 2, 4, 6, 8))
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 1, 3, 5, 7, 9))
}

// The result of a merge is merged again while it is small, and counts for nothing in the report.
func TestOptimizeMergesItsOwnResults(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.commits(c, 8)
	c.cfg.Maintain.MergeBytes = 9 * w.files()[0].FileSizeBytes() / 2 // four files at a time
	w.maintain(c, maintain.Job{Kind: maintain.JobOptimize})
	w.merge(c)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobProgress}); r.Files != 8 || r.Running || len(w.files()) != 1 {
		t.Errorf("the optimization reported %+v and left %d files, want 8 merged into one", r, len(w.files()))
	}
	w.equal("table", w.rows(ident()), want(0, upTo(8)...))
}

// A loop finishes an optimization although its next round is an hour away, and reports a file that
// it cannot read. The next optimization leaves that file out.
func TestLoopOptimizes(t *testing.T) {
	w := newWorld(t, 1, false)
	w.topic.KeepFiles = true
	c := w.committer()
	w.commits(c, 3)
	key, err := w.fs().Key(w.files()[0].FilePath())
	if err != nil {
		t.Fatal(err)
	}
	if err := w.mem.Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	c.cfg.Now = time.Now
	l, ctx := sweep(t, c, LoopConfig{TargetLag: 2 * time.Hour}), t.Context()
	optimize := func() (maintain.Report, error) {
		r, err := l.Maintain(ctx, maintain.Job{Kind: maintain.JobOptimize})
		for end := time.Now().Add(testwait.Max); err == nil && r.Running && time.Now().Before(end); time.Sleep(time.Millisecond) {
			r, err = l.Maintain(ctx, maintain.Job{Kind: maintain.JobProgress})
		}
		return r, err
	}
	if _, err := optimize(); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("with a missing file the optimization got %v", err)
	}
	if r, err := optimize(); err != nil || r.Running || r.Files != 2 {
		t.Fatalf("the second optimization reported %+v, %v", r, err)
	}
	if s, _ := l.Status(); s.Files != 2 {
		t.Errorf("the status has %d files, want the missing one and the merged one", s.Files)
	}
}

// Expiry on request removes what the job says, but not a snapshot that an engine has just tagged.
func TestExpireOnRequest(t *testing.T) {
	w := newWorld(t, 1, false)
	w.clock = time.Now()
	c := w.committer()
	w.commits(c, 4)
	// A snapshot is never older than the table's last change, which iceberg-go dates by the real clock.
	// So the older snapshots are only seconds older.
	w.clock = time.Now().Add(20 * time.Second)
	age := w.clock.Sub(time.UnixMilli(c.tables.Main.Meta.CurrentSnapshot().TimestampMs)) - time.Second
	w.commits(c, 4)
	first := c.tables.Main.Meta.Snapshots()[0].SnapshotID
	if _, _, err := w.tables().CommitTable(t.Context(), ident(), nil,
		[]icetable.Update{icetable.NewSetSnapshotRefUpdate("audit", first, icetable.TagRef, 0, 0, 0)}); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		job           maintain.Job
		removed, left int64
	}{
		{maintain.Job{}, 0, 8},
		{maintain.Job{OlderThan: &age}, 0, 8}, // the table keeps 20 whatever their age
		{maintain.Job{OlderThan: &age, Keep: 1, DryRun: true}, 3, 8},
		{maintain.Job{OlderThan: &age, Keep: 1}, 3, 5},
		{maintain.Job{OlderThan: new(time.Duration(0)), Keep: 2}, 2, 3},
	} {
		step.job.Kind = maintain.JobExpire
		if r := w.maintain(c, step.job); r.Snapshots != step.removed || c.Status().Snapshots != step.left {
			t.Errorf("%+v removed %d snapshots and left %d, want %d and %d", step.job, r.Snapshots, c.Status().Snapshots, step.removed, step.left)
		}
	}
	if c.tables.Main.Meta.SnapshotByID(first) == nil || c.Status().Expired != 5 {
		t.Errorf("the tagged snapshot is gone, or %d count as expired instead of 5", c.Status().Expired)
	}
	w.commits(w.committer(), 1)
	w.equal("table", w.rows(ident()), want(0, upTo(9)...))
}

// A replaced file stays while a snapshot has it, while it is young, and while a query may read it,
// however often an operator cleans.
func TestCleanWaitsForSnapshotsCommitsAndQueries(t *testing.T) {
	w := newWorld(t, 1, false)
	w.clock = time.Now()
	c := merging(w.committer(), 4)
	w.commits(c, 4)
	w.merge(c)
	clean := func(when string, job maintain.Job, files, waiting int64) {
		t.Helper()
		job.Kind = maintain.JobClean
		if r := w.maintain(c, job); r.Files != files || r.Waiting != waiting {
			t.Errorf("%s: %d files deleted and %d waiting, want %d and %d", when, r.Files, r.Waiting, files, waiting)
		}
	}
	w.clock = w.clock.Add(2 * time.Hour)
	hour := new(time.Hour)
	clean("old snapshots have the files", maintain.Job{OlderThan: hour, Now: true}, 0, 0)
	w.maintain(c, maintain.Job{Kind: maintain.JobExpire, Keep: 1, OlderThan: hour})
	clean("the files are not a day old", maintain.Job{Now: true}, 0, 0)
	clean("a dry run", maintain.Job{OlderThan: hour, Now: true, DryRun: true}, 4, 0)
	clean("the first search", maintain.Job{OlderThan: hour}, 0, 4)
	w.clock = w.clock.Add(maintain.UnusedFor - time.Minute)
	clean("a search that is too early", maintain.Job{OlderThan: hour}, 0, 4)
	w.clock = w.clock.Add(time.Minute)
	clean("half an hour after the first search", maintain.Job{OlderThan: hour}, 4, 0)
	clean("afterwards", maintain.Job{OlderThan: hour, Now: true}, 0, 0)
	if n := c.Status().Deleted; n != 4 {
		t.Errorf("the status counts %d deleted files, want 4", n)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(4)...))
}

// A job that is not safe is refused, and so is any job on a table that an engine has rolled back.
func TestUnsafeJobsAreRefused(t *testing.T) {
	w := newWorld(t, 1, false)
	w.clock = time.Now()
	c := w.committer()
	w.commits(c, 3)
	for _, job := range []maintain.Job{{}, {Kind: maintain.JobClean, OlderThan: new(time.Minute)}, {Kind: maintain.JobExpire, Keep: -1},
		{Kind: maintain.JobExpire, OlderThan: new(-time.Hour)}} {
		if _, err := c.Maintain(t.Context(), job); !errors.Is(err, maintain.ErrInvalidJob) {
			t.Errorf("%+v got %v, want %v", job, err, maintain.ErrInvalidJob)
		}
	}
	before := slices.Clone(c.tables.Main.Meta.Snapshots())
	if _, _, err := w.tables().CommitTable(t.Context(), ident(), nil,
		[]icetable.Update{icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, before[0].SnapshotID, icetable.BranchRef, 0, 0, 0)}); err != nil {
		t.Fatal(err)
	}
	w.clock = time.Now().Add(time.Hour)
	_, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobExpire, OlderThan: new(time.Duration(0)), Keep: 1})
	if stopped := (*snapshot.StoppedError)(nil); !errors.As(err, &stopped) || len(c.tables.Main.Meta.Snapshots()) != len(before) {
		t.Errorf("after a rollback expiry got %v and left %d of %d snapshots", err, len(c.tables.Main.Meta.Snapshots()), len(before))
	}
}

// Jobs and reports travel between brokers of different builds, so their JSON does not change.
func TestJobsKeepTheirJSON(t *testing.T) {
	for want, message := range map[string]any{
		`{"kind":"expire","dry_run":true,"older_than_ns":1000,"keep":2,"now":true}`: maintain.Job{Kind: maintain.JobExpire,
			DryRun: true, OlderThan: new(time.Microsecond), Keep: 2, Now: true},
		`{"files":1,"bytes":2,"snapshots":3,"waiting":4,"running":true}`: maintain.Report{Files: 1, Bytes: 2, Snapshots: 3, Waiting: 4, Running: true},
	} {
		if got, err := json.Marshal(message); err != nil || string(got) != want {
			t.Errorf("got %s, want %s: %v", got, want, err)
		}
	}
}

// A merge stands still for an hour, and an operator's cleaning deletes its file as an orphan. The
// merge must not be committed.
func TestOldMergeIsNotCommitted(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	w.commits(c, 4)
	m, err := c.PlanMerge(t.Context())
	if err != nil || m == nil {
		t.Fatalf("no merge was planned: %v", err)
	}
	if err := m.Write(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.clock = w.clock.Add(maintain.OrphanAgeMin + time.Minute)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobClean, OlderThan: new(maintain.OrphanAgeMin), Now: true}); r.Files != 1 {
		t.Fatalf("%d files were deleted, want the merged one", r.Files)
	}
	if err := c.CommitMerge(t.Context(), m); err == nil {
		t.Error("committed a merge whose file was deleted")
	}
	w.equal("table", w.rows(ident()), want(0, upTo(4)...))
}

// On a slow store a merge of many table partitions commits those that it has written in time.
func TestSlowMergeCommitsWhatItHas(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic.PartitionSpec = "(carrier)"
	c := merging(w.committer(), 2)
	for range 2 {
		w.parts[0].AppendValues(`{"carrier": "a"}`, `{"carrier": "b"}`, `{"carrier": "c"}`)
		w.drain(c)
	}
	m, err := c.PlanMerge(t.Context())
	if err != nil || m == nil {
		t.Fatalf("no merge was planned: %v", err)
	}
	m.MergeFiles = func(ctx context.Context, cfg translate.Config, request translate.MergeRequest) (translate.Merged, error) {
		w.clock = w.clock.Add(maintain.MergeAgeMax / 2)
		return translate.MergeFiles(ctx, cfg, request)
	}
	if err := errors.Join(m.Write(t.Context()), c.CommitMerge(t.Context(), m)); err != nil || len(w.files()) != 5 {
		t.Errorf("the table has %d files, want 5, since one table partition was merged: %v", len(w.files()), err)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(6)...))
}

// The files that a merge has replaced must not outlive a dropped table.
func TestPurgeDeletesOrphans(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	w.commitEach(w.committer(), "a")
	folder, _ := w.fs().Key(w.load(ident()).Location() + "/data/")
	tables := w.tables().(*server.Server)
	err := errors.Join(w.mem.Put(t.Context(), folder+strings.Repeat("0", 32)+".parquet", []byte("x")), tables.DropTable(t.Context(), ident(), true))
	if n, errPurge := tables.Purge(t.Context(), 0); n != 1 || err != nil {
		t.Fatal(n, err, errPurge)
	}
	if page, err := w.mem.List(t.Context(), folder, "", 0); len(page.Objects) > 0 || err != nil {
		t.Errorf("files are left: %v, %v", page.Objects, err)
	}
}
