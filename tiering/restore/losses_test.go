package restore_test

import (
	"context"
	"reflect"
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A restore dies when its incarnation is complete, before anybody has its report. The next one
// reports the same losses: a gap, a topic without metadata, a part of a transaction, and when the
// lost cluster wrote last. A restore after a broker has started does not repeat them.
func TestRestoreAfterOneThatDiedReportsTheSameLosses(t *testing.T) {
	c := archivetest.NewCluster(t, 3)
	for range 8 {
		for n := range c.Logs {
			c.Fill(n, 3)
		}
		c.Step()
	}
	must(t, c.Mem.Delete(t.Context(), c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 7)))
	c.Logs = c.Logs[:2] // the metadata lacks partition 2
	cfg := config(c, "dies")
	part := manifest.LostPart{Topic: "flights", Partition: 1, ProducerID: 7, First: 3, Missing: 5}
	cfg.Markers = func(context.Context, *restore.Plan) (map[record.PartitionID][][]byte, []manifest.LostPart, error) {
		return nil, []manifest.LostPart{part}, nil
	}
	type losses struct {
		Newest   int64
		Unlisted []record.PartitionID
		Behind   []record.Offset
		Lost     []manifest.LostPart
	}
	of := func(p *restore.Plan) losses {
		l := losses{p.NewestTail, p.Unlisted, nil, p.Lost}
		for i := range p.Partitions {
			l.Behind = append(l.Behind, p.Partitions[i].Behind)
		}
		return l
	}
	plan, err := restore.Run(t.Context(), cfg)
	must(t, err)
	want := of(plan)
	if want.Newest == 0 || len(want.Unlisted) != 1 || want.Behind[0] == 0 || want.Behind[1] == 0 || len(want.Lost) != 1 {
		t.Fatalf("the first restore reports %+v", want)
	}
	for range 2 {
		plan = run(t, c, "again")
		if got := of(plan); !reflect.DeepEqual(got, want) {
			t.Errorf("the next restore reports %+v, want %+v", got, want)
		}
	}
	_, err = manifest.ClaimSeries(t.Context(), c.Mem, plan.Layout, 1, 1, "a broker")
	must(t, err)
	if got := of(run(t, c, "later")); len(got.Unlisted)+len(got.Lost) > 0 || got.Behind[0] > 0 {
		t.Errorf("a restore of a cluster that has run repeats older losses: %+v", got)
	}
}

// The metadata says that a topic was deleted, and the bucket has no mark yet. Its records in tail
// objects are no loss.
func TestRecordsOfAJustDeletedTopicAreNoLoss(t *testing.T) {
	c := archivetest.NewCluster(t, 3)
	c.Fill(2, 3)
	c.Step()
	c.Logs = c.Logs[:2]
	cfg := config(c, "restore")
	cfg.Deleted = func([]byte) ([]record.TopicID, error) { return []record.TopicID{c.ID}, nil }
	plan, err := restore.Run(t.Context(), cfg)
	if must(t, err); len(plan.Unlisted) > 0 {
		t.Errorf("the restore reports the records of %v as lost", plan.Unlisted)
	}
}
