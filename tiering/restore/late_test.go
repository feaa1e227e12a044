package restore_test

import (
	"reflect"
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A broker had not reached the bucket for a minute when all were lost. The restore names it with
// the partition that it led, and so does the next one if that restore died. A partition that
// another broker has led since then is not named, and neither is a broker that wrote seconds ago.
func TestBrokersThatDidNotReachTheBucketAreReported(t *testing.T) {
	c, newest := withLateBrokers(t)
	for _, writer := range []string{"dies", "again"} {
		got := run(t, c, writer).Late
		if len(got) != 2 || got[0].Node != 2 || got[0].Wrote != newest-60_000 || len(got[0].Partitions) != 1 || got[0].Partitions[0].Partition != 0 ||
			!reflect.DeepEqual(got[1], manifest.LateBroker{Node: 3, Wrote: newest - 60_000}) {
			t.Errorf("%s: reported %+v", writer, got)
		}
	}
}

// A broker that was decommissioned is not reported, unless the bucket shows it as a leader.
func TestUnregisteredBrokerIsNotLate(t *testing.T) {
	for registered, want := range map[int32]int{1: 1, 3: 2} {
		c, _ := withLateBrokers(t)
		cfg := config(c, "restore")
		cfg.Brokers = func([]byte) ([]int32, error) { return []int32{registered}, nil }
		plan, err := restore.Run(t.Context(), cfg)
		if must(t, err); len(plan.Late) != want || plan.Late[0].Node != 2 {
			t.Errorf("with broker %d: reported %+v", registered, plan.Late)
		}
	}
}

// withLateBrokers also returns the time of the newest tail object.
func withLateBrokers(t *testing.T) (*archivetest.Cluster, int64) {
	c := archivetest.NewCluster(t, 2)
	for range 4 {
		c.Fill(0, 3)
		c.Fill(1, 3)
		c.Step()
	}
	newest := c.Clock.UnixMilli()
	write := func(node int32, created int64, epoch record.LeaderEpoch, partition int32) {
		s := manifest.Series{Node: node, Boot: 1}
		_, err := manifest.ClaimSeries(t.Context(), c.Mem, c.Layout, node, 1, "a broker")
		must(t, err)
		extent := manifest.Extent{Topic: c.Topic, Partition: record.PartitionID{Topic: c.ID, Partition: partition},
			Epoch: epoch, HighWatermark: 1 << 20, MaxTimestamp: -1}
		tail := manifest.Tail{Header: c.Layout.Header(), Series: s, Number: 1, Created: created, Extents: []manifest.Extent{extent}}
		must(t, manifest.PutNew(t.Context(), c.Mem, c.Layout.Tail(s, 1), tail.AppendTo(nil)))
	}
	write(2, newest-60_000, 50, 0) // it led partition 0 last
	write(3, newest-60_000, 0, 1)  // another broker leads partition 1 now
	write(4, newest-5_000, 60, 1)
	return c, newest
}
