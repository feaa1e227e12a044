package tables

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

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
