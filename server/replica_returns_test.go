package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A replica leaves the broker while its segments are written, and the partition comes
// back under another replica id at once. Shows that the end of the old replica's work
// does not take the new one's files.
func TestReplicaComesBackWhereItsOldOneIsWritten(t *testing.T) {
	t.Parallel()
	var armed atomic.Bool // the next change of a segment on the first broker waits
	var once sync.Once    // on a slow machine two writes may wait
	reached, pass := make(chan struct{}), make(chan struct{})
	cfgs := threeOf(t, testConfig)
	cfgs[0].disk = func(below disk.FS) disk.FS {
		slow := disk.NewFault(below)
		slow.Before(func(c disk.Call) {
			if c.Changes() && strings.Contains(c.Name, "/t-0") && strings.HasSuffix(c.Name, ".segment") && armed.CompareAndSwap(true, false) {
				once.Do(func() { close(reached) })
				<-pass
			}
		})
		return slow
	}
	ns := openNodes(t, cfgs)
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, nil)}
	n, other := ns.all[0], ns.all[1]
	n.fill("t", 0, 0, 20)
	old, err := n.partitions.Get(id)
	if err != nil {
		t.Fatal(err)
	}
	until(t, "the replica has something to write", func() error {
		armed.Store(true)
		go func() { _ = old.WriteSegments(t.Context(), false) }()
		select {
		case <-reached:
			return nil
		case <-time.After(50 * time.Millisecond):
			return replicas.ErrNotFresh
		}
	})
	ns.assign("t", id, other)
	n.fill("t", 0, 20, 40)
	ns.askAssign("t", 0, n)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if now, err := n.partitions.Get(id); err == nil && now != old && now.Leadership().Ready {
			break
		}
	}
	close(pass)
	ns.assign("t", id, n)
	n.fill("t", 0, 40, 60)
	ns.again(0, nil)
	ns.all[0].mustHold("t", 0, 60)
}

// A replica leaves its broker, whose process ends before it has removed it. Shows that
// the next start does, though the topic is still there: the group would keep the journal
// until that is full.
func TestLeftoversOfReplicasThatLeftGoAtStart(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, nil)}
	ns.assign("t", id, ns.all[1])
	n := ns.all[0]
	n.fill("t", 0, 0, 3)
	if err := n.dirs[0].Host.Start(multiraft.GroupConfig{ID: id, Replica: 1, StateMachine: machine{}}); err != nil {
		t.Fatal(err)
	}
	folder := filepath.Join(n.cfg.DataDir, datadir.PartitionsDir, fmt.Sprintf("t-0~%s", id.Topic))
	if err := os.MkdirAll(folder, 0o755); err != nil {
		t.Fatal(err)
	}
	ns.again(0, nil)
	n = ns.all[0]
	end := time.Now().Add(patience)
	for len(n.dirs[0].Host.Unstarted()) > 0 || exists(folder) {
		if time.Now().After(end) {
			t.Fatalf("the journal holds %v; its folder is there: %v", n.dirs[0].Host.Unstarted(), exists(folder))
		}
		time.Sleep(20 * time.Millisecond)
	}
	ns.assign("t", id, n)
	n.fill("t", 0, 3, 6)
	n.mustHold("t", 0, 6)
}

// unremovable is a disk whose first deletion of a partition's folder fails.
type unremovable struct {
	disk.FS
	failed *atomic.Bool
}

func (d unremovable) RemoveAll(name string) error {
	if strings.HasPrefix(name, datadir.PartitionsDir+"/t-0~") && d.failed.CompareAndSwap(false, true) {
		return fs.ErrPermission
	}
	return d.FS.RemoveAll(name)
}

// The start deletes leftovers in the background, so a replica can return before that.
func TestReplicaThatReturnsFindsNoLeftovers(t *testing.T) {
	t.Parallel()
	var failed atomic.Bool
	failed.Store(true)
	ns := openNodes(t, threeOf(t, func(dir string) Config {
		cfg := testConfig(dir)
		cfg.disk = func(d disk.FS) disk.FS { return unremovable{d, &failed} }
		return cfg
	}))
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, nil)}
	ns.assign("t", id, ns.all[1])
	folder := filepath.Join(ns.all[0].cfg.DataDir, datadir.PartitionFolder("t", id))
	until(t, "the replica has left", func() error {
		_, err := ns.all[0].partitions.Get(id)
		return unless(err != nil && !exists(folder), "it is there")
	})
	ns.again(0, func() {
		if err := os.MkdirAll(filepath.Join(folder, "old"), 0o755); err != nil {
			t.Fatal(err)
		}
		failed.Store(false)
	})
	until(t, "the start tries to delete the folder", func() error { return unless(failed.Load(), "it has not") })
	n := ns.all[0]
	ns.assign("t", id, n)
	n.fill("t", 0, 0, 3)
	if exists(filepath.Join(folder, "old")) {
		t.Error("the new replica uses the old folder")
	}
	n.mustHold("t", 0, 3)
}

// A partition that could not be opened is opened when the disk lets it, without
// another change of the cluster's metadata.
func TestPartitionThatCouldNotBeOpenedIsTriedAgain(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	var d *disk.Fault
	cfg.disk = func(below disk.FS) disk.FS {
		d = disk.NewFault(below)
		return d
	}
	n := openNode(t, cfg)
	d.Add(disk.Rule{Err: disk.ErrFull, When: func(c disk.Call) bool {
		return strings.HasPrefix(c.Name, datadir.PartitionsDir) && c.Op == disk.OpList
	}})
	if _, err := n.admin.CreateTopic(t.Context(), 1, 1, nil, "t"); err != nil { // it gets no leader
		t.Fatal(err)
	}
	until(t, "the partition is not opened", func() error {
		if n.logged.count("failed to open partition") == 0 {
			return errors.New("nothing in the log")
		}
		return nil
	})
	d.Clear()
	n.fill("t", 0, 0, 3)
	n.mustHold("t", 0, 3)
}
