package server

import (
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A replica leaves a data directory whose disk is slow, the partition comes back to
// another one of the same broker, and the process is killed. Shows that the next start
// does not find a replica in both: no other is opened before the journal has forgotten
// the one that left.
func TestKilledBeforeRemovalIsDurable(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	cfgs[0].MoreDataDirs = []string{t.TempDir()}
	var stands atomic.Bool // the journal of the second directory
	pass := make(chan struct{})
	var disks []*disk.Fault
	cfgs[0].disk = func(below disk.FS) disk.FS {
		slow, second := disk.NewFault(below), below.(*disk.OS).Root() == cfgs[0].MoreDataDirs[0]
		slow.Before(func(c disk.Call) {
			if second && c.Op == disk.OpWrite && strings.HasPrefix(c.Name, datadir.JournalDir) && stands.Load() {
				<-pass
			}
		})
		disks = append(disks, slow)
		return slow
	}
	ns := openNodes(t, cfgs)
	n := ns.all[0]
	id := record.PartitionID{Topic: ns.topic(1, "t", 1, nil)}
	until(t, "the replica moves", func() error { return n.moveReplicas("t", cfgs[0].MoreDataDirs[0], 0) })
	n.liesIn("t", 1, 1)
	until(t, "another broker leads", func() error {
		h, err := n.partitions.Get(id)
		if err != nil {
			return err
		}
		switch leader := h.Leadership().Leader; {
		case leader > 1:
			return nil
		case leader == 1:
			// The replica was placed in the second directory from the start, so no move made it
			// hand over.
			n.partitions.TransferLeadership(h)
		}
		return errors.New("this broker still leads, or nobody does")
	})
	stands.Store(true)
	ns.assign("t", id, ns.all[1])
	ns.all[1].fill("t", 0, 0, 20)
	_ = n.partitions.Moves.Move(id, n.cfg.DataDir) // it is placed there when it comes
	ns.askAssign("t", 0, n)
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if h, err := n.partitions.Get(id); err == nil && h.Leadership().Ready {
			break
		}
	}
	killed := n.cfg
	killed.DataDir, killed.MoreDataDirs, killed.disk = t.TempDir(), []string{t.TempDir()}, nil
	err := errors.Join(os.CopyFS(killed.DataDir, os.DirFS(n.cfg.DataDir)), os.CopyFS(killed.MoreDataDirs[0], os.DirFS(n.cfg.MoreDataDirs[0])))
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range disks {
		d.Add(disk.Rule{Err: errors.New("killed")}) // nothing more is said
	}
	close(pass)
	_ = n.Close()
	n.client.Close()
	n.closed = true
	ns.all[0] = openNode(t, killed)
	ns.assign("t", id, ns.all[0])
	ns.all[0].mustHold("t", 0, 20)
}
