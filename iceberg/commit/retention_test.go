package commit

import (
	"cmp"
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
)

// update has a user change the table.
func (w *world) update(updates ...icetable.Update) {
	w.t.Helper()
	if _, _, err := w.tables().CommitTable(w.t.Context(), ident(), nil, updates); err != nil {
		w.t.Fatal(err)
	}
}

// Rounds, merges and truncations keep the retention of main, which the committer has not loaded.
func TestCommitsKeepTheRetentionOfMain(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	c := merging(w.committer(), 2)
	w.commits(c, 1)
	w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, snapshot.Head(c.tables.Main.Meta), icetable.BranchRef, 0, 7_000_000, 33))
	w.commits(c, 2)
	w.merge(c)
	if err := w.truncate(snapshot.PartitionOffsets{0: 1}); err != nil {
		t.Fatal(err)
	}
	if err := c.tables.Main.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	if ref := c.tables.Main.Meta.Ref(); *cmp.Or(ref.MinSnapshotsToKeep, new(0)) != 33 || *cmp.Or(ref.MaxSnapshotAgeMs, new(int64)) != 7_000_000 {
		t.Errorf("main keeps %d snapshots, for %d ms", *cmp.Or(ref.MinSnapshotsToKeep, new(0)), *cmp.Or(ref.MaxSnapshotAgeMs, new(int64)))
	}
}

// Statistics files stay as long as their snapshot, wherever they are. With gc.enabled=false all
// files stay.
func TestMaintenanceKeepsWhatTheTableNames(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	c := w.committer()
	w.commits(c, 2)
	first, folder := c.tables.Main.Meta.Snapshots()[0].SnapshotID, c.tables.Main.Meta.Location()
	files := []string{"/metadata/old.stats", "/metadata/partitions.avro", "/data/new.stats", "/data/orphan.parquet"}
	for _, f := range files {
		if err := w.fs().Write(t.Context(), folder+f, []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	w.update(icetable.NewSetStatisticsUpdate(icetable.StatisticsFile{SnapshotID: first,
		StatisticsPath: folder + files[0], BlobMetadata: []icetable.BlobMetadata{}}),
		icetable.NewSetPartitionStatisticsUpdate(icetable.PartitionStatisticsFile{SnapshotID: snapshot.Head(c.tables.Main.Meta),
			StatisticsPath: folder + files[1]}),
		icetable.NewSetStatisticsUpdate(icetable.StatisticsFile{SnapshotID: snapshot.Head(c.tables.Main.Meta),
			StatisticsPath: folder + files[2], BlobMetadata: []icetable.BlobMetadata{}}),
		icetable.NewSetSnapshotRefUpdate("brief", first, icetable.TagRef, 1000, 0, 0),
		icetable.NewSetPropertiesUpdate(ice.Properties{"gc.enabled": "false"}))
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	runJobs := func(want maintain.Report, left ...string) {
		t.Helper()
		expired := w.maintain(c, maintain.Job{Kind: maintain.JobExpire, Keep: 1})
		w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true})
		there := slices.DeleteFunc(slices.Clone(files), func(f string) bool { _, err := w.fs().Read(t.Context(), folder+f); return err != nil })
		if expired != want || !slices.Equal(there, left) {
			t.Errorf("expiry reported %+v, and %v are left; want %+v and %v", expired, there, want, left)
		}
	}
	runJobs(maintain.Report{Disabled: true}, files...)
	w.update(icetable.NewRemovePropertiesUpdate([]string{"gc.enabled"}))
	runJobs(maintain.Report{Snapshots: 1, Refs: 1}, files[1:3]...)
}

// After a rollback to a snapshot that follows an engine's delete, re-translate continues where that
// snapshot was, and not after its last row.
func TestRetranslateLeavesDeletedRowsOut(t *testing.T) {
	w := newWorld(t, 1, false)
	w.clock = time.Now()
	c := w.committer()
	w.commits(c, 4)
	w.delete(ice.GreaterThanEqual(ice.Reference(columns.ColumnOffset), int64(2)))
	if err := c.tables.Main.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	good := snapshot.Head(c.tables.Main.Meta)
	w.commits(c, 2)
	w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, good, icetable.BranchRef, 0, 0, 0))
	if err := c.Resolve(t.Context(), snapshot.Retranslate); err != nil {
		t.Fatal(err)
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0, 1, 4, 5))
}

// By default main keeps the snapshots of a day, and the newest 20 after that.
func TestSnapshotsAreKeptForADay(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	const all = 30
	for range all {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
	for age, kept := range map[time.Duration]int{23 * time.Hour: all, 25 * time.Hour: 20} {
		// The library gives tables the true time.
		if got := all - int(w.expiring(c, time.Now().Add(age)).Snapshots); got != kept {
			t.Errorf("after %v, %d snapshots are kept, want %d", age, got, kept)
		}
	}
}

// expiring returns what would expire at a time, in the tables as c has loaded them.
func (w *world) expiring(c *Committer, at time.Time) maintain.Report {
	defer func(now func() time.Time) { c.cfg.Now = now }(c.cfg.Now)
	c.cfg.Now = func() time.Time { return at }
	report, err := c.maintainer.Run(w.t.Context(), maintain.Job{Kind: maintain.JobExpire, DryRun: true})
	if err != nil {
		w.t.Fatal(err)
	}
	return report
}
