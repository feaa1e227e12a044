package commit

import (
	"fmt"
	"time"

	"tidewater/internal/record"
)

// A partition that cannot be read must not stop the others of its table. But most failures end
// within a moment: an election, or a replica that is a little behind its leader. So rounds first
// fail and are retried, which saves a second commit. After absentAfter they leave the partition
// out.

const (
	absentAfter = 2 * time.Second
	// absentPause is the longest pause after a round that has left a partition out.
	absentPause = time.Minute
)

// absentPartitions has the partitions that did not answer in the last plan. The zero value has
// none.
type absentPartitions struct {
	since map[int32]time.Time // of the first failure in a row
	// waiting and leftOut are errors of the present plan: of a partition for which the round has to
	// wait, and of one that it leaves out.
	waiting, leftOut error
	answered         bool // a partition of the present plan
}

func (a *absentPartitions) beginPlan() { a.waiting, a.leftOut, a.answered = nil, nil, false }

// present notes that a partition has answered.
func (a *absentPartitions) present(id record.PartitionID) {
	a.answered = true
	delete(a.since, id.Partition)
}

// absent notes that a partition has failed to answer.
func (a *absentPartitions) absent(now time.Time, id record.PartitionID, err error) {
	since, known := a.since[id.Partition]
	if !known {
		if a.since == nil {
			a.since = map[int32]time.Time{}
		}
		a.since[id.Partition], since = now, now
	}
	if err = fmt.Errorf("read the offsets of partition %d: %w", id.Partition, err); now.Sub(since) < absentAfter {
		a.waiting = err
	} else if a.leftOut == nil {
		a.leftOut = err
	}
}

// endPlan returns the error of the round, or nil if it can continue with the other partitions.
func (a *absentPartitions) endPlan() error {
	if a.waiting == nil && !a.answered {
		return a.leftOut
	}
	return a.waiting
}
