package peer

import "math"

// failureDetector decides from heartbeats whether a peer is up. It has no clock of its own. Times
// are in nanoseconds of one monotonic clock.
//
// A peer is up if both directions work: our pings on the connection that we dialed are answered,
// and the peer says the same about its own. Each end reports only what it observes itself, so the
// two never wait for each other.
type failureDetector struct {
	window int64 // how old the last answer may be
	// boot identifies the process behind our control connection, 0 before the first.
	boot uint64
	// live: there is a control connection, or it was just lost and the next attempt has not failed.
	live bool
	// echoed is when the newest ping was sent that was answered. A peer that was suspended and
	// continues answers old pings. That does not make it up.
	echoed int64
	// heard is when the peer last said that its pings are answered. told is the time of that message by
	// the peer's clock.
	heard int64
	told  uint64
}

const never = math.MinInt64 / 2

func newFailureDetector(window int64) failureDetector {
	return failureDetector{window: window, echoed: never, heard: never}
}

// connect records a new control connection to a process.
func (p *failureDetector) connect(boot uint64) {
	// Keep the state across a reconnect to the same process, so that the peer stays up. A new process
	// has a new clock, and has not answered anything yet.
	if p.boot != boot {
		*p = newFailureDetector(p.window)
		p.boot = boot
	}
	p.live = true
}

// fail records that there is no connection, and an attempt failed.
func (p *failureDetector) fail() { p.live = false }

// echo records the answer to the ping that was sent at this time.
func (p *failureDetector) echo(sent int64) { p.echoed = max(p.echoed, sent) }

// say records the hears flag of a heartbeat that process boot sent at time told, by its own clock.
func (p *failureDetector) say(boot uint64, told uint64, hears bool, now int64) {
	// Heartbeats arrive on two connections and can overtake each other. Ignore the older one.
	if boot != p.boot || told < p.told {
		return
	}
	p.told = told
	if hears {
		p.heard = now
	} else {
		p.heard = never
	}
}

// roundTrip reports whether our own pings are answered.
func (p *failureDetector) roundTrip(now int64) bool { return p.live && now-p.echoed < p.window }

// up reports whether both directions work.
func (p *failureDetector) up(now int64) bool { return p.roundTrip(now) && now-p.heard < p.window }
