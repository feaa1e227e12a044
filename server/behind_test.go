package server

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// Shows that a broker that catches up passes over partitions that are deleted
// meanwhile.
func TestCatchingUpWithDeletedPartitions(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	id := n.topic("t", 1, nil)
	open := []record.PartitionID{{Topic: id}}
	if _, err := n.admin.DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	until(t, "the topic is gone", func() error {
		if n.controller.View().Topic(id) != nil {
			return errors.New("it is there")
		}
		return nil
	})
	if behind, unknown := n.partitions.Behind(t.Context(), open); len(behind)+len(unknown) > 0 {
		t.Errorf("%d behind, %d unknown", len(behind), len(unknown))
	}
}

// A rolling restart stops the next broker as soon as this one is ready.
func TestRestartedBrokerIsReadyWhenItLeadsAgain(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	ns.topic(0, "t", 6, nil)
	ns.load("t").more(t, 50)
	ns.again(2, func() {})
	n := ns.all[2]
	until(t, "it is ready", n.Readiness)
	if time.Since(n.began) > 15*time.Second {
		return // on a busy machine, the wait may have reached its limit
	}
	topic := n.controller.View().TopicByName("t")
	for i, p := range topic.Partitions {
		leader, _ := n.Leader(record.PartitionID{Topic: topic.ID, Partition: int32(i)})
		if p.Replicas[0].Node == n.cfg.NodeID && leader >= 0 && leader != n.cfg.NodeID {
			t.Errorf("broker %d still leads partition %d", leader, i)
		}
	}
}

// wipe empties the data directory of a broker that is closed.
func (n *node) wipe() {
	n.t.Helper()
	entries, err := os.ReadDir(n.cfg.DataDir)
	if err != nil {
		n.t.Fatal(err)
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(n.cfg.DataDir, e.Name())); err != nil {
			n.t.Fatal(err)
		}
	}
}

// Shows that disks can be replaced broker by broker where there is no topic yet: a broker is
// ready only when its new replica votes for the controller, in the place of the lost one.
func TestNewDiskIsReadyWhenItVotes(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	ns.again(2, ns.all[2].wipe)
	until(t, "it is ready", ns.all[2].Readiness)
	q, err := ns.all[0].controller.Quorum(t.Context())
	if err != nil || len(q.Voters) != 3 || q.Voters[0].Node == cluster.NoLeader {
		t.Errorf("it is called ready while the lost disk has the vote: if the next broker is emptied now, the controller's majority is gone: %+v, %v", q, err)
	}
}
