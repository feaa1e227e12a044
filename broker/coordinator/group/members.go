package group

import (
	"maps"
	"slices"
	"time"
)

// sortedByID returns members in the order of their ids, so that every run takes the same steps.
func sortedByID[M any](members map[string]*M) []*M {
	out := make([]*M, 0, len(members))
	for _, id := range slices.Sorted(maps.Keys(members)) {
		out = append(out, members[id])
	}
	return out
}

// deadlines are the times at which the coordinator removes a member that does not act.
type deadlines struct {
	session time.Time // the member must send a heartbeat before
	// actBy is when the member must have done what it was asked for: revoke partitions or tasks, or
	// join or sync in the classic protocol. Zero if there is nothing to do.
	actBy time.Time
}

// expired reports whether a deadline has passed.
func (d *deadlines) expired(now time.Time) bool {
	return !d.session.After(now) || !d.actBy.IsZero() && !d.actBy.After(now)
}

// earliest returns the first of d's deadlines and other. Zero times do not count.
func (d *deadlines) earliest(other time.Time) time.Time {
	for _, at := range []time.Time{d.session, d.actBy} {
		if !at.IsZero() && (other.IsZero() || at.Before(other)) {
			other = at
		}
	}
	return other
}
