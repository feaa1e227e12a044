package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/recovery/offline"
)

// firstOfGroup returns the offset of the first record that a group gets of a topic.
func firstOfGroup(t *testing.T, addr, group, topic string) int64 {
	t.Helper()
	k, _ := openClient(t, addr, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	defer k.Close()
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	for ctx.Err() == nil {
		if records := k.PollFetches(ctx).Records(); len(records) > 0 {
			return records[0].Offset
		}
	}
	t.Fatalf("group %s gets no record", group)
	return -1
}

// Shows that a group begins at its offset on the source, follows that until it commits on the
// replica, and keeps the newer commit at a promote.
func TestGroupsContinueOnAReplica(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, tiered())
	source.fill("t", 0, 0, 10)
	source.commitAt("moves", "t", 3)
	source.commitAt("stays", "t", 2)
	source.untilMetadataHas("__consumer_offsets")
	replica := openNode(t, w.replicaConfig())
	replica.wantCommitted("moves", "t", 3)
	if got := firstOfGroup(t, replica.KafkaAddr(), "moves", "t"); got != 3 {
		t.Errorf("the group begins at %d, want 3", got)
	}
	source.commitAt("moves", "t", 4)
	source.commitAt("stays", "t", 1000)
	replica.commitAt("moves", "t", 6)
	replica.wantCommitted("stays", "t", 10) // above the end, the consumer would be reset
	source.commitAt("stays", "t", 8)
	replica.wantCommitted("stays", "t", 8)
	replica.wantCommitted("moves", "t", 6)

	n, report := replica.promote(patient())
	if !slices.Equal(report.Groups, []string{"moves"}) || len(report.SourceGroups)+len(report.LostGroups) > 0 {
		t.Errorf("the report is %+v", report)
	}
	n.wantCommitted("moves", "t", 6)
	n.wantCommitted("stays", "t", 8)
}

// Shows that a share group begins on a replica at the start offset that an operator sets there, and
// not at the end of the log.
func TestShareGroupBeginsOnAReplicaWhereItIsSet(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("jobs", 1, tiered())
	source.fill("jobs", 0, 0, 10)
	source.untilInBucket()
	replica := openNode(t, w.replicaConfig())
	until(t, "the replica has the records", func() error { return replica.holds("jobs", 0, 10) })
	until(t, "the start offset is set", func() error { return beginShares(t.Context(), replica.client, 1) })
	l := &ledger{given: map[string]int{}, through: map[string]bool{}, unsure: map[string]bool{}}
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() { l.work(ctx, t, []string{replica.KafkaAddr()}, "worker") })
	until(t, "the records are accepted", func() error { return l.lacks(10) })
}

// Shows that the coordinators on all brokers of a replica have the source's offsets from their
// first answer on, and only those of the chosen topics.
func TestGroupsContinueOnAReplicaClusterOfChosenTopics(t *testing.T) {
	const groups = 8
	w := newWorld(t)
	source := openNode(t, w.config())
	for _, topic := range []string{"t", "other"} {
		source.topic(topic, 1, tiered())
		source.fill(topic, 0, 0, 10)
		for i := range groups {
			source.commitAt(fmt.Sprint("g", i), topic, int64(i))
		}
	}
	source.untilMetadataHas("__consumer_offsets")
	first := openNode(t, w.replicaConfig())
	for i := range groups {
		first.wantCommitted(fmt.Sprint("g", i), "t", int64(i)) // the bucket has it
	}
	cfgs := w.replicaConfigs()
	for i := range cfgs {
		cfgs[i].ReplicaTopics = []string{"t"}
	}
	n := openNodes(t, cfgs).all[0]
	until(t, "the replica has the records", func() error { return n.holds("t", 0, 10) })
	for i := range groups {
		until(t, "the coordinator answers", func() error {
			all, err := n.admin.FetchOffsets(t.Context(), fmt.Sprint("g", i))
			if err = errors.Join(err, all.Error()); err == nil && (len(all) != 1 || len(all["t"]) != 1 || all["t"][0].At != int64(i)) {
				t.Errorf("group %d has %+v", i, all)
			}
			return err
		})
	}
}

// While a replica is down, its source goes back to a past time and replaces a topic. The replica's
// groups continue where the logs differ, also after a promote.
func TestGroupsOnAReplicaSkipNothingAfterTheSourceWentBack(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	for _, topic := range []string{"t", "replaced"} {
		source.topic(topic, 1, tiered())
		source.fill(topic, 0, 0, 5)
	}
	_, past := source.point()
	source.fill("t", 0, 5, 10)
	source.untilInBucket()
	replicaConfig := w.replicaConfig()
	replica := openNode(t, replicaConfig)
	replica.commitAt("g", "t", 10)
	replica.commitAt("h", "replaced", 5)
	replica.close()
	source.close()

	cfg := w.config()
	if _, err := Restore(t.Context(), cfg, takeOverAt(offline.Scope{At: past, Confirmed: true}), nil); err != nil {
		t.Fatal(err)
	}
	source = openNode(t, cfg)
	source.fill("t", 0, 5, 12)
	source.delete("replaced")
	source.topic("replaced", 1, tiered())
	source.fill("replaced", 0, 0, 8)
	source.untilInBucket()

	replica = openNode(t, replicaConfig)
	replica.wantCommitted("g", "t", 5)
	if got := firstOfGroup(t, replica.KafkaAddr(), "h", "replaced"); got != 0 {
		t.Errorf("the group begins at offset %d of the new topic", got)
	}
	promoted, _ := replica.promote(patient())
	promoted.wantCommitted("g", "t", 5)
}
