package commit

import (
	"errors"
	"fmt"
	"runtime"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/maintain"
	"tidewater/iceberg/translate"
	"tidewater/internal/tablefile"
)

// claimSmallFiles lists n files that are named like ours and do not exist, two in each partition.
func claimSmallFiles(t *testing.T, n int) *Committer {
	w := newWorld(t, 1, false)
	w.topic.PartitionSpec = "bucket(1000, kafka_offset)"
	w.commitEach(w.committer(), "a")
	spec, files := w.files()[0].Spec, make([]ice.DataFile, n)
	for i := range files {
		path, values := fmt.Sprintf("%s/data/%032x.parquet", w.load(ident()).Location(), i), map[int]any{spec.Field(0).FieldID: int32(i / 2)}
		b, err := ice.NewDataFileBuilder(spec, ice.EntryContentData, path, ice.ParquetFile, values, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		files[i] = b.Build()
	}
	w.list(files...)
	c := merging(w.committer(), 2)
	w.drain(c)
	return c
}

func TestGroupsOfAMergeShareTheSchemas(t *testing.T) {
	m, err := claimSmallFiles(t, 6).PlanMerge(t.Context())
	if err != nil || m == nil {
		t.Fatalf("no merge was planned: %v", err)
	}
	groups, copies := 0, map[*ice.Schema]bool{}
	m.Delegate(func(r translate.MergeRequest) maintain.RemoteMerge {
		groups, copies[r.Schemas[0]] = groups+1, true
		return nil
	})
	if groups != 3 || len(copies) != 1 {
		t.Errorf("%d groups have %d copies", groups, len(copies))
	}
}

func TestLargePlansHaveALimitInSum(t *testing.T) {
	c := claimSmallFiles(t, 400)
	l := newLoop(t, c, LoopConfig{})
	l.cfg.Loaded.planned.Store(plannedBytesMax)
	if l.planMerge(t.Context()); l.merging || l.mergeAfter.IsZero() || c.tables.Main.Pinned != nil || l.cfg.Loaded.planned.Load() != plannedBytesMax {
		t.Errorf("merging: %t, with %d bytes and %d pinned files", l.merging, l.planned, len(c.tables.Main.Pinned))
	}
}

// If a file has deletes, its rows do not show that its manifest claims too many.
func TestRetypingAllocatesNothingForClaimedRows(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.parts[0].AppendValues(`{"a": 1}`, `{"a": 2}`)
	w.drain(w.committer())
	manifests, err := w.load(ident()).CurrentSnapshot().Manifests(w.fs().IO(t.Context()))
	if err != nil {
		t.Fatal(err)
	}
	w.delete(ice.EqualTo(ice.Reference("kafka_offset"), int64(0)))
	key, _ := w.fs().Key(manifests[0].FilePath())
	body, _ := w.mem.Get(t.Context(), key, 0, -1) // Edit refuses an empty file
	body, err = tablefile.Edit(body, tablefile.Edits{Number: func(field string, value int64) (int64, error) {
		if field == "data_file.record_count" {
			return 1 << 40, nil
		}
		return value, nil
	}})
	if err := errors.Join(err, w.mem.Put(t.Context(), key, body)); err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w.commitEach(w.committer(), `{"a": 0.5}`)
	runtime.ReadMemStats(&after)
	if w.wantColumns("a double"); after.Mallocs-before.Mallocs > 1<<24 { // a bitmap would have so many parts
		t.Errorf("the retyping has made %d allocations", after.Mallocs-before.Mallocs)
	}
}
