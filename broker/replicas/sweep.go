package replicas

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// leftover is the folder of a replica whose removal was interrupted by the end of the process.
type leftover struct {
	on     *Dir
	folder string
}

// Sweep finds the replicas whose removal was interrupted. It forgets their groups, which would keep
// files of the journal in use for ever. It leaves their folders to RemoveLeftovers, because 100,000
// segments can take a minute.
// Call it once, after the first Sync, with the newest view of the controller.
func (ps *Set) Sweep(v *cluster.View) error {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	var forgets errgroup.Group // at the same time, so that they share flushes
	forgets.SetLimit(endWorkers)
	var errs []error
	found := map[record.PartitionID][]leftover{}
	for _, d := range ps.dirs.all {
		for _, id := range d.Host.Unstarted() {
			if ps.hasLeft(v, id) {
				forgets.Go(func() error { return ps.dirs.remove(id) })
			}
		}
		folders, err := d.Disk.List(datadir.PartitionsDir)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		for _, name := range folders {
			if id, ok := datadir.PartitionOfFolder(name); ok && ps.hasLeft(v, id) {
				found[id] = append(found[id], leftover{d, datadir.PartitionsDir + "/" + name})
			}
		}
	}
	for id, folders := range found {
		ps.leftovers.Store(id, folders)
	}
	return errors.Join(append(errs, forgets.Wait())...)
}

// RemoveLeftovers deletes the folders that Sweep has found, until ctx ends. A Sync waits for at
// most one partition.
func (ps *Set) RemoveLeftovers(ctx context.Context) error {
	var errs []error
	for id := range ps.leftovers.Range {
		if ctx.Err() != nil {
			break
		}
		ps.syncing.Lock()
		errs = append(errs, ps.removeLeftoversOf(id.(record.PartitionID)))
		ps.syncing.Unlock()
	}
	return errors.Join(errs...)
}

// removeLeftoversOf must succeed before a new replica of the partition opens: that one would use
// the old segments, and lose its own to RemoveLeftovers. It needs syncing.
func (ps *Set) removeLeftoversOf(id record.PartitionID) error {
	found, _ := ps.leftovers.Load(id)
	folders, _ := found.([]leftover)
	for _, l := range folders {
		ps.cfg.Log.Info("removing the folder of a removed replica", "folder", l.folder)
		if err := l.on.Disk.RemoveAll(l.folder); err != nil {
			return fmt.Errorf("remove what is left of an earlier replica in %s: %w", l.on.Path, err)
		}
	}
	ps.leftovers.Delete(id)
	return nil
}

// hasLeft reports whether this broker should have nothing of the partition: the view gives it no
// replica, and none is open. One may be open if Sync has already followed a newer view.
func (ps *Set) hasLeft(v *cluster.View, id record.PartitionID) bool {
	if _, err := ps.Get(id); err == nil || ps.haltedMove(id) != nil || ps.leaving[id] != nil {
		return false
	}
	p := v.PartitionOf(id)
	if p == nil {
		return true
	}
	_, holds := v.ReplicaOn(p, ps.cfg.Node)
	return !holds
}
