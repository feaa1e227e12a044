package peer

import "math"

// failureDetector decides from heartbeats whether a peer is up. It has no clock of its own. Times
// are in nanoseconds of one monotonic clock.
//
// A peer is up if both directions work: our pings on the connection that we dialed are answered,
// and the peer says the same about its own. Each end reports only what it observes itself, so the
// two never wait for each other.
//
// An overloaded peer answers late. To give it up starts elections and handshakes, which add to the
// load and cause the next false alarm. So the window grows to twice the longest recent silence. A
// pause of this broker counts as a silence at once, because it sent no pings meanwhile. No lease
// depends on the window, and a refused connection still ends a peer at once.
type failureDetector struct {
	window int64 // how old the last answer may usually be
	// wide replaces the window until calmAt.
	wide, calmAt int64
	// ticked is when this broker last sent its heartbeats.
	ticked int64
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

const (
	never = math.MinInt64 / 2
	// windowsMax limits the default window to 6.4 s.
	windowsMax = 8
	// calmWindows is how long a wider window outlasts the last late answer: a minute by default.
	calmWindows = 75
)

func newFailureDetector(window int64) failureDetector {
	return failureDetector{window: window, ticked: never, echoed: never, heard: never}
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

// echo records the answer to the ping that was sent at the time sent.
func (p *failureDetector) echo(sent, now int64) {
	p.widen(now-p.echoed, now)
	p.echoed = max(p.echoed, sent)
}

// tick records that this broker sends its heartbeats.
func (p *failureDetector) tick(now int64) {
	p.widen(now-p.ticked, now)
	p.ticked = now
}

// expectDelays widens the window before an answer is late. An overload can begin so suddenly that
// its first silence exceeds the usual window.
func (p *failureDetector) expectDelays(now int64) { p.widen(2*p.window, now) }

// widen adapts the window to a silence that has just ended.
func (p *failureDetector) widen(silence, now int64) {
	if now >= p.calmAt {
		p.wide = p.window
	}
	// A silence within the usual window does not prolong a much wider one. Otherwise a distant peer
	// would keep the widest window that it ever had.
	if needed := p.windowFor(silence); needed > min(p.wide, 2*p.window) {
		p.wide, p.calmAt = max(p.wide, needed), now+calmWindows*p.window
	}
}

// windowFor returns the window that a silence calls for.
func (p *failureDetector) windowFor(silence int64) int64 {
	if silence >= windowsMax*p.window {
		return p.window // the peer was really away, or this broker was
	}
	return min(max(2*silence, p.window), windowsMax*p.window)
}

// windowAt returns how old the last answer may be.
func (p *failureDetector) windowAt(now int64) int64 {
	window := p.windowFor(now - p.ticked) // after a pause, other goroutines can run before tick
	if now < p.calmAt {
		return max(window, p.wide)
	}
	return window
}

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
func (p *failureDetector) roundTrip(now int64) bool { return p.live && now-p.echoed < p.windowAt(now) }

// up reports whether both directions work.
func (p *failureDetector) up(now int64) bool {
	return p.roundTrip(now) && now-p.heard < p.windowAt(now)
}
