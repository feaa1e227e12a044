package tables

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer/rpc"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// follower is a replica with all records of its partition.
type follower struct {
	Replica
	leader int32
}

func (follower) ID() record.PartitionID             { return record.PartitionID{} }
func (follower) Name() string                       { return "t-0" }
func (f follower) Leadership() multiraft.Leadership { return multiraft.Leadership{Leader: f.leader} }
func (follower) Marks() (logio.Offsets, bool)       { return logio.Offsets{HighWatermark: 5}, false }

// A replica whose partition has lost its majority serves no reads. If it had offsets, each round
// would plan its records, and fail for all partitions.
func TestReplicaWithoutALeaderHasNoOffsets(t *testing.T) {
	for leader, want := range map[int32]error{2: nil, -1: logio.ErrNotAvailable} {
		logs := Logs{
			Replica:   func(record.PartitionID) (Replica, bool) { return follower{leader: leader}, true },
			BucketEnd: func(record.PartitionID) (record.Offset, bool) { return 5, true },
		}
		if _, err := logs.Source(record.PartitionID{}).Offsets(); !errors.Is(err, want) {
			t.Errorf("with leader %d: got %v, want %v", leader, err, want)
		}
	}
}

// lateLeader leads a partition whose followers answer so late that it never has a lease.
type lateLeader struct {
	follower
	cutOff bool // no majority answers
}

func (lateLeader) Leadership() multiraft.Leadership {
	return multiraft.Leadership{Leading: true, Ready: true}
}

func (lateLeader) Offsets() (logio.Offsets, error) {
	return logio.Offsets{HighWatermark: 5}, logio.ErrLeaseEnded
}

func (l lateLeader) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	o, err := l.Offsets()
	if a, _ := logio.ArrivalOf(ctx); r.WithoutLease || a.Wait > 0 && !l.cutOff {
		err = nil
	}
	return logio.ReadResult{Offsets: o}, err
}

// A committer goes on without a lease. But a reader's goal needs a majority: a leader that is cut
// off may lack records that its successor has acknowledged.
func TestTablesGoOnWithoutALease(t *testing.T) {
	for _, cutOff := range []bool{false, true} {
		var id record.PartitionID
		leader := lateLeader{cutOff: cutOff}
		tables := &Tables{cfg: Config{Replica: func(record.PartitionID) (Replica, bool) { return leader, true }}}
		source := (&Logs{Replica: tables.cfg.Replica}).Source(id)
		answer := answerRead(func(record.PartitionID) (translate.Source, error) { return leader, nil })
		remote := func(at record.Offset) error {
			_, err := answer(t.Context(), 2, rpc.ReadRequest{Offset: at})
			return err
		}

		_, errOffsets := source.Offsets()
		_, errRead := source.Read(t.Context(), logio.ReadRequest{})
		if err := errors.Join(errOffsets, errRead, remote(rpc.OffsetsKnown), remote(0)); err != nil {
			t.Errorf("cut off is %t, and a committer gets: %v", cutOff, err)
		}
		_, errGoal := tables.leaderOffsets(t.Context(), id, time.Now())
		for _, err := range []error{errGoal, remote(rpc.OffsetsConfirmed)} {
			if (err != nil) != cutOff {
				t.Errorf("cut off is %t, and a reader's goal gets: %v", cutOff, err)
			}
		}
	}
}

// largeBatchLog asks for the memory of a large batch, as a partition does.
type largeBatchLog struct {
	translate.Source
	loaded atomic.Int32
}

func (l *largeBatchLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if r.Reserve == nil || r.Reserve(ctx, 31<<20) {
		l.loaded.Add(1)
	}
	return logio.ReadResult{}, nil
}

// A large answer counts until its call ends, because it can wait for the connection.
func TestLargeAnswersToOtherBrokersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(largeBatchLog)
		answer := answerRead(func(record.PartitionID) (translate.Source, error) { return log, nil })
		first, end := context.WithCancel(t.Context())
		_, _ = answer(first, 2, rpc.ReadRequest{})
		for topic := range byte(20) {
			go answer(t.Context(), 2, rpc.ReadRequest{ID: record.PartitionID{Topic: record.TopicID{topic}}})
		}
		synctest.Wait()
		atOnce := log.loaded.Load()
		end()
		if synctest.Wait(); atOnce != 2 || log.loaded.Load() != 3 {
			t.Errorf("%d batches at once, and %d after the end of one call", atOnce, log.loaded.Load())
		}
		if _, err := answer(first, 2, rpc.ReadRequest{}); err == nil {
			t.Error("a read without memory looks like the end of the log")
		}
	})
}

func TestLargeAnswerOfAnotherBrokerNeedsAReservation(t *testing.T) {
	large := make([]byte, rpc.ReadBytesMax+1)
	for want, granted := range []bool{false, true} {
		asked := 0
		r := logio.ReadRequest{MinOne: true, Reserve: func(_ context.Context, bytes int) bool { asked = bytes; return granted }}
		res, err := readReserved(t.Context(), r, func() (logio.ReadResult, error) { return logio.ReadResult{Batches: [][]byte{large}}, nil })
		if err != nil || asked != len(large) || len(res.Batches) != want {
			t.Errorf("granted is %t: %d batches after asking for %d bytes, %v", granted, len(res.Batches), asked, err)
		}
	}
}
