package multiraft

import (
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// StateMachine is one replica's log as its partition sees it. The shard that owns the group calls
// its methods, one at a time. They must not block. Within one step the order is: Lead (role, term),
// Truncate, Append, Commit, Lead (Ready).
//
// Not every machine needs all methods: Basic has defaults for some of them.
type StateMachine interface {
	// Append is called for every entry that enters this replica's log, in order, before it is durable:
	// on the leader inside Propose, on a follower when it accepts the entry, and at the start for the
	// entries that the journal has above the mark. An error stops the replica before it acknowledges
	// the entry.
	Append(e Entry) error
	// Truncate: the entries above last were removed from the log. None of them was committed.
	Truncate(last record.Index)
	// Replicated answers Group.AskReplicated, possibly before AskReplicated returns. Every entry up to
	// last is in the memory of a majority; none of them has to be durable anywhere. If Lead reports
	// another leader or term, or Truncate drops the entries, they can be lost. See replicated.go.
	Replicated(last record.Index)
	// CommittedByOthers: every entry up to last is committed and on the disks of a majority. Only
	// leaders get this call. Commit follows when this replica's disk has these entries, too. See
	// committed_by_others.go.
	CommittedByOthers(last record.Index)
	// Commit: every entry up to last is committed, and durable on this replica.
	Commit(last record.Index)
	// Lead: the role, the term, the leader or Ready changed.
	Lead(l Leadership)
	// Stopped is the last call. The disk failed, the log does not fit, or the replica was closed
	// (ErrStopped). In a group with other members, Lead reports before that this replica is not the
	// leader.
	Stopped(err error)

	// The other methods are for replicas that need entries which their leader does not have any more
	// (snapshot.go). Only the copying of Install does not run on the shard's loop.

	// Snapshot returns the state at a committed entry that is not below least and not below the last
	// mark. ErrNotYet means that there is none now. It is called again after a heartbeat, so the
	// machine should prepare one.
	Snapshot(least record.Index) (Snapshot, error)
	// Install copies the data of s to this disk in the background. It must not change the replica's
	// present state before Restore, so that a crash leaves the old state. It calls done once, from any
	// goroutine: with nil when everything is durable. Append, Truncate and Commit may be called in the
	// meantime.
	Install(s Snapshot, done func(error))
	// Restore follows a successful Install. From now on the log begins after s.Index, everything up to
	// it is committed, and there are no entries after it. Restore returns the data of the mark. The
	// journal gets the mark and s.ConfState in one write; after that a restart finds the new state.
	Restore(s Snapshot) (mark []byte)
	// Restored is called when that write is durable. The old state can be deleted.
	Restored()
	// Abandon follows a successful Install that is not used, because the log caught up by itself.
	Abandon()
}

// BaseStateMachine has the methods of a StateMachine that waits for Commit and creates no
// snapshots. Machines embed it and replace what they need. A replica that needs a snapshot waits
// forever.
type BaseStateMachine struct{}

// Replicated and CommittedByOthers do nothing: Commit follows.
func (BaseStateMachine) Replicated(record.Index)        {}
func (BaseStateMachine) CommittedByOthers(record.Index) {}

// Snapshot implements StateMachine: there is never one.
func (BaseStateMachine) Snapshot(record.Index) (Snapshot, error) { return Snapshot{}, ErrNotYet }

// Install implements StateMachine: it refuses every snapshot. So the other methods are not called.
func (BaseStateMachine) Install(_ Snapshot, done func(error)) { done(ErrNotYet) }
func (BaseStateMachine) Restore(Snapshot) []byte              { return nil }
func (BaseStateMachine) Restored()                            {}
func (BaseStateMachine) Abandon()                             {}

// Entry is one Raft entry. Data is nil for Raft's own entries (the empty entry of a term, changes
// of members). It belongs to the log and must not be changed.
type Entry struct {
	Index record.Index
	Term  uint64
	Data  []byte
}

// Leadership is the leader as far as this replica knows it.
type Leadership struct {
	Term    uint64
	Leader  int32 // broker id, -1 when unknown
	Leading bool  // this replica leads
	// Ready: this replica leads, the first entry of its term is committed, and no earlier leader can
	// still serve reads. So Commit has reported everything that was ever committed.
	Ready bool
}

// Snapshot replaces the log of a replica whose log ends before that of the leader begins.
type Snapshot struct {
	Index record.Index // of the last entry that it replaces
	Term  uint64
	// ConfState contains the members at Index. StateMachine.Snapshot need not set it.
	ConfState raftpb.ConfState
	// Data is the machine's state at Index, in the machine's own format, without what Install copies
	// from the sender.
	Data []byte
	// Node is the broker that sent the snapshot and from which Install copies.
	Node int32
}

// Member is one replica of a group as its leader sees it.
type Member struct {
	Replica uint64 `cbor:"1,keyasint,omitempty"`
	Voter   bool   `cbor:"2,keyasint,omitempty"` // in a joint configuration: of either set
	// Match is the last entry that is known to be durable on this member.
	Match record.Index `cbor:"3,keyasint,omitempty"`
	// Active: it answered within the last election timeout. In a quiesced group: its broker is up.
	Active bool `cbor:"4,keyasint,omitempty"`
	// Copying: it is installing a snapshot.
	Copying bool `cbor:"5,keyasint,omitempty"`
	// MayNeedCopy is also set between two offers of a snapshot. Other brokers do not get it.
	MayNeedCopy bool `cbor:"-"`
}
