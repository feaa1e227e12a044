package replicas

import (
	"errors"
	"io/fs"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// Sweep deletes what is left of replicas whose removal was interrupted by the end of the process:
// their groups, which would keep files of the journal in use for ever, and their folders. Call it
// once, after the first Sync, with the newest view of the controller.
func (ps *Set) Sweep(v *cluster.View) error {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	var errs []error
	for _, d := range ps.dirs.all {
		errs = append(errs, ps.sweepDir(v, d))
	}
	return errors.Join(errs...)
}

func (ps *Set) sweepDir(v *cluster.View, d *Dir) error {
	var errs []error
	for _, id := range d.Host.Unstarted() {
		if ps.hasLeft(v, id) {
			errs = append(errs, ps.dirs.remove(id))
		}
	}
	folders, err := d.Disk.List(datadir.PartitionsDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	errs = append(errs, err)
	for _, name := range folders {
		if id, ok := datadir.PartitionOfFolder(name); ok && ps.hasLeft(v, id) {
			ps.cfg.Log.Info("removing the folder of a removed replica", "folder", name)
			errs = append(errs, d.Disk.RemoveAll(datadir.PartitionsDir+"/"+name))
		}
	}
	return errors.Join(errs...)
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
