package replicas

import (
	"context"
	"errors"
	"io/fs"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// The end of the process can interrupt the removal of replicas. The next start forgets their groups
// before it accepts clients. It deletes their folders in the background, because 100,000 segments
// can take a minute.

// SweepGroups forgets the groups of such replicas, which would keep files of the journal in use for
// ever. Call it once, after the first Sync, with the newest view of the controller.
func (ps *Set) SweepGroups(v *cluster.View) error {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	var forgets errgroup.Group // at the same time, so that they share flushes
	forgets.SetLimit(endWorkers)
	for _, d := range ps.dirs.all {
		for _, id := range d.Host.Unstarted() {
			if ps.hasLeft(v, id) {
				forgets.Go(func() error { return ps.dirs.remove(id) })
			}
		}
	}
	return forgets.Wait()
}

// SweepFolders deletes the folders of such replicas, until ctx ends. Call it after SweepGroups. view
// returns the controller's current view. A Sync waits for at most one folder.
func (ps *Set) SweepFolders(ctx context.Context, view func() *cluster.View) error {
	var errs []error
	for _, d := range ps.dirs.all {
		folders, err := d.Disk.List(datadir.PartitionsDir)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		for _, name := range folders {
			if ctx.Err() == nil {
				errs = append(errs, ps.sweepFolder(view, d, name))
			}
		}
	}
	return errors.Join(errs...)
}

func (ps *Set) sweepFolder(view func() *cluster.View, d *Dir, name string) error {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	// The replica may have returned since the start. A view that is read now is at least as new as
	// that of the last Sync.
	if id, ok := datadir.PartitionOfFolder(name); !ok || !ps.hasLeft(view(), id) {
		return nil
	}
	ps.cfg.Log.Info("removing the folder of a removed replica", "folder", name)
	return d.Disk.RemoveAll(datadir.PartitionsDir + "/" + name)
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
