package auditlog

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/rate"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
)

const (
	// answerWait is how long the answer to a change waits for the commit of its event. That is enough
	// to create the topic or to elect its leader.
	answerWait = 2 * time.Second
	// queueBytesMax limits the events that wait for the topic: about 25,000.
	queueBytesMax = 8 << 20
	// partBytes is the part of the queue beyond which a client has to wait.
	partBytes = 1 << 20
	// writeBytesMax limits one write, apart from its first event.
	writeBytesMax = 256 << 10
	// writeTimeout limits one write, and retryPause is the time until the next attempt.
	writeTimeout = 10 * time.Second
	retryPause   = 200 * time.Millisecond
	// problemAfter is how old the oldest waiting event must be for a problem in the cluster's status.
	problemAfter = 30 * time.Second
)

// Config configures a Log.
type Config struct {
	Node int32
	// Write appends events to the topic, and returns when they are committed. After an error, they may
	// still be committed. With nil, events go only to Fallback.
	Write func(ctx context.Context, events []string) error
	// Fallback gets the events that the topic does not take in time. It writes each to the
	// broker's log, whole.
	Fallback func(event string)
	// Copy writes every event to Fallback, too. It is for a topic that may be discarded.
	Copy bool
	// Access also records logins, and refused requests that are no changes (requests.go).
	Access bool
	// BytesPerDay is the rate at which each client's budget for events refills. 0 means
	// BytesPerDayDefault.
	BytesPerDay int64
	Now         func() time.Time
}

// Log is the audit log of one broker. It is safe for concurrent use. A nil Log records nothing.
type Log struct {
	cfg  Config
	wait time.Duration // answerWait, except in tests
	wake chan struct{} // size 1

	written, logged, overflowed, suppressed, delayed, refused atomic.Int64

	accesses *accesses

	logging sync.Mutex // held while logQueue writes; taken before mu

	mu      sync.Mutex
	limits  limits
	budgets budgets
	queue   []*entry       // oldest first
	bytes   int            // of queue
	parts   map[client]int // bytes of queue, by entry.owner
	failure error          // of the last write
	// late is set from when an event has waited too long until the next commit. Meanwhile events go to
	// Fallback at once, and no answer waits.
	late   bool
	closed bool
}

// entry is an event in the queue.
type entry struct {
	text   string
	owner  client // the zero client owns all refusals
	since  time.Time
	logged bool          // Fallback has it; guarded by Log.mu
	done   chan struct{} // closed when the topic has it
}

// New returns a log that queues events until Run writes them.
func New(cfg Config) *Log {
	return &Log{cfg: cfg, wait: answerWait, wake: make(chan struct{}, 1), parts: map[client]int{}, accesses: newAccesses(),
		budgets: budgets{cmp.Or(cfg.BytesPerDay, BytesPerDayDefault), map[client]rate.Bucket{}}}
}

// Record records an event. See RecordAll.
func (l *Log) Record(e Event) { l.RecordAll(slices.Values([]Event{e})) }

// RecordAll records the events of one request. If they have a change, it returns when they are
// committed, or in the broker's log because the topic is late. It never waits for refusals.
func (l *Log) RecordAll(events iter.Seq[Event]) {
	if l == nil {
		return
	}
	var last *entry
	for e := range events {
		who := clientOf(e.Actor) // as in Admit, with the whole name
		e.cutTexts()
		if e.refused() {
			l.recordLimited(e)
			continue
		}
		for part := range e.split() {
			next := l.newEntry(part, who)
			if l.enqueue(next) {
				last = next
			}
		}
	}
	l.await(last)
}

// recordLimited queues a refusal or a login. If that is over the limits, it only counts it.
func (l *Log) recordLimited(e Event) (queued bool) {
	l.mu.Lock()
	admitted := l.limits.admit(&e)
	l.mu.Unlock()
	if !admitted {
		l.suppressed.Add(1)
		return false
	}
	e.cutDetails()
	l.enqueue(l.newEntry(e, client{}))
	return true
}

// LoginFailed records a failed login. user is the name that the client has claimed, if any.
func (l *Log) LoginFailed(via Interface, user string, from netip.Addr, reason error) {
	l.Record(Event{Actor: Actor{Principal: anonymous, Address: from, Interface: via}, Action: actionLogin,
		Resource: Resource{"user", user}, Outcome: Denied, Error: reason.Error()})
}

// LoginFailedAt is LoginFailed for the name of a listener.
func (l *Log) LoginFailedAt(listener, user string, from netip.Addr, reason error) {
	l.LoginFailed(InterfaceOf(listener), user, from, reason)
}

// newEntry completes and encodes an event.
func (l *Log) newEntry(e Event, owner client) *entry {
	now := l.cfg.Now()
	e.Version, e.ID, e.Time, e.Broker = version, rand.Text(), now.UTC().Truncate(time.Millisecond), l.cfg.Node
	return &entry{text: string(marshal(e)), owner: owner, since: now, done: make(chan struct{})}
}

// fits reports whether the queue has room for an entry. An owner gets at most as much as stays
// free: the first gets half of the queue, the next a quarter, and so on. The caller holds l.mu.
func (l *Log) fits(e *entry) bool {
	return l.parts[e.owner]+len(e.text) <= queueBytesMax-l.bytes-len(e.text)
}

// crowds reports whether a client should add no more events to the queue. That is so well before
// its events cease to fit. The caller holds l.mu.
func (l *Log) crowds(who client) bool {
	return l.parts[who] > min(partBytes, (queueBytesMax-l.bytes)/2)
}

// enqueue charges an entry to its owner, and queues it. It returns false if Fallback has the event,
// so that there is nothing to wait for.
func (l *Log) enqueue(next *entry) bool {
	l.mu.Lock()
	if next.owner != (client{}) {
		l.budgets.charge(next.owner, len(next.text), l.cfg.Now())
		// One request can have more events than the queue holds. While the topic works, the request waits
		// for room. Each round ends with a commit, or makes the log late.
		for len(l.queue) > 0 && !l.late && !l.closed && (l.crowds(next.owner) || !l.fits(next)) {
			oldest := l.queue[0]
			l.mu.Unlock()
			l.await(oldest)
			l.mu.Lock()
		}
	}
	open, fits := l.cfg.Write != nil && !l.closed, l.fits(next)
	if open && fits {
		l.queue, l.bytes = append(l.queue, next), l.bytes+len(next.text)
		l.parts[next.owner] += len(next.text)
	}
	logNow := !open || !fits || l.late || l.cfg.Copy
	next.logged = logNow
	l.mu.Unlock()
	loop.Wake(l.wake)
	if !fits {
		l.overflowed.Add(1)
	}
	if logNow {
		l.fallBack(next)
	}
	return !logNow
}

// await waits until the topic or Fallback has an entry, and so all before it. e may be nil.
func (l *Log) await(e *entry) {
	if e == nil {
		return
	}
	timer := time.NewTimer(l.wait)
	defer timer.Stop()
	select {
	case <-e.done:
	case <-timer.C:
		l.logQueue()
	}
}

// logQueue writes the waiting events to Fallback. They stay in the queue.
func (l *Log) logQueue() {
	// Another caller may have marked the event of this one, and not written it yet.
	l.logging.Lock()
	defer l.logging.Unlock()
	var waiting []*entry
	l.mu.Lock()
	l.late = len(l.queue) > 0
	for _, e := range l.queue {
		if !e.logged {
			e.logged, waiting = true, append(waiting, e)
		}
	}
	l.mu.Unlock()
	for _, e := range waiting {
		l.fallBack(e)
	}
}

func (l *Log) fallBack(e *entry) {
	l.logged.Add(1)
	l.cfg.Fallback(e.text)
}

// Run writes events until ctx ends. Then it writes those that still wait to Fallback.
func (l *Log) Run(ctx context.Context) error {
	windows := time.NewTicker(window)
	defer windows.Stop()
	for ctx.Err() == nil {
		wake, retry := l.wake, (<-chan time.Time)(nil)
		if err := l.write(ctx); err != nil {
			wake, retry = nil, time.After(retryPause)
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-retry:
		case <-windows.C:
			l.endWindow()
		}
	}
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.endWindow()
	l.logQueue()
	return nil
}

// write writes the oldest events, if there are any.
func (l *Log) write(ctx context.Context) error {
	var texts []string
	size := 0
	l.mu.Lock()
	for _, e := range l.queue {
		if size > 0 && size+len(e.text) > writeBytesMax {
			break
		}
		texts, size = append(texts, e.text), size+len(e.text)
	}
	l.mu.Unlock()
	if len(texts) == 0 {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, writeTimeout)
	defer stop()
	err := l.cfg.Write(ctx, texts)

	// Only this loop removes entries, so the written ones are still the first.
	l.mu.Lock()
	l.failure = err
	overdue := err != nil && l.cfg.Now().Sub(l.queue[0].since) >= l.wait
	if err == nil {
		l.written.Add(int64(len(texts))) // before the requests get their answers
		for _, e := range l.queue[:len(texts)] {
			close(e.done)
			if l.parts[e.owner] -= len(e.text); l.parts[e.owner] == 0 {
				delete(l.parts, e.owner)
			}
		}
		l.queue, l.bytes, l.late = slices.Delete(l.queue, 0, len(texts)), l.bytes-size, false
		loop.Wake(l.wake) // more may wait
	}
	l.mu.Unlock()
	if overdue { // no request waits for a refusal, so nothing else would log it
		l.logQueue()
	}
	return err
}

// endWindow queues the counts of suppressed refusals, and begins a new window.
func (l *Log) endWindow() {
	l.mu.Lock()
	ended := l.limits
	l.limits = limits{}
	l.mu.Unlock()
	for _, e := range ended.counts() {
		l.enqueue(l.newEntry(e, client{}))
	}
}

// Flush returns when the topic or Fallback has all events and counts so far. A broker calls it
// before it stops.
func (l *Log) Flush() {
	if l == nil {
		return
	}
	l.endWindow()
	var last *entry
	l.mu.Lock()
	if len(l.queue) > 0 && !l.late {
		last = l.queue[len(l.queue)-1]
	}
	l.mu.Unlock()
	l.await(last)
}

// waiting returns the number of events in the queue, the age of the oldest, and the error of the
// last write.
func (l *Log) waiting(now time.Time) (int, time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) == 0 {
		return 0, 0, nil
	}
	return len(l.queue), now.Sub(l.queue[0].since), l.failure
}

// Problems reports a topic that has not taken an event for problemAfter.
func (l *Log) Problems(now time.Time) []problem.Problem {
	if l == nil {
		return nil
	}
	n, age, err := l.waiting(now)
	if age < problemAfter {
		return nil
	}
	return []problem.Problem{{
		Cause: fmt.Sprintf("the audit log topic has taken no event for %s (waiting: %d): %v", age.Round(time.Second), n, err),
		Remedy: "keep this broker's log, which has the events as lines 'audit event'; the broker writes them to the topic " +
			"when its partition has a leader that accepts records",
	}}
}

// Metrics returns the metrics of the log. Those of a nil Log are 0.
func (l *Log) Metrics() metrics.Collector {
	if l == nil {
		l = New(Config{Now: time.Now})
	}
	read := func(n *atomic.Int64) func() float64 { return func() float64 { return float64(n.Load()) } }
	return metrics.Collector{
		metrics.Counter("audit_events_written_total", "Audit events of this broker that the audit log topic has committed.", read(&l.written)),
		metrics.Counter("audit_events_logged_total", "Audit events that went to the broker's log, because the topic was late or this is a read replica.",
			read(&l.logged)),
		metrics.Counter("audit_events_dropped_total",
			"Audit events that found no room in the queue while the topic was late. Only the broker's log has them.", read(&l.overflowed)),
		metrics.Counter("audit_events_suppressed_total", "Refusals and logins over the limits, which the audit log only counts.", read(&l.suppressed)),
		metrics.Counter("audit_changes_delayed_total", "Requests that waited because their client had spent its budget for audit events.", read(&l.delayed)),
		metrics.Counter("audit_changes_refused_total",
			"Requests that were refused because their client had spent its budget for audit events, or filled its part of the queue.", read(&l.refused)),
		metrics.Gauge("audit_events_queued", "Audit events that wait for the audit log topic.", func() float64 {
			n, _, _ := l.waiting(l.cfg.Now())
			return float64(n)
		}),
	}
}
