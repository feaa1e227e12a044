package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
)

// saveSession notes in all directories, the first one last, that this start has opened
// their journals. A copy that was made of a directory before has a lower session: a later
// start refuses it.
func (b *Broker) saveSession() error {
	if len(b.dirs) == 1 {
		return nil
	}
	next := b.identity
	next.Disks = slices.Clone(next.Disks)
	for i, d := range b.dirs[1:] {
		if err := next.SaveFurther(d.Path, d.ID); err != nil {
			return err
		}
		next.Disks[i+1].Session = next.Session
	}
	if err := next.Save(b.cfg.DataDir); err != nil {
		return err
	}
	b.identity = next
	return nil
}

func (b *Broker) openDisk(context.Context) error {
	locked, err := datadir.Lock(b.cfg.dataDirs())
	if err != nil {
		return err
	}
	b.locked = locked
	for _, d := range locked.Dirs {
		b.dirs = append(b.dirs, &replicas.Dir{Path: d.Path, ID: d.ID})
	}
	for _, d := range b.dirs {
		local, err := disk.NewOS(d.Path, b.log)
		if err != nil {
			return fmt.Errorf("open data directory %s: %w", d.Path, err)
		}
		d.Disk = local
		if b.cfg.disk != nil {
			d.Disk = b.cfg.disk(local)
		}
	}
	b.disk = b.dirs[0].Disk
	if err := b.loadPlans(locked.Identity.Known()); err != nil {
		return err
	}
	if err := locked.Begin(time.Now()); err != nil {
		return err
	}
	b.identity = locked.Identity
	b.clusterID.Store(&locked.Identity.ClusterID)
	b.beginRehearsal()
	return nil
}

// openRaft reads the journals and starts the loops of their Raft groups. The groups themselves
// start later, with their replicas.
func (b *Broker) openRaft(context.Context) error {
	cfg := replicas.DirsConfig{
		Node: b.cfg.NodeID, ClusterID: b.identity.ClusterID, Incarnation: b.identity.Incarnation,
		Memory: b.cfg.Memory, TickEvery: b.cfg.tickEvery, Log: b.log,
		Flushed: func(dir string, took time.Duration) {
			b.took.Flushes.WithLabelValues(dir).Observe(took.Seconds())
			b.pacer.Flushed(took)
		},
	}
	if b.network != nil {
		cfg.Transport, cfg.Answers, cfg.RoundTrip = b.network, b.network.Answers, b.roundTrip
	}
	var err error
	if b.dataDirs, err = replicas.OpenDirs(cfg, b.dirs); err != nil {
		return err
	}
	if err := reform(b.recovery, b.dataDirs, b.log); err != nil {
		return err
	}
	if err := b.saveSession(); err != nil {
		return err
	}
	if err := b.dataDirs.Start(); err != nil {
		return err
	}
	b.loops.Go(func() error { return b.watchJournals(b.done) })
	b.meetPeers()
	return nil
}

// watchJournals stops the broker when a journal fails. The journal's groups have stopped by then,
// but other brokers elect new leaders for them only when this one does not answer heartbeats. A
// broker without a cluster and with one directory continues: no other broker could serve its data.
func (b *Broker) watchJournals(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-b.dataDirs.Dead():
		if b.network == nil && len(b.dirs) == 1 {
			b.log.Error("journal failed: all writes are rejected until restart", "error", err)
			return nil
		}
		return err
	}
}

// closeDirs closes the journals and unlocks the directories. The groups have stopped.
func (b *Broker) closeDirs() error {
	var errs []error
	if b.dataDirs != nil {
		errs = append(errs, b.dataDirs.CloseJournals())
	}
	if b.locked != nil {
		errs = append(errs, b.locked.Unlock())
	}
	return errors.Join(errs...)
}
