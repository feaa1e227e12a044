package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/record"
)

// A recovery has reformed the journals when it commits, and a restore cannot split a topic. So the
// limit for the commands of clients must not stop either.
func TestOnlyRecoveryAndRestoreMayExceedTheCommandLimit(t *testing.T) {
	c, _, _ := cluster(t, 1)
	replica := RecoveredReplica{Partition: record.PartitionID{Partition: 99_999}, From: 1 << 40, To: 1 << 41, Cut: LogCut{Epoch: 1 << 20}}
	if err := c.Recover(t.Context(), &Recover{Node: 1, Partitions: slices.Repeat([]RecoveredReplica{replica}, 100_000)}); err != nil {
		t.Errorf("recover 100,000 partitions: %v", err)
	}
	huge := &Topic{Partitions: unassigned(slices.Repeat([][]int32{{1, 2, 3}}, 100_000))}
	if data := EncodeCommand(nil, RequestID{}, &Restore{Topics: []*Topic{huge}}); len(data) <= CommandBytesMax || checkCommandSize(data) != nil {
		t.Errorf("restore a topic of 100,000 partitions, with %d bytes: %v", len(data), checkCommandSize(data))
	}
	other := EncodeCommand(nil, RequestID{}, &SetTransform{Transform: &Transform{Name: strings.Repeat("x", CommandBytesMax)}})
	if err := checkCommandSize(other); !errors.Is(err, ErrInvalidRequest) {
		t.Errorf("a client's command above the limit: %v", err)
	}
}
