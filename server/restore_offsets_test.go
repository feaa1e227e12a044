package server

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/internal/record"
)

// A consumer from before a restore commits an offset of records that are lost, after new records
// have taken their offsets. The group must go on where the restored log ended, or it skips new
// records. Its later commits, with leader epochs of the new cluster, count as they are.
func TestCommitFromBeforeARestoreIsLowered(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 1, coldOnly())
	old.fill("t", 0, 0, 10)
	epochBefore := old.epochOf("t", 0)
	old.untilInBucket()
	old.close()

	cfg, _ := w.restore()
	n := openNode(t, cfg)
	n.fill("t", 0, 10, 30)
	commit := func(offset int64, epoch int32) kadm.Offset {
		t.Helper()
		offsets := kadm.Offsets{}
		offsets.Add(kadm.Offset{Topic: "t", Partition: 0, At: offset, LeaderEpoch: epoch})
		until(t, "the group commits", func() error {
			r, err := n.admin.CommitOffsets(t.Context(), "g", offsets)
			if err != nil {
				return err
			}
			return r.Error()
		})
		got, err := n.admin.FetchOffsets(t.Context(), "g")
		if err != nil {
			t.Fatal(err)
		}
		at, _ := got.Lookup("t", 0)
		return at.Offset
	}
	epochNow := n.epochOf("t", 0)
	if epochNow <= epochBefore {
		t.Errorf("the leader epoch was %d and is %d after the restore", epochBefore, epochNow)
	}
	for _, c := range []struct {
		what         string
		offset, want int64
		epoch        int32
	}{
		{"lost records", 15, 10, epochBefore},
		{"lost records of an epoch that the bucket never had", 15, 10, epochBefore + 3},
		{"records that the restore brought back", 7, 7, epochBefore},
		{"new records", 25, 25, epochNow},
		{"an offset without an epoch", 21, 21, -1},
	} {
		if got := commit(c.offset, c.epoch); got.At != c.want {
			t.Errorf("commit of %d for %s: the group is at %d, want %d", c.offset, c.what, got.At, c.want)
		} else if got.LeaderEpoch != -1 && got.LeaderEpoch < epochNow {
			t.Errorf("commit of %d for %s: OffsetFetch returns epoch %d from before the restore", c.offset, c.what, got.LeaderEpoch)
		}
	}
}

// epochOf returns the leader epoch of a partition that this node leads.
func (n *node) epochOf(topic string, partition int32) int32 {
	n.t.Helper()
	var epoch int32
	until(n.t, "the partition has a leader", func() error {
		p, err := n.Partition(record.PartitionID{Topic: n.controller.View().TopicByName(topic).ID, Partition: partition})
		if err != nil {
			return err
		}
		o, err := p.Offsets()
		epoch = int32(o.Epoch)
		return err
	})
	return epoch
}
