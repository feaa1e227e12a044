package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// remoteTimeout bounds one question for the offsets of a log on another broker. confirmTimeout
// replaces it if that broker may have to wait for a majority. A load waits twice as long, so the
// partitions that have answered still reach the table.
const remoteTimeout, confirmTimeout = 2 * time.Second, 5 * time.Second

// largeAnswerBytesMax admits two batches of the largest size on their way to other brokers. Each
// is copied twice on that way.
const largeAnswerBytesMax = 48 << 20

// Replica is a partition's log as this broker has it: a broker/log/partition.
type Replica interface {
	translate.Source
	Name() string
	Leadership() multiraft.Leadership
	// Marks returns the replica's own offsets, whether it leads or not.
	Marks() (o logio.Offsets, leading bool)
}

// Logs decides which tables this broker writes, and from which logs it reads a topic's partitions.
// It starts no goroutines and reads no clock, so that the simulation can run it.
type Logs struct {
	// Replica returns this broker's replica of a partition, and false if it has none.
	Replica func(record.PartitionID) (Replica, bool)
	// BucketEnd returns how far the bucket holds a partition, as its leader told this broker, and
	// false if it has not.
	BucketEnd func(record.PartitionID) (record.Offset, bool)
	// Remote reads a partition from its leader.
	Remote func(record.PartitionID) translate.Source
	// Fault is planted by tests. The zero value is correct.
	Fault Fault
}

// Fault is a planted error, by which tests of the simulation show that they would catch it.
type Fault struct {
	// TrustLateReplica takes the end of a replica that lacks records for the end of the log.
	TrustLateReplica bool
}

// Writes reports whether this broker is the regular writer of a topic's table: it leads the topic's
// first partition.
func (l *Logs) Writes(topic record.TopicID) bool {
	r, ok := l.Replica(record.PartitionID{Topic: topic})
	return ok && r.Leadership().Ready
}

// Sources returns a topic's partitions as a committer on this broker reads them: logs that this
// broker leads, its replicas of logs that others lead, and for the rest the leaders' own.
func (l *Logs) Sources(topic record.TopicID, partitions int32) []translate.Source {
	out := make([]translate.Source, 0, partitions)
	for n := range partitions {
		out = append(out, l.Source(record.PartitionID{Topic: topic, Partition: n}))
	}
	return out
}

// Source returns one of Sources.
func (l *Logs) Source(id record.PartitionID) translate.Source {
	switch r, ok := l.Replica(id); {
	case !ok:
		return l.Remote(id)
	case r.Leadership().Leading:
		return leaderLog{r}
	default:
		return followerLog{r, l}
	}
}

// leaderLog is a log that this broker leads. It needs no lease, which an overloaded cluster may
// lack for minutes. A committer already expects offsets that are as old as a follower's. Only a
// reader's goal needs the newest ones (leaderOffsets).
type leaderLog struct{ translate.Source }

// Offsets implements translate.Source.
func (l leaderLog) Offsets() (logio.Offsets, error) {
	o, err := l.Source.Offsets()
	if errors.Is(err, logio.ErrLeaseEnded) {
		return o, nil
	}
	return o, err
}

// Read implements translate.Source.
func (l leaderLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	r.WithoutLease = true
	return l.Source.Read(ctx, r)
}

// leaderOffsets returns offsets of a partition that include all records that were acknowledged
// before since. If the leader has no lease, it waits for a majority.
func (t *Tables) leaderOffsets(ctx context.Context, id record.PartitionID, since time.Time) (logio.Offsets, error) {
	if r, ok := t.cfg.Replica(id); ok && r.Leadership().Leading {
		return confirmedOffsets(ctx, r, since)
	}
	ctx, stop := context.WithTimeout(ctx, confirmTimeout)
	defer stop()
	res, err := remoteLog{t, id}.ask(ctx, rpc.ReadRequest{ID: id, Offset: rpc.OffsetsConfirmed})
	return res.Offsets, err
}

func confirmedOffsets(ctx context.Context, log translate.Source, since time.Time) (logio.Offsets, error) {
	return logio.AwaitOffsets(logio.WithArrival(ctx, logio.Arrival{At: since, Wait: confirmTimeout}), log)
}

// followerLog is a log that another broker leads, read from the replica here.
type followerLog struct {
	Replica
	logs *Logs
}

// Offsets implements translate.Source with the replica's own offsets. While the replica lacks
// records that its leader has uploaded, they would say that the log is shorter than it is. The
// committer would take that for lost records, so this is an error. A replica without a leader
// serves no reads, so it has no offsets either: the committer then continues with the other
// partitions.
func (f followerLog) Offsets() (logio.Offsets, error) {
	o, _ := f.Marks()
	if f.Leadership().Leader < 0 {
		return o, fmt.Errorf("%w: %s has no leader", logio.ErrNotAvailable, f.Name())
	}
	end, ok := f.logs.BucketEnd(f.ID())
	if (!ok || o.HighWatermark < end) && !f.logs.Fault.TrustLateReplica {
		return o, fmt.Errorf("%w: %s: this replica ends at %d, and broker %d leads", logio.ErrNotAvailable, f.Name(), o.HighWatermark, f.Leadership().Leader)
	}
	return o, nil
}

// Read implements translate.Source.
func (f followerLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	r.Follower = true
	return f.Replica.Read(ctx, r)
}

// remoteLog is a log without a replica here. It is read from its leader.
type remoteLog struct {
	t  *Tables
	id record.PartitionID
}

func (t *Tables) remote(id record.PartitionID) translate.Source { return remoteLog{t, id} }

// ID implements translate.Source.
func (r remoteLog) ID() record.PartitionID { return r.id }

// Offsets implements translate.Source.
func (r remoteLog) Offsets() (logio.Offsets, error) {
	ctx, stop := context.WithTimeout(r.t.cfg.Running, remoteTimeout)
	defer stop()
	res, err := r.ask(ctx, rpc.ReadRequest{ID: r.id, Offset: rpc.OffsetsKnown})
	return res.Offsets, err
}

// Read implements translate.Source.
func (r remoteLog) Read(ctx context.Context, want logio.ReadRequest) (logio.ReadResult, error) {
	return readReserved(ctx, want, func() (logio.ReadResult, error) {
		return r.ask(ctx, rpc.ReadRequest{ID: r.id, Offset: want.Offset, BytesMax: min(want.BytesMax, rpc.ReadBytesMax)})
	})
}

// readReserved applies want.Reserve to a read whose size is known only from its answer. It drops a
// large answer, so that no waiter holds one, and reads again when it has the memory.
func readReserved(ctx context.Context, want logio.ReadRequest, read func() (logio.ReadResult, error)) (logio.ReadResult, error) {
	res, err := read()
	size := res.Size()
	if err != nil || want.Reserve == nil || size <= rpc.ReadBytesMax {
		return res, err
	}
	if res.Drop(); !want.Reserve(ctx, size) {
		return res, nil
	}
	return read()
}

func (r remoteLog) ask(ctx context.Context, want rpc.ReadRequest) (logio.ReadResult, error) {
	p := r.t.cfg.View().PartitionOf(r.id)
	if p == nil || p.Leader == cluster.NoLeader || r.t.cfg.Network == nil {
		return logio.ReadResult{}, fmt.Errorf("%w: %s has no leader", logio.ErrNotAvailable, r.id)
	}
	res, err := rpc.Read.Ask(ctx, r.t.cfg.Network, p.Leader, want)
	if err != nil {
		return res, fmt.Errorf("read partition %s at broker %d: %w", r.id, p.Leader, err)
	}
	return res, nil
}

// AnswerRead answers rpc.Read from a log that this broker leads: with its committed, stable
// records, or if the offset is negative with its offsets alone.
func AnswerRead(set *replicas.Set) func(context.Context, int32, rpc.ReadRequest) (logio.ReadResult, error) {
	return answerRead(func(id record.PartitionID) (translate.Source, error) { return set.Get(id) })
}

func answerRead(logOf func(record.PartitionID) (translate.Source, error)) func(context.Context, int32, rpc.ReadRequest) (logio.ReadResult, error) {
	large := fair.NewTurns(largeAnswerBytesMax, largeAnswerBytesMax/4)
	return func(ctx context.Context, _ int32, r rpc.ReadRequest) (logio.ReadResult, error) {
		log, err := logOf(r.ID)
		if err != nil {
			return logio.ReadResult{}, err
		}
		if r.Offset == rpc.OffsetsConfirmed {
			o, err := confirmedOffsets(ctx, log, time.Now())
			return logio.ReadResult{Offsets: o}, err
		}
		log = leaderLog{log}
		if r.Offset < 0 {
			o, err := log.Offsets()
			return logio.ReadResult{Offsets: o}, err
		}
		var memory *fair.Reservation
		res, err := log.Read(ctx, logio.ReadRequest{Offset: r.Offset, Isolation: logio.ReadCommitted, BytesMax: r.BytesMax, MinOne: true, CurrentEpoch: -1,
			Reserve: func(ctx context.Context, bytes int) bool {
				memory.Release()
				// The request names no user, so topics take turns.
				memory = large.Reserve(ctx, fair.Client{User: r.ID.Topic.String()}, int64(bytes))
				return memory != nil
			}})
		// The network ends ctx when the answer is in its queue, which has a limit of its own.
		context.AfterFunc(ctx, memory.Release)
		// A read without its memory is empty, and must not look like the end of the log.
		return res, cmp.Or(err, ctx.Err())
	}
}
