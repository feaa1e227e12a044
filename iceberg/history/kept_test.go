package history

import (
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
)

func TestNamesOfKeptBranches(t *testing.T) {
	for name, want := range map[string]keptBranch{
		"tidewater-before-rollback-2-17-1700000000000-9": {beforeRollback, 2, 17, 1_700_000_000_000, 9},
		"tidewater-before-abort-2-17-5":                  {beforeAbort, 2, 17, 5, 0},
		"tidewater-before-abort-2-17":                    {},
		"tidewater-before-abort-2":                       {},
		"tidewater-before-abort-2-17-x":                  {},
		"tidewater-before-abort-2-17-5-5-5":              {},
		"tidewater-before-abort-02-17-5":                 {},
		"tidewater-before-lunch-2-17-5":                  {},
		"abort-2-17-5":                                   {},
	} {
		if got, ok := parseKept(name); ok != (want != keptBranch{}) || ok && got != want {
			t.Errorf("%s is %+v (%t), want %+v", name, got, ok, want)
		}
	}
}

// The branches that stay cover the whole window, and the newest changes.
func TestThinningDropsTheBranchesOfABurst(t *testing.T) {
	var all, want []keptSnapshot
	for hour := range int64(keptMax - keptNewest) {
		for ms := range int64(20) {
			all = append(all, keptSnapshot{keptBranch: keptBranch{atMs: hour*3_600_000 + ms}})
		}
		want = append(want, all[len(all)-20])
	}
	want = append(want, all[len(all)-keptNewest:]...)
	if got, _ := thin(all); !slices.Equal(got, want) {
		t.Errorf("these stay: %v", got)
	}
}

// A user makes more branches with our names than a commit can remove.
func TestForgedBranchesDoNotGrowACommit(t *testing.T) {
	s := icetable.Snapshot{SnapshotID: 2, SequenceNumber: 2, Summary: &icetable.Summary{Properties: ice.Properties{}}}
	var branches []icetable.Update
	for i := range int64(1000) {
		for _, change := range []string{beforeCommit, beforeAccept} {
			branches = append(branches, keepIn(keptBranch{change, 1, 2, i + 1, 0}.String(), &s))
		}
	}
	forged := newTable(t, branches...)
	forged.Amend = markRecovered
	if n, m := len(forged.Advance(&s)), len(keepHead(forged, beforeAccept)); min(n, m) < droppedMax || max(n, m) > droppedMax+2 {
		t.Errorf("the commits have %d and %d updates", n, m)
	}
}

// newTable returns a table with the snapshots 1 and 2 on main, after further updates.
func newTable(t *testing.T, more ...icetable.Update) *snapshot.Table {
	now := time.Now()
	meta, err := icetable.NewMetadata(columns.DeadLetterSchema(), ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", nil)
	for id := int64(1); err == nil && id <= 2; id++ {
		s := &icetable.Snapshot{SnapshotID: id, SequenceNumber: id, TimestampMs: now.UnixMilli(), ManifestList: "s3://lake/t/list.avro"}
		if id > 1 {
			s.ParentSnapshotID = new(id - 1)
		}
		updates := []icetable.Update{icetable.NewAddSnapshotUpdate(s), keepIn(icetable.MainBranch, s)}
		meta, err = icetable.UpdateTableMetadata(meta, updates, "")
	}
	if err == nil {
		meta, err = icetable.UpdateTableMetadata(meta, more, "")
	}
	if err != nil {
		t.Fatal(err)
	}
	return &snapshot.Table{Meta: meta, Config: &snapshot.Config{Owner: snapshot.Owner{Incarnation: 1}, Now: time.Now,
		RestoreWindow: func() time.Duration { return time.Hour }}}
}
