package tables

import (
	"errors"
	"testing"

	"tidewater/broker/log/multiraft"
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
