package txn

import (
	"maps"
	"slices"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/record"
)

// A renewal keeps __transaction_state short: the coordinator writes the current record of every id
// again at the end of the log, and then drops all older records (coordinator.Compactor).

const (
	// renewMax bounds the ids that one step writes again.
	renewMax = 10_000
	// renewAfter is how long an id must be idle before a renewal writes its record. An id in use soon
	// writes a record by itself, and its producer would have to wait for the renewal's.
	renewAfter = 10 * time.Second
	// renewOpenAfter is the same for an open transaction. It is above the default timeout of clients.
	renewOpenAfter = 70 * time.Second
)

// Live implements coordinator.Core.
func (c *core) Live() int { return len(c.txns) }

// LiveBytes implements coordinator.Core.
func (c *core) LiveBytes() (n int64) {
	for _, t := range c.txns { // a sum
		n += t.size()
	}
	return n
}

// BeginRenewal implements coordinator.Core.
func (c *core) BeginRenewal() {
	c.writes.BeginRenewal()
	c.growth = coordinator.Growth{}
}

// Renew implements coordinator.Core.
func (c *core) Renew(now time.Time, _ record.Offset) (left bool) {
	// A write from before the renewal may still land below the new start of the log. Its id must be
	// written again.
	left = c.dropped || c.writes.Older()
	room := renewMax
	for _, id := range slices.Sorted(maps.Keys(c.txns)) {
		t := c.txns[id]
		if t.renewed == c.writes.Renewal() {
			continue
		}
		left = true
		// An id in use writes its next record by itself. The renewal waits for that.
		idle := now.Sub(time.UnixMilli(t.updated))
		used := t.past || t.writing || t.state.prepared() || idle < renewAfter || t.state == ongoing && idle < renewOpenAfter
		if !used && room > 0 && !now.Before(t.pause) {
			room--
			c.write(t, now, c.encodeWhole(&t.stateRecord), func(time.Time, int16) {})
		}
	}
	if !left {
		c.growth = nil
	}
	return left
}

// encodeWhole returns the value of a record that replaces all older ones of its id.
func (c *core) encodeWhole(f *stateRecord) []byte {
	if c.cfg.Fault.ForgetCommits {
		return encodeValue(f)
	}
	return encodeWhole(f)
}
