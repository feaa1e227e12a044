package partition

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/internal/cleaner"
	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

const (
	// PendingBytesMaxDefault limits one partition's bytes that are in no segment yet: a few batches of
	// the largest size.
	PendingBytesMaxDefault = 64 << 20
	// ProducerExpirationDefault is Kafka's producer.id.expiration.ms.
	ProducerExpirationDefault = 24 * time.Hour
	// chunkBytesMax is how many bytes WriteSegments writes at once. It is large enough to use the full
	// speed of the disk, and small enough to release memory in steps.
	chunkBytesMax = 4 << 20
)

// Config opens a Partition.
type Config struct {
	ID    record.PartitionID
	Topic string // for messages and logs
	// Identity is stored in every file.
	Identity segment.Identity
	Host     Host
	FS       disk.FS
	// Dir is used by this partition only.
	Dir   string
	Cache *segment.Cache // shared by the partitions of one disk; may be nil
	// Shared has the shared files of the journal that has the group. With nil, segments copy every
	// batch.
	Shared *shared.Store
	// SideBySide is segment.Config's.
	SideBySide func(n int, do func(i int))
	// Mark is the group's mark from the journal (multiraft.Host.Recovered); nil if the journal does not
	// have the group.
	Mark *journal.CheckpointMark
	// Restored is the state of a partition that is restored from a bucket. It is used if Mark is nil.
	Restored *RestoredState
	// Remote reads what only the bucket has; nil for a topic without tiering. SetRemote changes it.
	Remote   Remote
	Settings topicconfig.Settings
	// BrokerState marks a log from which brokers load their own state, such as the offsets of groups.
	// Its segments stay on this disk although the bucket has them, so that a load needs no bucket.
	BrokerState bool
	// Budget is shared by all partitions of the broker.
	Budget *Budget
	// PendingBytesMax limits this partition's bytes that are in no segment yet (0:
	// PendingBytesMaxDefault). Above it appends wait (append_queue.go).
	PendingBytesMax int64
	// ProducerExpiration is how long an idle producer is remembered
	// (0: ProducerExpirationDefault).
	ProducerExpiration time.Duration
	// ProducerExpirationMin, if not nil, returns a lower bound for it. It must not block.
	ProducerExpirationMin func() time.Duration
	Now                   func() time.Time
	// Wake is called when the first record waits for a WriteSegments, and when anything but time may
	// have made that step due (Partition.Due). It must not block, or call the partition. May be nil.
	Wake func()
	// Sealed is called when WriteSegments has sealed a segment. It must not block. May be nil.
	Sealed func()
	// Fenced reports whether a newer incarnation of the cluster owns the bucket. Then nothing is
	// acknowledged any more. nil: never.
	Fenced func() bool
	// Stopped reports whether a promote has stopped the cluster's writes. Then nothing is appended,
	// but batches that are in the log are still acknowledged. nil: never.
	Stopped func() bool
	// Closed returns an error if the topic accepts no records, because it is being unmounted or is
	// gone. Then only the markers of transactions are appended. nil: never.
	Closed func() error
	// Link returns the topic's state in its cluster link (mirror.go). nil: it has none.
	Link func() logio.LinkState
	// CheckSpace returns an error if the disks have no space for the records of clients. What the
	// broker itself writes is still appended, unless it sets NeedsSpace. nil: they always have.
	// The user is empty if it is unknown, and for clients without a login.
	CheckSpace func(user string, bytes int, internal bool) error
	// ReserveSpace is called just before such records enter the log, and with the negative size if
	// that fails. After logio.ErrBusy the batch waits; other errors refuse it. It may be nil.
	ReserveSpace func(user string, bytes int64) error
	// Admit waits for one step of a client (multiraft.Host.ProposalDelay). It may be nil.
	Admit func(fair.Client)
	// Congested is multiraft.Host.Congested. It may be nil.
	Congested func() bool
	// CheckRewrite returns an error if compaction must give up a copy of segments for lack of disk
	// space. It gets the bytes of the originals, and of the copy so far. It may be nil.
	CheckRewrite func(original, copied int64) error
	// CheckCopy can end a copy from the leader for lack of disk space; Raft then tries again. It gets
	// the local bytes that the copy will replace, and the bytes of the copy so far. It may be nil.
	CheckCopy func(replaced, copied int64) error
	// CheckTrim can refuse a Trim for lack of disk space, except with BrokerState. It may be nil.
	CheckTrim func() error
	// LastSpace reports that the disk is too full to seal tiny segments often. It must not
	// block, and may be nil.
	LastSpace func() bool
	// InSync returns how many replicas there are and how many of them are up, this one included, as far
	// as this broker knows. acks=all is refused if fewer than min.insync.replicas are up. nil: all are
	// up.
	InSync func() (up, replicas int)
	// Pin returns the offset that retention must not pass, since the table has not read the records
	// yet; false for none. May be nil.
	Pin func() (record.Offset, bool)
	// Source reads the segments of other brokers' replicas. If it is nil, a replica that lacks entries
	// which its leader has removed cannot catch up.
	Source SegmentSource
	// Replicas returns the brokers that are up and have another replica of this partition. Damaged
	// segments are repaired from them. May be nil.
	Replicas func() []int32
	// Corruption is shared by all partitions of the broker; nil counts for this one only.
	Corruption *Corruption
	// Background runs a task on a goroutine of the caller, which cancels ctx when it closes, and waits
	// for the task. It does not block. If it is nil, the task runs at once, as a simulation in one
	// goroutine needs it.
	Background func(task func(ctx context.Context))
	// Wait blocks until done is closed, and returns an error if ctx ends first. nil does just that. A
	// simulation in one goroutine advances its world instead.
	Wait func(ctx context.Context, done <-chan struct{}) error
	// After calls fn once when d has passed, on any goroutine; nil is time.AfterFunc.
	After func(d time.Duration, fn func())
	Log   *slog.Logger // nil is slog.Default
	// Fault plants errors that the simulation's checkers must catch.
	Fault Fault
}

// Fault switches off rules. Only the zero value is safe for data.
type Fault struct {
	// AckUncommittedDuplicates answers a duplicate before the original is committed.
	AckUncommittedDuplicates bool
	// TrimBeforeArchived lets local retention pass the archived end.
	TrimBeforeArchived bool
	// KeepProducers leaves the producers as they are when a truncation rolls
	// the log back.
	KeepProducers bool
	// AppendAnywhere lets a replica append that does not lead.
	AppendAnywhere bool
	// ShowUnconfirmed lets a leader answer before its term is confirmed.
	ShowUnconfirmed bool
	// StableAhead shows readers of committed data open transactions.
	StableAhead bool
	// Compact makes compaction remove too much.
	Compact cleaner.Fault
}

// RestoredState is the state of a partition that continues at Next, and whose earlier records are
// in a bucket only.
type RestoredState struct {
	Next     record.Offset // the first offset that this log will write
	LogStart record.Offset
	Archived record.Offset // end of what the manifest covers; equal to Next or below
	Manifest uint64
	Epochs   []logio.EpochStart
	// Producers is the producer snapshot at Next, in the form of History; nil if there is none.
	Producers []byte
	// FloorTerm is the highest leader epoch in the bucket. The terms of the new group begin above it.
	FloorTerm uint64
}

// Remote reads the part of a tiered log that is in the bucket.
type Remote interface {
	// Read returns whole batches, beginning with the one that contains r.Offset, and where their bytes
	// came from. It ignores Isolation and CurrentEpoch.
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
	// Find returns the first record at or above from that is not older than ts; Offset -1 if there is
	// none.
	Find(ctx context.Context, from record.Offset, ts int64) (logio.FoundOffset, error)
	// FindMax returns the first record of [from, end) with the greatest timestamp; Offset -1 if there
	// is none, or none as new as atLeast.
	FindMax(ctx context.Context, from, end record.Offset, atLeast int64) (logio.FoundOffset, error)
	// Keep returns the base offset of the oldest segment that retention keeps. From the front, it skips
	// segments whose newest timestamp is below olderThan (ms; negative: no limit), and segments that
	// are not needed to keep bytesMax bytes (negative: no limit). If it skips all, it returns the end
	// of the archived log. It deletes nothing. log has the partition's offsets.
	Keep(ctx context.Context, log logio.Offsets, olderThan, bytesMax int64) (record.Offset, error)
	// Holds returns the exclusive end up to which the bucket has every object of [from, to), or from if
	// it lacks the first one. It asks the bucket for each object.
	Holds(ctx context.Context, from, to record.Offset) (record.Offset, error)
}

// Validate sets the defaults. Its error names everything that is wrong.
func (c *Config) Validate() error {
	var faults []error
	need := func(ok bool, what string) {
		if !ok {
			faults = append(faults, errors.New(what))
		}
	}
	need(c.Host != nil, "Host is nil")
	need(c.FS != nil, "FS is nil")
	need(c.Dir != "", "Dir is empty")
	need(c.Now != nil, "Now is nil")
	need(c.Budget != nil, "Budget is nil")
	need(c.PendingBytesMax >= 0, "PendingBytesMax is negative")
	need(c.ProducerExpiration >= 0, "ProducerExpiration is negative")
	if c.Wake == nil {
		c.Wake = func() {}
	}
	if c.PendingBytesMax == 0 {
		c.PendingBytesMax = PendingBytesMaxDefault
	}
	if c.ProducerExpiration == 0 {
		c.ProducerExpiration = ProducerExpirationDefault
	}
	if c.After == nil {
		c.After = func(d time.Duration, fn func()) { time.AfterFunc(d, fn) }
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.Corruption == nil {
		c.Corruption = new(Corruption)
	}
	c.Identity.Partition = c.ID
	if len(faults) > 0 {
		return fmt.Errorf("configure partition %s-%d: %w", c.Topic, c.ID.Partition, errors.Join(faults...))
	}
	return nil
}

// Host runs the partition's group: a multiraft.Host (OnHost), or a shard that a simulation advances
// (OnNode).
type Host interface {
	// Do runs task on the group's shard loop, after the earlier tasks of the same caller.
	Do(id record.PartitionID, task func(Group)) error
	// DoWithin is Do for a caller that prefers to wait when the queue is full.
	DoWithin(id record.PartitionID, wait time.Duration, task func(Group)) error
	// Unconfirmed reports that the last call of Lead may be out of date, since the group's lease has
	// ended or its shard loop is late.
	Unconfirmed(id record.PartitionID) bool
	// AwaitMajority reports whether a majority has confirmed the leader after a request arrived.
	AwaitMajority(ctx context.Context, id record.PartitionID, a logio.Arrival) bool
}

// Group is the partition's Raft group. It may be used inside a task only.
type Group interface {
	Leadership() multiraft.Leadership
	// Propose appends data to the log. It has called StateMachine.Append with it when it returns.
	Propose(data []byte) (record.Index, error)
	// PairCrowded reports that groups of two already await much from the only follower.
	PairCrowded(bytes int) bool
	// AskReplicated asks for a call of Replicated when an entry is in the memory of a majority. If
	// Commit comes first, there may be no such call.
	AskReplicated(index record.Index)
	// ReadIndex calls done once a majority has confirmed that this replica
	// leads, or with the reason why not.
	ReadIndex(done func(record.Index, error))
	// Release tells the group that all entries up to the mark are in synced segments.
	Release(m journal.CheckpointMark)
}
