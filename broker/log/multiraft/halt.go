package multiraft

import (
	"errors"
	"fmt"
	"slices"
	"time"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// Moving a replica to another host of the same broker, which has another journal (a move between
// disks):
//
//	old host                          new host
//	  Halt: stop, all writes durable
//	                                    Adopt: state and entries durable in its journal
//	  ······· the caller decides, durably, where the replica continues ·······
//	                                    Start
//	  Forget: delete the old copy
//
// For the other replicas this one did not answer for a while. It keeps its id, because only one of
// the two copies runs at a time. The caller must guarantee that: it starts a halted replica in one
// place only, and makes this decision durable before.

// HaltedReplica is a replica that was halted. Everything that it promised to others is in the old
// journal, and must be in the new one before it starts there.
type HaltedReplica struct {
	journal.Group
	// leader is the replica that this one followed in its term, or 0. After the move, this replica
	// still refuses to elect another one while that leader is alive: readers there depend on it
	// (lease.go).
	leader uint64
	// quiesced: the replica had no clock. Then the leader depends on this broker without a time limit.
	quiesced bool
}

// flushWaiter is a caller that waits until writes are durable. It has nothing to do with the
// promises in lease.go.
type flushWaiter struct{ keep func(error) }

// promise queues writes for the journal and calls keep once, on the shard's loop: with nil when
// they are durable. After a crash, either all of them or only the first ones are there.
func (s *shard) promise(id record.PartitionID, writes []journal.Write, keep func(error)) {
	if s.dead != nil {
		keep(s.dead)
		return
	}
	p := &flushWaiter{keep}
	s.promises = append(s.promises, p)
	b := s.current()
	b.Writes = append(b.Writes, writes...)
	// The group may not run here. This one only has the id, by which the journalWriter finds the writes
	// that the response waits for.
	b.after = append(b.after, afterFlush{group: &Group{id: id, shard: s, stopped: ErrStopped}, writes: len(b.Writes), promise: p})
}

func (s *shard) kept(p *flushWaiter) {
	s.promises = slices.DeleteFunc(s.promises, func(o *flushWaiter) bool { return o == p })
	p.keep(nil)
}

// breakPromises returns err to all callers that still wait: the journal failed, or the host was
// closed.
func (s *shard) breakPromises(err error) {
	promises := s.promises
	s.promises = nil
	for _, p := range promises {
		p.keep(err)
	}
}

// halt stops a replica and calls keep when all its writes are durable. While entries are on their
// way to the disk, the replica keeps running but accepts nothing new. If the journal is full, these
// entries wait until marks free space, and only a running replica can write its mark.
func (s *shard) halt(id record.PartitionID, keep func(*HaltedReplica, error)) {
	g := s.groups[id]
	if g != nil {
		g.handle()
	}
	switch {
	case g == nil || g.stopped != nil:
		keep(nil, fmt.Errorf("%w: group %s", ErrStopped, id))
		return
	// Entries may wait for space without a limit. Without entries there is only a state to write, and
	// for that there is space.
	case s.full() && g.writesInFlight > 0:
		keep(nil, fmt.Errorf("%w: halt group %s", ErrFull, id))
		return
	case g.install != nil || g.halting != nil:
		keep(nil, fmt.Errorf("%w: group %s is being brought up to date, or halted", ErrBusy, id))
		return
	case g.lead.Leading && !g.single():
		keep(nil, fmt.Errorf("%w: group %s: this replica leads it", ErrTransfer, id))
		return
	// haltOn calls halt again after the flush.
	case g.writesInFlight > 0:
		g.halting = keep
		s.halting = append(s.halting, g)
		return
	}
	// Nothing is in flight: what is in memory is also durable. Take a copy of the state, as a restart
	// would find it.
	h := &HaltedReplica{quiesced: g.quiescence.quiesced}
	if !g.lead.Leading {
		h.leader = g.soft.Lead
	}
	w := g.write()
	h.Group = journal.Group{ID: id, HardState: *w.HardState, ConfState: g.conf, Mark: g.marked}
	if from := uint64(g.marked.Index); from < g.log.last() {
		h.Entries = slices.Clip(g.log.entries[from-g.log.markIndex:])
	}
	// In a group of one, clients have no other leader. They retry, and find this one in its new place.
	if g.single() {
		g.lead = Leadership{Term: g.lead.Term, Leader: -1}
		g.callLead()
	}
	g.stop(fmt.Errorf("%w: group %s moves", ErrStopped, id))
	// The last state can be newer than the last write, for example a commit index.
	s.promise(id, []journal.Write{w}, func(err error) {
		if err != nil {
			keep(nil, fmt.Errorf("halt group %s: %w", id, err))
			return
		}
		keep(h, nil)
	})
}

// haltOn continues the halts that waited for a flush, or reports that the replica stopped in the
// meantime.
func (s *shard) haltOn() {
	halting := s.halting
	s.halting = nil
	for _, g := range halting {
		if g.stopped == nil && g.writesInFlight > 0 && !s.full() {
			s.halting = append(s.halting, g)
			continue
		}
		keep := g.halting
		g.halting = nil
		if g.stopped != nil {
			keep(nil, fmt.Errorf("%w: group %s", ErrStopped, g.id))
			continue
		}
		s.halt(g.id, keep)
	}
}

// adopt writes a halted replica to this journal. It replaces whatever the journal had of the group.
func (s *shard) adopt(h *HaltedReplica, keep func(error)) {
	switch {
	case s.groups[h.ID] != nil:
		keep(fmt.Errorf("adopt group %s: it runs here", h.ID))
		return
	case s.full():
		keep(fmt.Errorf("%w: adopt group %s", ErrFull, h.ID))
		return
	}
	hard, conf := h.HardState, h.ConfState
	w := journal.Write{Group: h.ID, HardState: &hard, ConfState: &conf, Entries: h.Entries}
	if h.Mark.Index > 0 {
		mark := h.Mark
		w.Mark = &mark
	}
	// The removal comes first: an earlier move may have left an old copy.
	s.promise(h.ID, []journal.Write{{Group: h.ID, Remove: true}, w}, keep)
}

// forgetFor deletes a group that does not run here from the journal.
func (s *shard) forgetFor(id record.PartitionID, keep func(error)) {
	if s.groups[id] != nil {
		keep(fmt.Errorf("forget group %s: it runs", id))
		return
	}
	s.promise(id, []journal.Write{{Group: id, Remove: true}}, keep)
}

// goOn restores what a halted replica knew about its leader.
func (g *Group) goOn(h *HaltedReplica) {
	if h == nil || h.leader == 0 || h.leader == g.replica || !g.shard.notDown(g.brokerOf(h.leader)) {
		return
	}
	// To Raft, this heartbeat is from the leader that the replica followed. So it does not vote for
	// another one now.
	g.step(raftpb.Message{Type: raftpb.MsgHeartbeat, From: h.leader, To: g.replica, Term: g.hard.Term})
	g.handle()
	if h.quiesced && g.stopped == nil && g.soft.Lead == h.leader && g.soft.RaftState == etcdraft.StateFollower && g.shard.isUp(g.brokerOf(h.leader)) {
		g.quiesce()
	}
}

// Halt stops a replica, waits until all its writes are durable, and returns it. Afterwards the
// group is like one that the journal knows and that was not started: Start continues it here.
//
// Errors after which nothing has changed: ErrTransfer for the leader of a group with several
// members, ErrBusy while the replica installs a snapshot, ErrFull while its entries wait for space
// in the journal.
func (h *Host) Halt(id record.PartitionID) (*HaltedReplica, error) {
	var halted *HaltedReplica
	done, err := h.ask(id, func(s *shard, done func(error)) {
		s.halt(id, func(it *HaltedReplica, err error) {
			halted = it
			done(err)
		})
	})
	if err != nil {
		return nil, err
	}
	// If the journal is full, the halt must fail (see halt). The loop notices that only when it runs,
	// so give it an empty task.
	err = h.watch(done, func() error {
		return h.loop(id).inbox.put(item{call: func(*shard) {}}, 0)
	})
	if err != nil {
		return nil, err
	}
	h.know(halted)
	return halted, nil
}

// Adopt writes a replica that another host has halted to this host's journal, in place of whatever
// the journal had of its group. It returns when that is durable; then Start can start the replica
// here. With ErrFull the journal has no space, and afterwards it has nothing of the group.
func (h *Host) Adopt(halted *HaltedReplica) error {
	done, err := h.ask(halted.ID, func(s *shard, done func(error)) { s.adopt(halted, done) })
	if err != nil {
		return err
	}
	err = h.watch(done, func() error { // the removal also drops the writes that wait for space
		return errors.Join(fmt.Errorf("%w: adopt group %s", ErrFull, halted.ID), h.Forget(halted.ID))
	})
	if err == nil {
		h.know(halted)
	}
	return err
}

// watch waits for done. While the journal is full, it calls full regularly; an error of full ends
// the wait.
func (h *Host) watch(done <-chan error, full func() error) error {
	look := time.NewTicker(fullRetry)
	defer look.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-look.C:
			if !h.state.full.Load() {
				continue
			}
			if err := full(); err != nil {
				return err
			}
		}
	}
}

// Forget deletes a group that does not run here from the journal, and waits until that is durable.
func (h *Host) Forget(id record.PartitionID) error {
	h.mu.Lock()
	delete(h.known, id)
	delete(h.halted, id)
	h.mu.Unlock()
	return h.wait(id, func(s *shard, done func(error)) { s.forgetFor(id, done) })
}

func (h *Host) know(halted *HaltedReplica) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.known[halted.ID] = &halted.Group
	h.halted[halted.ID] = halted
}

// wait runs fn on the loop of a group's shard and waits until fn has called done.
func (h *Host) wait(id record.PartitionID, fn func(s *shard, done func(error))) error {
	done, err := h.ask(id, fn)
	if err != nil {
		return err
	}
	return <-done
}

// ask runs fn like wait, but returns a channel for the result.
func (h *Host) ask(id record.PartitionID, fn func(s *shard, done func(error))) (<-chan error, error) {
	done := make(chan error, 1)
	if err := h.loop(id).inbox.put(item{call: func(s *shard) { fn(s, func(err error) { done <- err }) }}, 0); err != nil {
		return nil, fmt.Errorf("%w: group %s", err, id)
	}
	return done, nil
}

// Halt is like Host.Halt. done is called by a later Step.
func (n *Node) Halt(id record.PartitionID, done func(*HaltedReplica, error)) {
	n.shard(id).halt(id, func(h *HaltedReplica, err error) {
		if err == nil {
			n.know(h)
		}
		done(h, err)
	})
}

// Adopt is like Host.Adopt. done is called by a later Step.
func (n *Node) Adopt(h *HaltedReplica, done func(error)) {
	n.shard(h.ID).adopt(h, func(err error) {
		if err == nil {
			n.know(h)
		}
		done(err)
	})
}

// Forget is like Host.Forget. done is called by a later Step.
func (n *Node) Forget(id record.PartitionID, done func(error)) {
	delete(n.known, id)
	delete(n.halted, id)
	n.shard(id).forgetFor(id, done)
}

func (n *Node) know(h *HaltedReplica) { n.known[h.ID], n.halted[h.ID] = &h.Group, h }
