package maintain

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

	"tidewater/iceberg/snapshot"
)

// linked is metadata with any snapshots and refs, also those that no catalog accepts.
type linked struct {
	icetable.Metadata
	snapshots  []icetable.Snapshot
	refs       map[string]icetable.SnapshotRef
	properties ice.Properties
	lookups    int
}

func (m *linked) Snapshots() []icetable.Snapshot { m.lookups += len(m.snapshots); return m.snapshots }

func (m *linked) LastSequenceNumber() int64  { return int64(len(m.snapshots)) }
func (m *linked) Properties() ice.Properties { return m.properties }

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

// hourly returns the maintainer of a table with n snapshots of ours on main.
// Snapshot i is n-i+1 hours old at now.
func hourly(n int64, now time.Time) (*Maintainer, *linked) {
	m := &linked{refs: map[string]icetable.SnapshotRef{icetable.MainBranch: {SnapshotID: n, SnapshotRefType: icetable.BranchRef}}}
	for id := int64(1); id <= n; id++ {
		m.snapshots = append(m.snapshots, icetable.Snapshot{SnapshotID: id, ParentSnapshotID: new(id - 1), SequenceNumber: id,
			TimestampMs: now.Add(time.Duration(id-n-1) * time.Hour).UnixMilli(),
			Summary:     &icetable.Summary{Properties: ice.Properties{snapshot.SummarySeq: "1"}}})
	}
	tables := snapshot.NewTables(&snapshot.Config{})
	tables.Main.Meta = m
	return New(&Config{SnapshotsMin: 2, SnapshotsMax: 100, SnapshotAge: time.Minute}, tables), m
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
		mt, m := hourly(10, now)
		if test.staged {
			m.snapshots[9].Summary, test.refs = nil, `{"main": {"type": "branch", "snapshot-id": 9}}`
		}
		if err := json.Unmarshal([]byte(test.refs), &m.refs); err != nil {
			t.Fatal(err)
		}
		m.properties = test.properties
		x := mt.due(mt.tables.Main, now, test.job)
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
	mt, m := hourly(n, now)
	m.snapshots[0].ParentSnapshotID = new(int64(n))
	for id := int64(1); id <= n; id++ {
		m.refs[fmt.Sprint("t", id)] = icetable.SnapshotRef{SnapshotID: id, SnapshotRefType: icetable.TagRef}
		m.refs[fmt.Sprint("b", id)] = icetable.SnapshotRef{SnapshotID: id, SnapshotRefType: icetable.BranchRef, MinSnapshotsToKeep: new(2 * n)}
	}
	if x := mt.due(mt.tables.Main, now, Job{}); len(x.snapshots) > 0 || m.lookups > 10*n {
		t.Errorf("%d snapshots are due, after %d lookups", len(x.snapshots), m.lookups)
	}
}
