package schema

import (
	"maps"
	"time"

	"tidewater/internal/limit/rate"
)

// quotaPeriod is the time in which a user may write as many bytes as the registry can store.
const quotaPeriod = 24 * time.Hour

// writeQuota limits how fast each user adds to the log. The log keeps deleted schemas, and each new
// leader reads all of it at about 40 MiB/s. Without a limit, a user who registers and deletes in a
// loop would make that take minutes.
//
// Clients without a user have no limit. A new leader starts with unused quotas.
type writeQuota struct {
	bytes int64 // in quotaPeriod
	users map[string]rate.Bucket
}

// check returns an error if the user has to wait.
func (q *writeQuota) check(now time.Time, user string) error {
	if wait := q.users[user].Debt(now); wait > 0 {
		return fault(codeTooManyChanges, "A user can write %d MiB to the registry in a day, and you have reached that: try again in %v",
			q.bytes>>20, wait.Truncate(time.Second)+time.Second)
	}
	return nil
}

func (q *writeQuota) charge(now time.Time, user string, bytes int) {
	if user == "" {
		return
	}
	b, known := q.users[user]
	if !known { // a full bucket is the same as none
		maps.DeleteFunc(q.users, func(_ string, b rate.Bucket) bool { return b.Debt(now.Add(-quotaPeriod)) == 0 })
	}
	b.Take(now, float64(bytes), rate.Limit{PerSecond: float64(q.bytes) / quotaPeriod.Seconds(), Burst: quotaPeriod})
	q.users[user] = b
}
