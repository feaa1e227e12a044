// Package logio holds the requests, answers and errors of a partition's log, so
// that its implementations (broker/log/partition, readreplica) and its readers and
// writers (broker/kafka, broker/coordinator/group, tiering, iceberg) need not know each
// other. It has no behaviour.
package logio

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// Errors of a log. broker/kafka turns each into one Kafka code; they are
// wrapped with the facts a user needs.
var (
	ErrUnknownPartition = errors.New("partition is not on this broker")
	ErrNotLeader        = errors.New("this broker does not lead the partition")
	ErrOffsetOutOfRange = errors.New("offset is outside the log")
	// ErrNotAvailable: a new leader does not know its high watermark yet, or
	// state is still loading. Clients retry.
	ErrNotAvailable = errors.New("offset is not available yet")
	// ErrLeaseEnded is the ErrNotAvailable of a leader whose heartbeats are late. Usually it goes on in
	// the same epoch a moment later.
	ErrLeaseEnded   = fmt.Errorf("%w: no majority has confirmed this leader for a moment, and another one may have been elected", ErrNotAvailable)
	ErrFencedEpoch  = errors.New("leader epoch is older than the partition's")
	ErrUnknownEpoch = errors.New("leader epoch is newer than the partition's")

	ErrOutOfOrderSequence   = errors.New("sequence number is out of order")
	ErrInvalidProducerEpoch = errors.New("producer epoch is older than the newest seen")
	ErrInvalidTxnState      = errors.New("batch does not match the state of the producer's transaction")
	// ErrCoordinatorFenced: a marker comes from a transaction coordinator that was
	// replaced. Whoever sent it stops.
	ErrCoordinatorFenced = errors.New("transaction coordinator is older than the newest seen")
	// ErrNotVerified: a transaction ended while its coordinator was asked about a
	// batch. Asked again, the coordinator knows.
	ErrNotVerified      = errors.New("the transaction of the batch is not verified")
	ErrTooLarge         = errors.New("record batch is larger than max.message.bytes")
	ErrInvalidTimestamp = errors.New("timestamp is outside the topic's limits")
	ErrInvalidRecord    = errors.New("record is not valid for this topic")

	// ErrNotEnoughReplicas: fewer replicas are up than min.insync.replicas;
	// nothing was appended. Retriable.
	ErrNotEnoughReplicas = errors.New("fewer replicas are up than min.insync.replicas")
	// ErrTooManyProducers: the broker has no memory for a new producer id of this client; nothing was
	// appended. Retriable.
	ErrTooManyProducers = errors.New("the broker remembers too many producer ids")
	// ErrTooManyAborts: the broker has no memory for more aborted transactions of this client;
	// nothing was appended. Retriable.
	ErrTooManyAborts = errors.New("the broker remembers too many aborted transactions of this user")
	// ErrNotChecked: the topic's policy cannot be applied at the moment; nothing was appended.
	// Retriable.
	ErrNotChecked = errors.New("the topic's policy cannot be applied now")
	// ErrBusy: a queue or memory bound is reached; retriable.
	ErrBusy = errors.New("broker has reached a memory or queue limit")
	// ErrStorage: the disk failed or is full, or the bucket is needed and
	// unreachable; retriable on another leader or later.
	ErrStorage = errors.New("storage error")
	// ErrFenced: a newer incarnation of the cluster owns the bucket; this one
	// must not ack.
	ErrFenced = errors.New("a newer incarnation of this cluster owns the bucket")
	// ErrReadOnly: the log takes no records here: it is a read replica, or a rehearsed restore.
	ErrReadOnly = errors.New("partition is read-only")
	ErrClosed   = errors.New("partition is closed")
)

// BatchError is why a batch was refused, and for which of its records.
type BatchError struct {
	Err error // why, for the first of Records
	// Records are those at fault for the same reason, by their place in the batch from 0
	// on, ascending. There may be more of them.
	Records []int32
	// Reasons is nil, or has a reason for each of Records. These may differ then.
	Reasons []string
}

func (e *BatchError) Error() string { return e.Err.Error() }
func (e *BatchError) Unwrap() error { return e.Err }

// Acks is when a producer is answered.
type Acks int16

// The values of Kafka's acks.
const (
	AcksNone   Acks = 0
	AcksLeader Acks = 1
	AcksAll    Acks = -1
)

// AppendRequest is one record batch to append.
type AppendRequest struct {
	// Batch has passed record.Batch.Check. The log owns its memory from now on
	// and stamps base offset and leader epoch in place; no other code may write to it.
	Batch record.Batch
	Acks  Acks
	// SentBytes, unless 0, is the size of the batch before the topic's masks changed it.
	SentBytes int
	// Refusal, unless nil, is why the batch must not be appended, and Batch is only its header. The log
	// answers with this error, unless it has the batch already: then the producer gets its offset.
	Refusal error
	// ConfigVersion is that of the topic's properties under which the batch was checked. The log
	// answers ErrNotChecked if it knows a later policy. That does not apply to Internal appends.
	ConfigVersion uint64
	// Client is who sent the batch. Clients take turns where a batch needs much work.
	Client fair.Client
	// Internal appends (coordinators, transaction markers) may write control
	// batches and internal topics.
	Internal bool
	// Mirrored appends come from a cluster link. The batch has no producer, may have gaps, and must
	// begin at the log's end. The topic's rules for sizes, times, keys and codecs do not apply.
	Mirrored bool
	// NeedsSpace makes a full disk refuse an Internal append, like that of a client.
	NeedsSpace bool
	// Epoch, unless 0, is the only leader epoch in which the batch may be appended:
	// the one in which a coordinator read its state from the log.
	Epoch record.LeaderEpoch
	// Guard, unless zero, is of a batch of a transaction that was not open in the
	// log when its coordinator was asked.
	Guard Guard
	// Raised and Began are a marker's.
	Raised bool
	Began  int64
	// Waits, unless nil, gets about the size of Batch when it begins to wait for room in the log, and
	// the negative size when that ends. It must not block.
	Waits func(bytes int)
	// Done is called exactly once, from a loop of the log: it must not block.
	Done func(AppendResult)
}

// LinkState is what a broker knows about the cluster link of a topic.
type LinkState struct {
	Linked   bool // the topic belongs to a link
	Mirrored bool // it is not cut over, so its offsets are those of the source
	Copying  bool // the link may append
	// ConfigVersion is that of the topic in this state.
	ConfigVersion uint64
}

// Guard covers the time between the question whether a partition is in a transaction
// and the append of its first batch there.
type Guard struct {
	ID    uint64 // of Partition.Guard, before the question
	Began int64  // Marker.Began, as the coordinator answered
	// Client is the sender of a TxnOffsetCommit. The group coordinator appends in its name.
	Client fair.Client
}

// BeganTag is the tagged field by which brokers tell each other Marker.Began, as
// eight bytes, in Kafka's messages: with the answer to AddPartitionsToTxn, and with
// the markers of WriteTxnMarkers.
const BeganTag = 10_000

// ReplayTag is a tagged field of a Produce request, without content. It says that the records were
// stored before, so that a policy leaves the hashes in them as they are.
const ReplayTag = 10_010

// PlacesTag is the tagged field for Marker.Places.
const PlacesTag = 10_003

// StoredBatchesTag is a tagged field of a Fetch, without a value. The answer then also has the
// batches that compaction has emptied, so its offsets have no gap. Other consumers do not get them.
const StoredBatchesTag = 10_022

// Marker ends a transaction of a producer in one partition.
type Marker struct {
	ProducerID       int64
	ProducerEpoch    int16
	Commit           bool
	CoordinatorEpoch int32
	// LeaderEpoch is AppendRequest.Epoch.
	LeaderEpoch record.LeaderEpoch
	// Raised: no batch of the transaction has this epoch, they all have older
	// ones. An open transaction of this epoch is a later one, and goes on.
	Raised bool
	// MayRaise: the marker was read from a log that did not know its producer before, so Raised
	// is not known.
	MayRaise bool
	// Began tells the transaction from the producer's next, which may have the same
	// epoch and began later; 0 is not known.
	Began int64
	// Places names the partitions of the transaction, in the form of package txn; empty is
	// not known. A restore finds by it the marker that a partition lacks.
	Places string
	// Written is when a marker that was read from a log was written there, in ms since the
	// Unix epoch.
	Written int64
	// User owns the transaction, if its coordinator knows that. It is neither sent nor stored.
	User string
}

// OpenTransaction is a transaction that is open in a log, and when it began by its coordinator's
// clock, in ms since the Unix epoch (Marker.Began).
type OpenTransaction struct {
	ProducerID  int64
	FirstOffset record.Offset
	Began       int64
}

// TxnPosition orders the transactions of one producer: by the epoch of their batches, and then by
// when they began, in ms since the Unix epoch.
type TxnPosition struct {
	Epoch int16 `json:"epoch"`
	Began int64 `json:"began"`
}

// ProducerState is what a partition knows of an idempotent producer.
type ProducerState struct {
	ID               int64
	Epoch            int16
	LastSequence     int32 // -1 for none
	LastTimestamp    int64 // of its last batch, -1 for none
	CoordinatorEpoch int32 // of its newest marker, -1 for none
	// TxnStart is where its open transaction begins, -1 without one.
	TxnStart record.Offset
	// Ended is when the last transaction began that has ended in this epoch, as its
	// marker says; 0 is not known.
	Ended int64
	// Began is when the open transaction began; 0 is not known. The log itself does not say.
	Began int64
}

// AppendResult answers an append.
type AppendResult struct {
	Err error
	// BaseOffset is the first record's offset; for a duplicate the original's.
	BaseOffset record.Offset
	// AppendTime is milliseconds since the Unix epoch with LogAppendTime, else -1.
	AppendTime int64
	LogStart   record.Offset
}

// Isolation is how far a reader sees.
type Isolation int8

// ReadUncommitted stops at the high watermark, ReadCommitted at the last
// stable offset.
const (
	ReadUncommitted Isolation = 0
	ReadCommitted   Isolation = 1
)

// ReadRequest requests whole batches from the one that holds Offset on.
type ReadRequest struct {
	Offset    record.Offset
	Isolation Isolation
	// BytesMax bounds the answer; the first batch is given whole whatever its
	// size if MinOne, else nothing is given when it does not fit.
	BytesMax int
	MinOne   bool
	// CurrentEpoch is the leader epoch the client believes in, -1 for unknown.
	CurrentEpoch record.LeaderEpoch
	// Follower: a replica that does not lead may answer too, up to what it
	// knows to be committed.
	Follower bool
	// WithoutLease lets a leader answer at once although its lease has ended. Like a follower, it then
	// returns committed records, but may lack the newest ones.
	WithoutLease bool
	// Bucket says how to read records that only the bucket has.
	Bucket BucketMode
	// Reserve, if not nil, is called before a large first batch that exceeds BytesMax is read from the
	// disk, the bucket or another broker. It may wait for memory. If it returns false, the read returns
	// nothing. A second call in one read replaces the first.
	Reserve func(ctx context.Context, bytes int) bool
}

// LargeChunkBytes is twice the size of a usual chunk. Only a large batch makes a larger one.
const LargeChunkBytes = 2 << 20

// AdmitChunk reports whether the read may load so many bytes at once. It calls Reserve for a large
// chunk, and so it may wait.
func (r *ReadRequest) AdmitChunk(ctx context.Context, bytes int) bool {
	return r.Reserve == nil || bytes <= max(r.BytesMax, LargeChunkBytes) || r.MinOne && r.Reserve(ctx, bytes)
}

// BucketMode is a way to read records that only the bucket has.
type BucketMode uint8

const (
	// WaitForBucket reads them like all others.
	WaitForBucket BucketMode = iota
	// SkipBucket does not read them, and sets ReadResult.Cold.
	SkipBucket
	// WholeChunks returns all that the read has loaded, so that no byte has to be loaded twice. The
	// result can exceed BytesMax by a chunk. It ends with the first chunk that was not cached.
	WholeChunks
)

// Source is where bytes of a read came from; for metrics and the demo.
type Source uint8

const (
	FromMemory Source = iota
	FromDisk
	FromCache // the disk cache of bucket chunks
	FromBucket
	sources
)

// SourceCount is the number of sources, for arrays indexed by Source.
const SourceCount = int(sources)

func (s Source) String() string { return [...]string{"memory", "disk", "cache", "bucket"}[s] }

// ReadResult is what a read found. Batches are whole record batches, in
// order, to be written one after the other; they are read-only.
type ReadResult struct {
	Offsets Offsets
	Batches [][]byte
	Aborted []AbortedTxn // for ReadCommitted
	// Followed: a replica that does not lead gave this answer.
	Followed bool
	// Cold: the request is valid and has SkipBucket, and only the bucket has its first batch.
	Cold  bool
	Bytes [SourceCount]int64
	// Release, if not nil, may be called once when Batches is no longer in use. Other reads then
	// reuse the memory.
	Release func()
}

// Size is the number of bytes in Batches.
func (r *ReadResult) Size() int {
	n := 0
	for _, b := range r.Batches {
		n += len(b)
	}
	return n
}

// AbortedTxn: records of ProducerID from FirstOffset on, up to its abort
// marker, are not to be shown.
type AbortedTxn struct {
	ProducerID  int64
	FirstOffset record.Offset
	// LastOffset is the abort marker's offset.
	LastOffset record.Offset
}

// Offsets are a partition's marks. LogStart is inclusive, the others exclusive ends.
type Offsets struct {
	LogStart      record.Offset
	LocalLogStart record.Offset // oldest on the hot tier
	Archived      record.Offset // end of what a checked manifest covers; 0 if not tiered
	LastStable    record.Offset
	HighWatermark record.Offset
	LogEnd        record.Offset
	Epoch         record.LeaderEpoch
}

// End is where a reader of the given isolation stops.
func (o Offsets) End(i Isolation) record.Offset {
	if i == ReadCommitted {
		return o.LastStable
	}
	return o.HighWatermark
}

// Kafka's special timestamps in ListOffsets.
const (
	TimeLatest        = -1
	TimeEarliest      = -2
	TimeMaxTimestamp  = -3
	TimeEarliestLocal = -4
	TimeLatestTiered  = -5
)

// FoundOffset answers a look-up by time. Offset -1 is "none".
type FoundOffset struct {
	Offset    record.Offset
	Timestamp int64
	Epoch     record.LeaderEpoch
}

// EpochEnd answers OffsetForLeaderEpoch: the largest epoch not above the asked
// one, and the offset where it ends. Epoch -1 is "unknown".
type EpochEnd struct {
	Epoch record.LeaderEpoch
	End   record.Offset
}

// EpochStart is one line of a leader-epoch history: Epoch's first record is at Start.
type EpochStart struct {
	Epoch record.LeaderEpoch
	Start record.Offset
}
