package replicas

import (
	"errors"
	"fmt"

	"tidewater/broker/log/partition"
	"tidewater/internal/record"
)

// ErrNoStart reports that a new replica of a mounted topic waits until the bucket answers.
var ErrNoStart = errors.New("a mounted partition waits for the bucket")

// first returns what a replica begins with if the journal does not have it, nil for an empty log.
// All replicas that found a group must begin with the same state. One that joins gets it from its
// leader.
func (ps *Set) first(r *missingReplica, id record.PartitionID) (*partition.RestoredState, error) {
	if !r.mounted || ps.dirs.known(id) || r.topic.Partitions[r.number].Joining() {
		return ps.cfg.Restored(id), nil
	}
	first, err := ps.cfg.Mounted(r.topic.Name, id)
	if err != nil {
		return nil, fmt.Errorf("open partition %s-%d: %w: %w", r.topic.Name, r.number, ErrNoStart, err)
	}
	return first, nil
}
