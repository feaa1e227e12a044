package server

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

// values returns a metric's values as a scrape has them, by their labels.
func (n *node) values(name string) map[string]float64 {
	n.t.Helper()
	families, err := n.registry.Gather()
	if err != nil {
		n.t.Fatalf("scrape: %v", err)
	}
	out := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "tidewater_"+name {
				var labels []string
				for _, l := range m.GetLabel() {
					labels = append(labels, l.GetValue())
				}
				out[strings.Join(labels, " ")] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return out
}

// Shows that the coordinator of a group tells how far it is behind, also in partitions
// that only another broker has, and that a group's name cannot spoil a scrape.
func TestGroupLagIsTold(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	n := ns.all[0]
	// A replica each, so that no coordinator has all partitions.
	topic, err := n.admin.CreateTopic(t.Context(), 3, 1, nil, "jobs")
	if err != nil {
		t.Fatal(err)
	}
	const odd = "\xff\xfe"
	for p := range int32(3) {
		n.fill("jobs", p, 0, 10*int(p+1))
	}
	until(t, "the groups commit", func() error {
		if err := n.commitOffset("g", "jobs", 10, 5, 7); err != nil {
			return err
		}
		// Clients cannot create such a group any more, but a log can have one.
		for _, n := range ns.all {
			if _, err = n.coordinators.Groups.Adopt(t.Context(), odd, []group.Commit{{Topic: "jobs", Offset: 10}}); err == nil {
				break
			}
		}
		return err
	})
	// Of partition 1 the share group has done four records, not the oldest ones.
	until(t, "the share group begins", func() error { return beginShares(t.Context(), n.client, 3) })
	key := share.Key{Group: "workers", PartitionID: record.PartitionID{Topic: record.TopicID(topic.ID), Partition: 1}}
	state, err := n.coordinators.SharePersister().Take(t.Context(), key, 9)
	if err == nil {
		state.Snapshot++
		state.Batches = []share.Batch{{First: 0, Last: 1, Delivery: share.Available, Count: 1}, {First: 2, Last: 5, Delivery: share.Done, Count: 1}}
		err = n.coordinators.SharePersister().Save(t.Context(), key, state)
	}
	if err != nil {
		t.Fatal(err)
	}
	told := func(name string) map[string]float64 {
		all := map[string]float64{}
		for _, n := range ns.all {
			n.coordinators.UpdateLags(t.Context())
			maps.Copy(all, n.values(name))
		}
		return all
	}
	until(t, "the lag is told", func() error {
		sum, most := told("group_lag_records"), told("group_lag_records_max")
		if sum["g jobs"] != 0+15+23 || most["g jobs"] != 23 || sum["workers jobs"] != 10+16+30 || len(sum) != 3 || sum["\uFFFD jobs"] != 0+20+30 {
			return fmt.Errorf("sums %v, largest %v", sum, most)
		}
		return nil
	})
	ahead := func() (sum float64) {
		for _, n := range ns.all {
			n.coordinators.UpdateLags(t.Context())
			sum += n.values("group_offsets_ahead")[""]
		}
		return sum
	}
	if n := ahead(); n != 0 {
		t.Errorf("%v offsets are ahead of their logs, want none", n)
	}
	until(t, "a group commits an offset above the end", func() error { return n.commitOffset("g", "jobs", 50) })
	until(t, "the offset is counted", func() error { // it is not if the leader answers too late
		if n := ahead(); n != 1 {
			return fmt.Errorf("%v offsets are ahead of their logs, want 1", n)
		}
		return nil
	})
}
