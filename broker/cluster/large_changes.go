package cluster

import (
	"fmt"
	"maps"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/rate"
)

// Each change of a topic gives every broker a new copy of all its properties. Requests that wait
// keep the old copies, outside the limit for the state. So a user's large changes have a rate.

// smallChangeBytes is the part of each command that does not count.
const smallChangeBytes = 16 << 10

// exhaustedChangeBytes limits a command that adds to the state while memory is exhausted. A user
// can repeat it for thousands of topics, and parsed properties take several times their size.
const exhaustedChangeBytes = 1 << 10

// largeChangeRate has a burst of about stateBytesMax, so it does not slow a first set-up.
var largeChangeRate = rate.Limit{PerSecond: 64 << 10, Burst: 8 * time.Minute}

// largeChanges has the recent large changes of each user. userTurns.proposing guards it.
type largeChanges map[fair.Owner]rate.Bucket

// admit refuses a large command, or counts it.
func (l largeChanges) admit(p planner, cmd Command, validateOnly bool) error {
	if cmd == nil || !p.by.rationed() || revokes(cmd) {
		return nil
	}
	bytes := len(EncodeCommand(nil, RequestID{}, cmd))
	if bytes > exhaustedChangeBytes && p.cfg.Exhausted != nil && p.cfg.Exhausted() && p.v.needsSpace(cmd) {
		return fmt.Errorf("%w: the memory of broker %d is exhausted, so only administrators can write %d bytes of metadata at once: "+
			"delete unused topics, or ask an administrator", ErrPolicy, p.cfg.Node, bytes)
	}
	if bytes <= smallChangeBytes {
		return nil
	}
	now, bucket := p.cfg.Now(), l[p.by.client.Owner()]
	if wait := bucket.Debt(now); wait > 0 {
		return fmt.Errorf("%w: this change writes %d bytes of metadata, and this user has made too many large changes: retry in %s",
			ErrPolicy, bytes, wait.Truncate(time.Second)+time.Second)
	}
	if !validateOnly {
		maps.DeleteFunc(l, func(_ fair.Owner, b rate.Bucket) bool { return b.Debt(now.Add(-largeChangeRate.Burst)) == 0 })
		bucket.Take(now, float64(bytes-smallChangeBytes), largeChangeRate)
		l[p.by.client.Owner()] = bucket
	}
	return nil
}
