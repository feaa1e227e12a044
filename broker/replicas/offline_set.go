package replicas

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/logio"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// A replica that cannot be opened is set aside. It stops only itself:
//
//   - Its files and its entries in the journal stay. The journal writes these entries again when
//     they keep an old file in use (multiraft/relocate.go), so the other replicas do not run out of
//     space.
//   - It does not vote, lead, or accept records. The other replicas of its partition continue.
//   - The cluster's status names it.
//   - Sync tries it again with growing pauses, because an operator can repair the cause.
//   - It is removed like any other replica when its topic is deleted, or when it is reassigned.

// The pause before a replica is tried again doubles from openAgainMin to openAgainMax.
const (
	openAgainMin = time.Second
	openAgainMax = time.Minute
)

// offlineReplica is a replica that is set aside.
type offlineReplica struct {
	topic   string
	replica uint64 // its id in the Raft group
	cause   error
	pause   time.Duration
	next    time.Time // of the next try
}

// OfflineSet has the replicas that are set aside. Only Sync changes it.
type OfflineSet struct {
	ps *Set

	mu  sync.Mutex
	all map[record.PartitionID]offlineReplica
}

func (s *OfflineSet) get(id record.PartitionID) (offlineReplica, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, ok := s.all[id]
	return u, ok
}

func (s *OfflineSet) put(id record.PartitionID, u offlineReplica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all[id] = u
}

func (s *OfflineSet) forget(id record.PartitionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, id)
}

func (s *OfflineSet) list() map[record.PartitionID]offlineReplica {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.all)
}

// due reports whether Sync may try to open a partition's replica.
func (s *OfflineSet) due(id record.PartitionID, now time.Time) bool {
	u, ok := s.get(id)
	return !ok || !now.Before(u.next)
}

// hasOther reports whether an earlier replica of the partition is set aside. A new one must not
// start with its votes and files.
func (s *OfflineSet) hasOther(id record.PartitionID, replica uint64) bool {
	u, ok := s.get(id)
	return ok && u.replica != replica
}

// noteOpen records the result of a try to open a replica.
func (s *OfflineSet) noteOpen(r *missingReplica, err error) {
	id := r.partition()
	u, was := s.get(id)
	name := fmt.Sprintf("%s-%d", r.topic.Name, r.number)
	if err == nil {
		if was {
			s.forget(id)
			s.ps.cfg.Log.Info("opened a partition that was set aside", "partition", name)
		}
		return
	}
	if !was || u.cause.Error() != err.Error() {
		s.ps.cfg.Log.Error("failed to open partition; it is set aside and tried again", "partition", name, "error", err)
	}
	pause := min(max(2*u.pause, openAgainMin), openAgainMax)
	if errors.Is(err, ErrNoStart) {
		pause = openAgainMin // the bucket can answer again at any moment
	}
	s.put(id, offlineReplica{topic: r.topic.Name, replica: r.id, cause: err, pause: pause, next: time.Now().Add(pause)})
	time.AfterFunc(pause, s.ps.syncAgain)
}

// removeLeft deletes the replicas that are set aside and no longer belong to this broker.
func (s *OfflineSet) removeLeft(v *cluster.View) error {
	var errs []error
	for id, u := range s.list() {
		if p := v.PartitionOf(id); p != nil {
			if held, holds := v.ReplicaOn(p, s.ps.cfg.Node); holds && held.ID == u.replica {
				continue
			}
		}
		if s.ps.haltedMove(id) != nil {
			// It failed to open after a move between directories. settleMoves removes it.
			s.forget(id)
			continue
		}
		if err := s.removeUnopened(id, u.topic); err != nil {
			errs = append(errs, fmt.Errorf("remove partition %s-%d: %w", u.topic, id.Partition, err))
			continue
		}
		s.forget(id)
	}
	return errors.Join(errs...)
}

// removeUnopened deletes a replica that does not run: first from the journal, then its files.
func (s *OfflineSet) removeUnopened(id record.PartitionID, topic string) error {
	if s.ps.dirs.of(id) != nil {
		if err := s.ps.dirs.remove(id); err != nil {
			return err
		}
	}
	// A replica that no journal has can have left a folder in any directory.
	var errs []error
	for _, d := range s.ps.dirs.all {
		errs = append(errs, d.Disk.RemoveAll(datadir.PartitionFolder(topic, id)))
	}
	return errors.Join(errs...)
}

// WhyNotOpen returns the error for a client that asks for a partition without an open replica here.
func (s *OfflineSet) WhyNotOpen(id record.PartitionID) error {
	p := s.ps.view().PartitionOf(id)
	if p == nil {
		return fmt.Errorf("%w: %s", logio.ErrUnknownPartition, id)
	}
	if u, ok := s.get(id); ok && len(p.Replicas) == 1 {
		// No other broker can become the leader.
		return fmt.Errorf("%w: %s-%d is set aside; 'tidewater cluster status' has the cause", logio.ErrStorage, u.topic, id.Partition)
	}
	return fmt.Errorf("%w: %s has no replica here", logio.ErrNotLeader, id)
}

// CheckOpened returns an error if a replica of a topic that the broker needs is set aside.
func (s *OfflineSet) CheckOpened(needs func(topic string) bool) error {
	var errs []error
	aside := s.list()
	for _, id := range slices.SortedFunc(maps.Keys(aside), record.PartitionID.Compare) {
		if u := aside[id]; needs(u.topic) {
			errs = append(errs, u.cause)
		}
	}
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("%w; the broker needs this topic, and has changed none of its files. Remove the cause. If the files are damaged, "+
		"empty its data directory to rebuild its replicas from other brokers, or restore the cluster from the bucket where there is no other",
		errors.Join(errs...))
}

// Problems returns a problem for each replica that is set aside. If there are more than
// namesMax, the last problem has the rest.
func (s *OfflineSet) Problems() []problem.Problem {
	var out []problem.Problem
	var rest []string
	v, aside := s.ps.view(), s.list()
	for _, id := range slices.SortedFunc(maps.Keys(aside), record.PartitionID.Compare) {
		u := aside[id]
		name := fmt.Sprintf("%s-%d", u.topic, id.Partition)
		if len(out) == namesMax {
			rest = append(rest, name)
			continue
		}
		otherwise := "delete the topic; 'tidewater topic restore' brings a tiered one back from the bucket"
		if p := v.PartitionOf(id); p != nil && len(p.Replicas) > 1 {
			otherwise = fmt.Sprintf("reassign the partition to brokers other than %d, and back: its replica is then copied from the leader", s.ps.cfg.Node)
		}
		out = append(out, problem.Problem{
			Cause:  fmt.Sprintf("the replica of %s is set aside and accepts no records: %v", name, u.cause),
			Remedy: "nothing was deleted. Remove the cause, and the broker opens the replica within a minute. If its files are damaged, " + otherwise,
		})
	}
	if len(rest) > 0 {
		out = append(out, problem.Problem{Cause: "more replicas are set aside: " + some(rest), Remedy: "the broker's log has the cause for each"})
	}
	return out
}
