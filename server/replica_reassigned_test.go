package server

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// assign has one broker hold a partition alone, and waits until it does.
func (ns *nodes) assign(topic string, id record.PartitionID, to *node) {
	ns.t.Helper()
	ns.askAssign(topic, id.Partition, to)
	until(ns.t, "one broker holds the partition alone", func() error {
		for _, n := range ns.all {
			p := n.controller.View().PartitionOf(id)
			if nodes := p.Nodes(); len(nodes) != 1 || nodes[0] != to.cfg.NodeID {
				return fmt.Errorf("replicas are on %v", nodes)
			}
			if _, err := n.partitions.Get(id); (err == nil) != (n == to) {
				return fmt.Errorf("broker %d: %v", n.cfg.NodeID, err)
			}
		}
		return nil
	})
}

func (ns *nodes) askAssign(topic string, partition int32, to *node) {
	ns.t.Helper()
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign(topic, partition, []int32{to.cfg.NodeID})
	got, err := ns.all[0].admin.AlterPartitionAssignments(ns.t.Context(), req)
	if err == nil {
		err = got.Error()
	}
	if err != nil {
		ns.t.Fatal(err)
	}
}

// A replica leaves the broker while it is copied to another data directory, and the
// partition comes back to that one at once. Shows that what copies the old replica
// does not touch the files of the new one.
func TestReplicaComesBackWhereItsOldOneIsCopied(t *testing.T) {
	t.Parallel()
	var target atomic.Pointer[string] // where the first change of a segment waits
	reached, pass := make(chan struct{}), make(chan struct{})
	var once sync.Once
	ns := openNodes(t, threeOf(t, func(dir string) Config {
		cfg := testConfig(dir)
		cfg.MoreDataDirs = []string{t.TempDir()}
		cfg.disk = func(below disk.FS) disk.FS {
			slow := disk.NewFault(below)
			slow.Before(func(c disk.Call) {
				if at := target.Load(); at != nil && c.Changes() && strings.Contains(c.Name, "/t-0") &&
					strings.HasSuffix(c.Name, ".segment") && below.(*disk.OS).Root() == *at {
					once.Do(func() { close(reached); <-pass })
				}
			})
			return slow
		}
		return cfg
	}))
	release := sync.OnceFunc(func() { close(pass) })
	defer release()
	id := record.PartitionID{Topic: ns.all[0].topic("t", 1, nil)}
	n, other := ns.all[0], ns.all[1]
	ns.assign("t", id, n)
	n.fill("t", 0, 0, 20)
	h, err := n.partitions.Get(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.WriteSegments(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	to := n.dirs[0]
	if h.Dir() == to {
		to = n.dirs[1]
	}
	root := to.Path
	target.Store(&root)
	if err := n.moveReplicas("t", to.Path, 0); err != nil {
		t.Fatal(err)
	}
	<-reached
	ns.assign("t", id, other)
	n.fill("t", 0, 20, 40)
	if err := n.moveReplicas("t", to.Path, 0); !errors.Is(err, kerr.ReplicaNotAvailable) {
		t.Fatal(err)
	}
	ns.askAssign("t", 0, n)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if now, err := n.partitions.Get(id); err == nil && now.Leadership().Ready {
			if err := now.WriteSegments(t.Context(), true); err != nil {
				t.Fatal(err)
			}
			break
		}
	}
	release()
	ns.assign("t", id, n)
	until(t, "the old replica's move is over", func() error {
		if left := n.partitions.Moves.Unfinished(); left > 0 {
			return fmt.Errorf("%d moves", left)
		}
		return nil
	})
	n.fill("t", 0, 40, 60)
	ns.again(0, nil)
	ns.all[0].mustHold("t", 0, 60)
	if where := ns.all[0].lie("t"); where[0]+where[1] != 1 {
		t.Errorf("it lies %v", where)
	}
}
