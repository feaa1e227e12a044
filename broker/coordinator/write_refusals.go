package coordinator

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/problem"
)

// refusal is a period in which the WriteQuota has refused a client again and again. That client
// only gets COORDINATOR_LOAD_IN_PROGRESS, which does not name the cause. So the status names it.
type refusal struct {
	first, last time.Time
	blocker     bool // the limit for blockers has caused the last refusal
}

const (
	// refusalsReported is how long a period lasts before it is a problem.
	refusalsReported = time.Minute
	// refusalsEnd is the time without a refusal that ends a period.
	refusalsEnd = 30 * time.Second
)

func (r refusal) ended(now time.Time) bool { return now.Sub(r.last) > refusalsEnd }

// noteRefusal counts a refused request. The caller holds mu.
func (q *WriteQuota) noteRefusal(now time.Time, who fair.Owner, blocker bool) {
	r := q.refusals[who]
	if r.ended(now) {
		r.first = now
	}
	r.last, r.blocker = now, blocker
	q.refusals[who] = r
	q.refused++
}

// Refused returns how many requests have exceeded the quota.
func (q *WriteQuota) Refused() int64 {
	if q == nil {
		return 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.refused
}

// Problems names the clients that the quota has slowed for a minute or longer.
func (q *WriteQuota) Problems(now time.Time) (found []problem.Problem) {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for who, r := range q.refusals { // sorted below
		if r.ended(now) || r.last.Sub(r.first) < refusalsReported {
			continue
		}
		cause, remedy := "it writes more than its part of the disk allows", "commit less often or with less metadata, or free disk space"
		if r.blocker {
			cause = "its open transaction keeps a log of groups from being shortened"
			remedy = "find the transaction with 'kafka-transactions.sh list' and end it, or wait for its timeout"
		}
		found = append(found, problem.Problem{
			Cause:  fmt.Sprintf("the groups and transactions of %s are slowed with COORDINATOR_LOAD_IN_PROGRESS, because %s", who, cause),
			Remedy: remedy,
		})
	}
	slices.SortFunc(found, func(a, b problem.Problem) int { return cmp.Compare(a.Cause, b.Cause) })
	return found
}
