package server

import (
	"context"
	"errors"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/recovery/offline"
)

// openDisk locks the data directories, and reads what they say about the broker.
func (b *Broker) openDisk() error {
	locked, err := datadir.Lock(b.cfg.dataDirs())
	if err != nil {
		return err
	}
	b.locked = locked
	if b.dirs, err = replicas.OpenDisks(locked, b.cfg.disk, b.log); err != nil {
		return err
	}
	if b.plans, err = offline.LoadPlans(b.cfg.DataDir, locked.Identity.Known(), b.log); err != nil {
		return err
	}
	if err := locked.Begin(time.Now()); err != nil {
		return err
	}
	b.identity = locked.Identity
	return nil
}

// journalsComponent reads the journals and starts the loops of their Raft groups. The groups
// themselves start later, with their replicas.
func (b *Broker) journalsComponent() Component {
	return Component{
		Name: "journals", Open: b.openJournals,
		Problems: func() []admin.Source { return []admin.Source{{Kind: admin.ProblemDisk, Find: b.dataDirs.Problems}} },
	}
}

func (b *Broker) openJournals(context.Context) error {
	cfg := replicas.DirsConfig{
		Node: b.cfg.NodeID, ClusterID: b.identity.ClusterID, Incarnation: b.identity.Incarnation,
		Memory: b.memory, JournalFileBytes: b.cfg.journalFileBytes, Log: b.log,
		Flushed: func(dir string, took time.Duration) {
			b.took.Flushes.WithLabelValues(dir).Observe(took.Seconds())
			b.pacer.Flushed(took)
		},
	}
	if n := b.member.Network; n != nil {
		cfg.Transport, cfg.Answers, cfg.RoundTrip, cfg.OnOverload = n, n.Answers, n.RoundTrip, n.ExpectDelays
	}
	var err error
	if b.dataDirs, err = replicas.OpenDirs(cfg, b.dirs); err != nil {
		return err
	}
	if err := b.plans.Reform(b.dataDirs); err != nil {
		return err
	}
	if err := b.identity.SaveSession(b.locked.Dirs); err != nil {
		return err
	}
	if err := b.dataDirs.Start(); err != nil {
		return err
	}
	b.loops.Go(func() error { return b.dataDirs.Watch(b.done, b.member.Alone()) })
	b.member.MeetPeers(b.dataDirs)
	return nil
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
