package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/limit/fair"
)

// The answer to a member waits until the group's records are committed (persist.go). It can have
// the member's whole assignment, and a user can repeat a tiny request on thousands of connections.
// So the waiting answers of each user have a limit, over all partitions of the coordinator.

const (
	// waitingBytesMax is that limit. The answer that passes it may have any size.
	waitingBytesMax = 8 << 20
	// waitingAnswerBytes is about the memory for a waiting answer without its lists.
	waitingAnswerBytes = 512
	// answerTopicBytes is about that for a topic in the answer to a heartbeat.
	answerTopicBytes = 64
)

// sender returns who has sent the running request.
func (c *core) sender() fair.Owner {
	if c.writer == nil {
		return fair.Owner{}
	}
	return c.writer.client().Owner()
}

// checkWaiting refuses a member's request while its user has too many waiting answers. Clients
// retry, so the member keeps its session.
func (c *core) checkWaiting(now time.Time, group, member string) *refusal {
	if c.memoryBudget.addWaiting(c.sender(), 0) >= waitingBytesMax {
		c.groups[group].extendSession(now, member)
		return refuse(kerr.CoordinatorLoadInProgress, "Too many requests of this user's members wait for the log. Try again.")
	}
	return nil
}

// persistAnswer is persist for a request that keeps so many bytes until then is called.
func (c *core) persistAnswer(g *group, now time.Time, bytes int64, then func(code int16)) {
	user := c.sender()
	c.memoryBudget.addWaiting(user, waitingAnswerBytes+bytes)
	c.persist(g, now, func(_ time.Time, code int16) {
		c.memoryBudget.addWaiting(user, -waitingAnswerBytes-bytes)
		then(code)
	})
}

// addWaiting changes the bytes of a user's waiting answers, and returns their sum.
func (r *memoryBudget) addWaiting(user fair.Owner, bytes int64) int64 {
	if r == nil {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting == nil {
		r.waiting = map[fair.Owner]int64{}
	}
	sum := r.waiting[user] + bytes
	if r.waiting[user] = sum; sum == 0 {
		delete(r.waiting, user)
	}
	return sum
}
