package multiraft

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// Defaults and limits of Config.
const (
	TickEveryDefault = 50 * time.Millisecond
	// electionTicks and heartbeatTicks result in an election timeout of 0.5 to 1 s and five heartbeats
	// per second at the default tick. A leader that hears no majority for that long steps down.
	electionTicks  = 10
	heartbeatTicks = 4
	// staggerTicks is the time between the attempts of two replicas to replace a leader whose broker is
	// down. It is longer than an election takes, including the disk.
	staggerTicks = 3
	// quiesceTicks is how long a group has nothing to do before it is quiesced (quiesce.go).
	quiesceTicks = 60
	// snapshotTicks is the time after which a leader gives up a snapshot without an answer and sends a
	// newer one. A follower that is still installing ignores the new one.
	snapshotTicks = 40

	QueueMaxDefault = 4096
	// QueueWaitDefault is how long Do waits for space before it returns ErrBusy. It is a few flushes of
	// a slow disk.
	QueueWaitDefault = 50 * time.Millisecond

	// GroupBytesMaxDefault limits the uncommitted bytes of one group: some hundred batches of a busy
	// producer, or one of the largest size.
	GroupBytesMaxDefault = 64 << 20
	// PinnedBytesMaxDefault can be replayed in well under a second.
	PinnedBytesMaxDefault = 128 << 20
	// EntryBytesMaxDefault is half of the default size of a journal file.
	EntryBytesMaxDefault = 32 << 20

	// TermEnd is the first term that is not allowed, because Kafka's leader epoch is an int32.
	TermEnd = 1 << 31

	// batchesInFlightMax limits the batches of one shard that wait for a flush. Later writes collect in
	// the next batch, which goes to the journal as soon as one of them is answered.
	batchesInFlightMax = 8
	// standsAfter is the longest time that a flush takes on a working disk. Leaders should not change
	// because of each pause of a disk.
	standsAfter = time.Second
	// messageBytesMax limits one append message to a peer, inflightMessages and inflightBytes what is
	// sent to it without an acknowledgement.
	messageBytesMax  = 1 << 20
	inflightMessages = 256
	inflightBytes    = 16 << 20
	// keepBytesMax limits the entries below the mark that a group keeps in memory for a follower that
	// is a little behind. That costs less than a snapshot.
	keepBytesMax = 8 << 20
	// keepForCopyBytesMax is this limit while a follower installs a snapshot. Entries that are appended
	// in the meantime and not kept have to be copied next. Each round of copying takes some time by
	// itself, up to a second. A log that grows by more than the limit in this time would be copied
	// forever.
	keepForCopyBytesMax = 64 << 20

	// InstallsMaxDefault is how many replicas of a broker install a snapshot at the same time.
	InstallsMaxDefault = 4
)

// Config configures a Host or a Node.
type Config struct {
	// Node is this broker's id.
	Node int32
	// Shards is the number of loops; 0 is 1. A Host has a further one (routes.go).
	Shards int
	// Journal makes writes durable. Recovered is what it contained when it was opened, sorted by id.
	// The owner of the journal closes it after the host.
	Journal   Journal
	Recovered []journal.Group
	// OnDead is called once when the journal's disk has failed (journal.ErrDead). All groups of this
	// journal stop then. OnFlush is called after each flush of the journal, with its duration. Both are
	// called on the journal's loop, so they must not block. nil is allowed.
	OnDead  func(error)
	OnFlush func(took time.Duration)
	// Transport carries messages to other brokers. nil drops them, which is right if all groups have
	// one member.
	Transport Transport
	// Answers reports whether another broker answered a heartbeat that this one sent less than within
	// ago, and whether it reported that it hears this broker. Reads from quiesced leaders depend on it
	// (quiesce.go). nil is for hosts without heartbeats between brokers: then only PeerDown counts.
	Answers func(node int32, within time.Duration) bool
	// RoundTrip returns how long another broker takes to answer, 0 if that is unknown. Leaders request
	// longer leases of voters that are far away (lease.go). nil is allowed.
	RoundTrip func(node int32) time.Duration
	// OnOverload is called at each tick while this broker or another one is overloaded (doze.go). It
	// must not block. nil is allowed.
	OnOverload func()
	// TickEvery is the length of Raft's tick (0: TickEveryDefault). Followers notice a silent leader
	// after 10 to 20 ticks, or up to three times as many while answers are late. They notice a dead
	// broker when PeerDown is called.
	TickEvery time.Duration
	// QueueMax limits the tasks that wait at a shard. At this limit, Do waits for QueueWait and then
	// returns ErrBusy.
	QueueMax  int
	QueueWait time.Duration
	// GroupBytesMax limits the uncommitted bytes of one group, and Memory the entries of all groups. At
	// a limit, Propose returns ErrBusy. Memory nil: the host has its own, with MemoryDefault.
	GroupBytesMax int64
	Memory        *Memory
	// UnwrittenBytesMax limits this host's committed entries that Release has not dropped, since they
	// are in no segment yet. Above it, followers accept no more data. So a slow disk does not take the
	// memory of the others, nor that of the clients here. Uncommitted entries do not count: if each
	// broker waited for the others to accept them, none would go on. 0: only Memory limits them.
	// The entries of this host's leaders never take all of it (followersShare).
	UnwrittenBytesMax int64
	// PinnedBytesMax is the size of the live journal above which Pinning names the groups that keep
	// files in use (0: PinnedBytesMaxDefault). It limits what has to be replayed at a start.
	PinnedBytesMax int64
	// EntryBytesMax limits one proposal (0: EntryBytesMaxDefault). The journal must accept an entry of
	// this size.
	EntryBytesMax int
	// InstallsMax limits the replicas that install a snapshot at the same time (0: InstallsMaxDefault).
	// It is divided among Shards. The further loop of a Host gets as many as each of these.
	InstallsMax int
	// Log receives Raft's warnings; nil is slog.Default.
	Log *slog.Logger
	// Fault plants errors that the checkers of the simulation must find.
	Fault Fault
}

// Fault switches off safety rules. Only the zero value is safe for data.
type Fault struct {
	// AckBeforeFlush reports writes to Raft as durable before they are.
	AckBeforeFlush bool
	// ReplicatedAlone makes a leader report entries as held by a majority when only it has them.
	ReplicatedAlone bool
	// SkipTermCheck accepts messages from earlier terms as if they were from this one.
	SkipTermCheck bool
	// StaleReads serves reads without the confirmation of a majority, also on a leader that lost its
	// majority.
	StaleReads bool
	// WipedRejoins starts a replica that lost its log with the same id.
	WipedRejoins bool
	// Forward makes followers forward proposals to the leader.
	Forward bool
}

// Validate sets defaults and returns all errors at once.
func (c *Config) Validate() error {
	c.Shards = cmp.Or(c.Shards, 1)
	c.TickEvery = cmp.Or(c.TickEvery, TickEveryDefault)
	c.QueueMax = cmp.Or(c.QueueMax, QueueMaxDefault)
	c.QueueWait = cmp.Or(c.QueueWait, QueueWaitDefault)
	c.GroupBytesMax = cmp.Or(c.GroupBytesMax, GroupBytesMaxDefault)
	c.EntryBytesMax = cmp.Or(c.EntryBytesMax, EntryBytesMaxDefault)
	c.PinnedBytesMax = cmp.Or(c.PinnedBytesMax, PinnedBytesMaxDefault)
	c.InstallsMax = cmp.Or(c.InstallsMax, InstallsMaxDefault)
	if c.Memory == nil {
		c.Memory = NewMemory(MemoryDefault)
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	var faults []error
	if c.Journal == nil {
		faults = append(faults, errors.New("no Journal is given"))
	}
	if c.Shards < 0 || c.Shards > 1024 {
		faults = append(faults, fmt.Errorf("number of Shards %d: want 1 to 1024", c.Shards))
	}
	if c.QueueMax < 0 || c.QueueWait < 0 || c.TickEvery < 0 || c.InstallsMax < 0 {
		faults = append(faults, errors.New("bounds QueueMax, QueueWait, TickEvery and InstallsMax must not be negative"))
	}
	if c.GroupBytesMax < 0 || c.Memory.max <= 0 {
		faults = append(faults, errors.New("GroupBytesMax must not be negative, and the limit of Memory must be above 0"))
	}
	if len(faults) > 0 {
		return fmt.Errorf("multiraft configuration: %w", errors.Join(faults...))
	}
	return nil
}

// Journal is the part of journal.Journal that this package needs. It has one caller at a time.
type Journal interface {
	// Append adds a write, and Flush makes all of them durable. Append returns ErrFull if there is no
	// space for the write. Any other error is final.
	Append(w journal.Write) error
	Flush() error
	// Full reports that no more entries with data should be accepted. Those that were accepted before
	// may still be appended.
	Full() (bool, error)
	// Prepare does one bounded step of the journal's own work while nothing waits for a flush. It
	// reports whether there is more to do.
	Prepare() (more bool, err error)
	// LiveBytes is the size of the files that are in use. Pinning returns up to limit groups that keep
	// the oldest of them in use.
	LiveBytes() int64
	Pinning(limit int) []record.PartitionID
	// Capacity is the size of the files that are used again and again.
	Capacity() int64
	// Relocate writes the uncommitted entries of a group again, to the newest file (relocate.go). It
	// reports false if it has not written them.
	Relocate(id record.PartitionID, entries []raftpb.Entry) (relocated bool, err error)
}

var _ Journal = (*journal.Journal)(nil)

// Errors, and what a caller does about them.
var (
	// ErrNotLeader: answer NOT_LEADER_OR_FOLLOWER. Nothing has changed. The error is a *NotLeaderError,
	// which contains the leader.
	ErrNotLeader = errors.New("replica does not lead its group")
	// ErrDropped: Raft refused the proposal, because a transfer of leadership is in progress or the
	// replica was removed. Nothing has changed; retry.
	ErrDropped = errors.New("proposal was dropped")
	// ErrBusy: a queue or the memory is at its limit. Nothing has changed; retry.
	ErrBusy = errors.New("replication is over its queue or memory bound")
	// ErrFull: the journal has no space. Nothing has changed; retry.
	ErrFull = journal.ErrFull
	// ErrTooLarge: the entry does not fit into a journal file. Refuse the batch.
	ErrTooLarge = journal.ErrTooLarge
	// ErrStopped: the group is not here, or its replica has stopped.
	ErrStopped = errors.New("replica is stopped")
	// ErrMissing: this disk should have the replica's log, but does not. The replica must not answer
	// anything. The controller removes it and adds a new one.
	ErrMissing = errors.New("replica's log is not on this disk")
	// ErrRemoved: the members of the group have removed this replica. Its files can be deleted.
	ErrRemoved = errors.New("replica was removed from its group")
	// ErrNotYet: a snapshot cannot be created now.
	ErrNotYet = errors.New("no snapshot can be made yet")
	// ErrTransfer: leadership was not transferred, or went to another replica; retry.
	ErrTransfer = errors.New("leadership was not transferred")
)

// NotLeaderError is an ErrNotLeader with the present leader, so that clients can be redirected
// (KIP-951).
type NotLeaderError struct {
	Group  record.PartitionID
	Term   uint64
	Leader int32 // broker id, -1 when unknown
}

func (e *NotLeaderError) Error() string {
	return fmt.Sprintf("%v: group %s, term %d, leader %d", ErrNotLeader, e.Group, e.Term, e.Leader)
}

// Is makes errors.Is(err, ErrNotLeader) hold.
func (e *NotLeaderError) Is(target error) bool { return target == ErrNotLeader }

// GroupConfig configures one replica.
type GroupConfig struct {
	ID record.PartitionID
	// Replica is this replica's Raft id. The controller assigns each id once. It is never 0.
	Replica uint64
	// Origin is how a replica starts that the journal does not know.
	Origin Origin
	// Voters are the members of a group that is Founding; nil means only this replica. A group that the
	// journal knows has its members from there, a joining replica gets them from the leader.
	Voters []uint64
	// NodeOf returns the broker of a replica; nil knows only this one.
	NodeOf func(replica uint64) (int32, bool)
	// Order returns the replicas in the order in which they should become leader. Without a leader they
	// start elections one after the other in this order, so the first one that is up wins. nil: an
	// order that differs from group to group.
	Order        func() []uint64
	StateMachine StateMachine
	// OnLead is called after each StateMachine.Lead, and after StateMachine.Stopped, when this replica
	// does not lead any more. It is called on the shard's loop, so it must not block. nil is allowed.
	OnLead func(Leadership)
	// Sum is journal.Write.Sum for the data of this group's proposals. If it is nil, the journal reads
	// the data. It is called on the journal's loop.
	Sum func(sum uint32, data []byte) uint32
	// Prompt: clients wait for the state machines of followers. So followers are told of every commit
	// at once, even while the group is busy (delayed_commits.go).
	Prompt bool
	// Essential: the group's entries pass those that wait for space in a full journal (priority.go).
	// They must be few. The controller needs that, because it deletes topics. Its users check only
	// Ready, so the leader loses that after a stall (unconfirmed.go), and its timeouts never grow.
	Essential bool
	// CopiesFirst: all users depend on the group, so its install passes those that wait. It never
	// dozes, and shares its loop only with such groups and essential ones.
	CopiesFirst bool
	// FloorTerm: the terms of a group that the journal does not know begin above this one. A restore
	// sets it to the highest leader epoch in the bucket.
	FloorTerm uint64
	// Mark is where the log of a restored group begins, nil for a new group. It is used only if the
	// journal does not know the group.
	Mark *journal.CheckpointMark

	halted *HaltedReplica // set by the host if the replica was halted in this process
}

// Origin is how a replica starts that the journal does not know. If the journal knows it, the
// replica continues from there, whatever its Origin.
type Origin uint8

const (
	// Founding: the group is new, and Voters are its first members. This broker never ran the replica,
	// or only for so short a time that no vote or acknowledgement was sent.
	Founding Origin = iota
	// Joining: the group exists. The replica knows no members, does not vote, and waits for the
	// leader's snapshot.
	Joining
	// Resuming: this disk had the replica. If the journal does not know it, Start returns ErrMissing.
	Resuming
)
