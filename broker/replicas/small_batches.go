package replicas

import (
	"cmp"
	"sync"
	"time"

	"tidewater/internal/limit/rate"
	"tidewater/internal/record"
)

// A disk can refuse the wrong user: anybody can raise the owed space, or grow files that count for
// no user. So while the measured space allows it, a refused user can still send small batches. At
// smallBatchRate they take 7 MiB in an hour, out of the fixed part of the owed space.

// A batch of up to smallBatchBytesMax counts with smallBatchExtraBytes more, to limit their number.
const smallBatchBytesMax, smallBatchExtraBytes = 16 << 10, 512

var smallBatchRate = rate.Limit{PerSecond: 2 << 10, Burst: time.Minute}

// smallBatches limits what refused users send through this broker. It is safe for concurrent use.
type smallBatches struct {
	mu sync.Mutex
	of map[string]rate.Bucket
}

// admit counts a batch if it is within the limits, and reports whether it is.
func (s *smallBatches) admit(now time.Time, user string, bytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	bucket := s.of[user]
	if bytes > smallBatchBytesMax || bucket.Debt(now) > 0 {
		return false
	}
	if s.of == nil {
		s.of = map[string]rate.Bucket{}
	}
	bucket.Take(now, float64(bytes+smallBatchExtraBytes), smallBatchRate)
	s.of[user] = bucket
	return true
}

// fitsSmallBatches reports whether all disks that refuse a user in a partition have free space.
func (l *largeUsers) fitsSmallBatches(user string, id record.PartitionID) bool {
	for _, d := range l.disks {
		// SmallerBurstBytes follows the free space, and BurstBytes the available space. They meet at their
		// minimum when a third of the last space is really used.
		hasSpace := d.LastBytes > 0 && d.SmallerBurstBytes > d.BurstBytes
		if !hasSpace && d.Refused[user] > 0 && d.has(id, l.nodes(id)) {
			return false
		}
	}
	return true
}

// checkUser returns an error if a disk refuses a user's batch.
func (ds *Dirs) checkUser(user string, id record.PartitionID, bytes int, internal bool) error {
	large := ds.largeUsers.Load()
	err := large.check(user, id)
	switch {
	case internal:
		return cmp.Or(err, large.check(internalUser, id))
	case err != nil && large.fitsSmallBatches(user, id) && ds.smallBatches.admit(time.Now(), user, bytes):
		return nil
	}
	return err
}
