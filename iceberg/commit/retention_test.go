package commit

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
)

// update has a user change the table.
func (w *world) update(updates ...icetable.Update) {
	w.t.Helper()
	if _, _, err := w.tables().CommitTable(w.t.Context(), ident(), nil, updates); err != nil {
		w.t.Fatal(err)
	}
}

// linked is metadata with any snapshots and refs, also those that no catalog accepts.
type linked struct {
	icetable.Metadata
	snapshots  []icetable.Snapshot
	refs       map[string]icetable.SnapshotRef
	properties ice.Properties
	lookups    int
}

func (m *linked) Snapshots() []icetable.Snapshot                { m.lookups += len(m.snapshots); return m.snapshots }
func (m *linked) Properties() ice.Properties                    { return m.properties }
func (m *linked) Refs() iter.Seq2[string, icetable.SnapshotRef] { return maps.All(m.refs) }
func (m *linked) CurrentSnapshot() *icetable.Snapshot {
	return m.SnapshotByID(m.refs[icetable.MainBranch].SnapshotID)
}

func (m *linked) SnapshotByID(id int64) *icetable.Snapshot {
	if m.lookups++; id < 1 || id > int64(len(m.snapshots)) {
		return nil
	}
	return &m.snapshots[id-1]
}

// hourly returns a table with n snapshots of ours on main. Snapshot i is n-i+1 hours old at now.
func hourly(n int64, now time.Time) (*table, *linked) {
	m := &linked{refs: map[string]icetable.SnapshotRef{icetable.MainBranch: {SnapshotID: n, SnapshotRefType: icetable.BranchRef}}}
	for id := int64(1); id <= n; id++ {
		m.snapshots = append(m.snapshots, icetable.Snapshot{SnapshotID: id, ParentSnapshotID: new(id - 1), SequenceNumber: id,
			TimestampMs: now.Add(time.Duration(id-n-1) * time.Hour).UnixMilli(), Summary: &icetable.Summary{Properties: ice.Properties{SummarySeq: "1"}}})
	}
	return &table{meta: m, cfg: &Config{SnapshotsMin: 2, SnapshotsMax: 100, SnapshotAge: time.Minute}}, m
}

// Expiry follows the rules of the Iceberg specification for tags, branches and staged snapshots.
func TestExpiryFollowsIcebergsRules(t *testing.T) {
	now, hour := time.Unix(1_700_000_000, 0), time.Hour.Milliseconds()
	for name, test := range map[string]struct {
		refs       string
		properties ice.Properties
		job        Job
		staged     bool // snapshot 10 is an engine's, and main is at 9
		kept       []int64
		removed    []string
	}{
		"a tag keeps one snapshot": {refs: `{"a": {"type": "tag", "snapshot-id": 4}}`, kept: []int64{4, 9, 10}},
		"a tag expires": {refs: fmt.Sprintf(`{"a": {"type": "tag", "snapshot-id": 4, "max-ref-age-ms": %d}, "b": `+
			`{"type": "tag", "snapshot-id": 5, "max-ref-age-ms": %[1]d}}`, 6*hour),
			kept: []int64{5, 9, 10}, removed: []string{"a"}},
		"refs expire by the table's property, but main does not": {refs: `{"a": {"type": "branch", "snapshot-id": 4}}`,
			properties: ice.Properties{icetable.MaxRefAgeMsKey: "1"}, kept: []int64{9, 10}, removed: []string{"a"}},
		"a branch keeps five days": {refs: `{"a": {"type": "branch", "snapshot-id": 3}}`, kept: []int64{1, 2, 3, 9, 10}},
		"a branch has limits of its own": {refs: fmt.Sprintf(`{"a": {"type": "branch", "snapshot-id": 3, "min-snapshots-to-keep": 2, "max-snapshot-age-ms": 1},
			"b": {"type": "branch", "snapshot-id": 7, "max-snapshot-age-ms": %d}}`, 6*hour), kept: []int64{2, 3, 5, 6, 7, 9, 10}},
		"a branch has the table's limits": {refs: `{"a": {"type": "branch", "snapshot-id": 5}}`,
			properties: ice.Properties{icetable.MinSnapshotsToKeepKey: "3", icetable.MaxSnapshotAgeMsKey: "1"}, kept: []int64{3, 4, 5, 8, 9, 10}},
		"main's own limits override a job": {refs: `{"main": {"type": "branch", "snapshot-id": 10, "min-snapshots-to-keep": 4}}`,
			job: Job{Keep: 1, OlderThan: new(time.Duration(0))}, kept: []int64{7, 8, 9, 10}},
		"main has an age of its own": {refs: fmt.Sprintf(`{"main": {"type": "branch", "snapshot-id": 10, "max-snapshot-age-ms": %d}}`,
			3*hour), kept: []int64{8, 9, 10}},
		"a staged snapshot stays":   {staged: true, kept: []int64{8, 9, 10}},
		"a staged snapshot expires": {staged: true, properties: ice.Properties{icetable.MaxSnapshotAgeMsKey: "1000"}, kept: []int64{8, 9}},
		"gc.enabled=false keeps it all": {refs: `{"a": {"type": "tag", "snapshot-id": 4, "max-ref-age-ms": 1}}`,
			properties: ice.Properties{"gc.enabled": "False"}, kept: []int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}},
	} {
		table, m := hourly(10, now)
		if test.staged {
			m.snapshots[9].Summary, test.refs = nil, `{"main": {"type": "branch", "snapshot-id": 9}}`
		}
		if err := json.Unmarshal([]byte(test.refs), &m.refs); err != nil {
			t.Fatal(err)
		}
		m.properties = test.properties
		x := table.due(now, test.job)
		kept := slices.DeleteFunc([]int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, func(id int64) bool { return slices.Contains(x.snapshots, id) })
		if !slices.Equal(kept, test.kept) || !slices.Equal(x.refs, test.removed) {
			t.Errorf("%s: kept %v and removed the refs %v, want %v and %v", name, kept, x.refs, test.kept, test.removed)
		}
	}
}

// The work grows with the sum of snapshots and refs, not with their product, also in a cycle.
func TestExpiryIsLinear(t *testing.T) {
	const n = 3000
	now := time.Unix(1_700_000_000, 0)
	table, m := hourly(n, now)
	m.snapshots[0].ParentSnapshotID = new(int64(n))
	for id := int64(1); id <= n; id++ {
		m.refs[fmt.Sprint("t", id)] = icetable.SnapshotRef{SnapshotID: id, SnapshotRefType: icetable.TagRef}
		m.refs[fmt.Sprint("b", id)] = icetable.SnapshotRef{SnapshotID: id, SnapshotRefType: icetable.BranchRef, MinSnapshotsToKeep: new(2 * n)}
	}
	if x := table.due(now, Job{}); len(x.snapshots) > 0 || m.lookups > 10*n {
		t.Errorf("%d snapshots are due, after %d lookups", len(x.snapshots), m.lookups)
	}
}

// Rounds, merges and truncations keep the retention of main, which the committer has not loaded.
func TestCommitsKeepTheRetentionOfMain(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	c := merging(w.committer(), 2)
	w.commits(c, 1)
	w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, head(c.main.meta), icetable.BranchRef, 0, 7_000_000, 33))
	w.commits(c, 2)
	w.merge(c)
	if err := w.truncate(divergence{0: 1}); err != nil {
		t.Fatal(err)
	}
	if err := c.main.load(t.Context()); err != nil {
		t.Fatal(err)
	}
	if ref := c.main.meta.Ref(); orZero(ref.MinSnapshotsToKeep) != 33 || orZero(ref.MaxSnapshotAgeMs) != 7_000_000 {
		t.Errorf("main keeps %d snapshots, for %d ms", orZero(ref.MinSnapshotsToKeep), orZero(ref.MaxSnapshotAgeMs))
	}
}

// Statistics files stay as long as their snapshot, wherever they are. With gc.enabled=false all
// files stay.
func TestMaintenanceKeepsWhatTheTableNames(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	c := w.committer()
	w.commits(c, 2)
	first, folder := c.main.meta.Snapshots()[0].SnapshotID, c.main.meta.Location()
	files := []string{"/metadata/old.stats", "/metadata/partitions.avro", "/data/new.stats", "/data/orphan.parquet"}
	for _, f := range files {
		if err := w.fs().Write(t.Context(), folder+f, []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	w.update(icetable.NewSetStatisticsUpdate(icetable.StatisticsFile{SnapshotID: first,
		StatisticsPath: folder + files[0], BlobMetadata: []icetable.BlobMetadata{}}),
		icetable.NewSetPartitionStatisticsUpdate(icetable.PartitionStatisticsFile{SnapshotID: head(c.main.meta), StatisticsPath: folder + files[1]}),
		icetable.NewSetStatisticsUpdate(icetable.StatisticsFile{SnapshotID: head(c.main.meta),
			StatisticsPath: folder + files[2], BlobMetadata: []icetable.BlobMetadata{}}),
		icetable.NewSetSnapshotRefUpdate("brief", first, icetable.TagRef, 1000, 0, 0),
		icetable.NewSetPropertiesUpdate(ice.Properties{"gc.enabled": "false"}))
	w.clock = w.clock.Add(2 * OrphanAge)
	maintain := func(want Report, left ...string) {
		t.Helper()
		expired := w.maintain(c, Job{Kind: JobExpire, Keep: 1})
		w.maintain(c, Job{Kind: JobClean, Now: true})
		there := slices.DeleteFunc(slices.Clone(files), func(f string) bool { _, err := w.fs().Read(t.Context(), folder+f); return err != nil })
		if expired != want || !slices.Equal(there, left) {
			t.Errorf("expiry reported %+v, and %v are left; want %+v and %v", expired, there, want, left)
		}
	}
	maintain(Report{Disabled: true}, files...)
	w.update(icetable.NewRemovePropertiesUpdate([]string{"gc.enabled"}))
	maintain(Report{Snapshots: 1, Refs: 1}, files[1:3]...)
}

// After a rollback to a snapshot that follows an engine's delete, re-translate continues where that
// snapshot was, and not after its last row.
func TestRetranslateLeavesDeletedRowsOut(t *testing.T) {
	w := newWorld(t, 1, false)
	w.clock = time.Now()
	c := w.committer()
	w.commits(c, 4)
	w.delete(ice.GreaterThanEqual(ice.Reference(columns.ColumnOffset), int64(2)))
	if err := c.main.load(t.Context()); err != nil {
		t.Fatal(err)
	}
	good := head(c.main.meta)
	w.commits(c, 2)
	w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, good, icetable.BranchRef, 0, 0, 0))
	if err := c.Resolve(t.Context(), Retranslate); err != nil {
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
		if got := all - len(c.main.due(time.Now().Add(age), Job{}).snapshots); got != kept {
			t.Errorf("after %v, %d snapshots are kept, want %d", age, got, kept)
		}
	}
}
