package server

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A partition with one replica gets a second one. While that one still copies the log, it does not
// count for min.insync.replicas: what is acked is on one disk only. As in Kafka, a partition never
// needs more replicas than it has.
func TestJoiningReplicaIsNotInSync(t *testing.T) {
	t.Parallel()
	var armed atomic.Bool // the second broker's disk takes nothing of the partition
	pass := make(chan struct{})
	cfgs := threeOf(t, testConfig)
	cfgs[1].disk = func(below disk.FS) disk.FS {
		slow := disk.NewFault(below)
		slow.Before(func(c disk.Call) {
			if c.Changes() && strings.Contains(c.Name, "/t-0") && armed.Load() {
				<-pass
			}
		})
		return slow
	}
	release := sync.OnceFunc(func() { close(pass) })
	defer release()
	ns := openNodes(t, cfgs)
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, map[string]string{"min.insync.replicas": "2"})}
	n := ns.all[0]
	ns.assign("t", id, n)
	want := func(what string, replicas int) {
		t.Helper()
		until(t, what, func() error {
			if up, all := n.partitions.InSync(id); up != replicas || all != replicas {
				return fmt.Errorf("%d of %d replicas are in sync, want %d", up, all, replicas)
			}
			return nil
		})
		// On a busy machine, a new voter may cause an election. No other error is tried again.
		var err error
		until(t, "a broker leads the partition", func() error {
			for _, leader := range ns.all[:2] {
				if err = code(leader.produce("t", 0, batchOf(t, nil, []byte("v"))).ErrorCode); !errors.Is(err, kerr.NotLeaderForPartition) {
					return nil
				}
			}
			return err
		})
		if err != nil {
			t.Errorf("%s: produce with acks=all: %v", what, err)
		}
	}
	want("one replica", 1)
	armed.Store(true)
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign("t", 0, []int32{1, 2})
	if got, err := n.admin.AlterPartitionAssignments(t.Context(), req); err != nil || got.Error() != nil {
		t.Fatal(err, got.Error())
	}
	until(t, "the second replica is to come", func() error {
		if len(n.controller.View().PartitionOf(id).Adding()) == 0 {
			return errors.New("no move is under way")
		}
		return nil
	})
	want("the second replica copies", 1)
	release()
	want("the second replica is complete", 2)
}
