package auditlog

import (
	"context"
	"fmt"
	"time"

	"tidewater/internal/limit/rate"
)

// Every change gets an event, so the only way to limit the events is to limit the changes. Each
// client has a budget of bytes, a token bucket that refills at Config.BytesPerDay. Events are
// charged after their change, so a client can go into debt. Admit then delays its next change:
//
//	operator?       ─yes─▸ waits while in debt, at most operatorWait; never refused
//	the topic is late, and the client's part of the queue is full? ─yes─▸ refused
//	debt that ends within the caller's patience? ─yes─▸ waits
//	more debt?      ─yes─▸ refused
const (
	// BytesPerDayDefault allows about four changes a second, all day.
	BytesPerDayDefault = 128 << 20
	// BytesPerDayMin allows a burst of about 600 changes.
	BytesPerDayMin = 1 << 20
	// burst is the size of a full budget, as the time that it takes to refill.
	burst = 6 * time.Hour
	// debtMax keeps the sum of an operator's charges from overflowing.
	debtMax = 365 * 24 * time.Hour
	// eventBytes is about the size of an event. namedBytes is about what each further thing in a
	// request adds: a topic adds an event, and a partition only a few bytes.
	eventBytes, namedBytes = 512, 128
	// operatorWait is the longest delay of an operator's request.
	operatorWait = time.Second
	// queueRetry is when a client whose part of the queue is full should try again.
	queueRetry = 5 * time.Second
	// budgetsMax limits the clients whose budgets are not full. At the limit, the fullest of
	// budgetsSampled budgets is forgotten.
	budgetsMax, budgetsSampled = 50_000, 16
)

// Change describes a request that is about to change something.
type Change struct {
	Actor
	// Named is how many topics, partitions, properties and so on a large request names.
	Named int
	// Operator is set for a request that may be the repair of the cluster.
	Operator bool
	// Patience is how long the request can wait.
	Patience time.Duration
}

// ThrottledError is the error of a change that must not be made now.
type ThrottledError struct {
	// RetryAfter is when the client may succeed.
	RetryAfter time.Duration
	// TooLarge is set if only a smaller request can succeed.
	TooLarge bool
	reason   string
}

// Error implements error.
func (e *ThrottledError) Error() string {
	if e.TooLarge {
		return "nothing was changed: the request has too many changes for the audit log; split it"
	}
	return fmt.Sprintf("nothing was changed; retry in %s: %s", e.RetryAfter, e.reason)
}

// Admit waits until a client may make a change. The caller calls done after it has recorded the
// events. Admit returns a ThrottledError instead if the client has to wait for longer than its
// patience, or if ctx ends first.
func (l *Log) Admit(ctx context.Context, c Change) (done func(), refusal *ThrottledError) {
	if l == nil {
		return func() {}, nil
	}
	who := clientOf(c.Actor)
	// The request reserves the likely size of its events until they are charged. So concurrent
	// requests of one client wait in line, and cannot all spend the same rest of the budget.
	reserved := eventBytes + namedBytes*c.Named
	l.mu.Lock()
	now := l.cfg.Now()
	wait := l.budgets.debt(who, now)
	switch {
	case c.Operator:
		wait, reserved = min(wait, operatorWait), 0
	case l.late && l.crowds(who):
		refusal = &ThrottledError{RetryAfter: queueRetry,
			reason: "too many audit events of this client wait for the audit log topic; 'tidewater cluster status' says why"}
	case wait > c.Patience:
		refusal = overBudget(wait)
	}
	if refusal == nil {
		l.budgets.charge(who, reserved, now)
	}
	l.mu.Unlock()
	if refusal != nil {
		l.refused.Add(1)
		return nil, refusal
	}
	done = func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.budgets.charge(who, -reserved, l.cfg.Now())
	}
	if wait > 0 {
		l.delayed.Add(1)
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			done()
			return nil, overBudget(wait)
		}
	}
	return done, nil
}

// requestBytesMax limits the events of one Kafka request. It is a full budget by default.
const requestBytesMax = 32 << 20

// AdmitKafka is Admit for a call without a response yet. Four bytes of a request can become an
// event of 2 kB, so it measures the events that the request would have, and refuses too many.
func (l *Log) AdmitKafka(ctx context.Context, c Change, call KafkaCall) (done func(), refusal *ThrottledError) {
	// The estimate limits how many large requests of a client are measured at once.
	if done, refusal = l.Admit(ctx, c); refusal != nil || l == nil || c.Operator {
		return done, refusal
	}
	bytes := 0
	for e := range KafkaEvents(call) {
		e.cutTexts()
		if bytes += len(marshal(e)); bytes > requestBytesMax {
			done()
			l.refused.Add(1)
			return nil, &ThrottledError{RetryAfter: queueRetry, TooLarge: true}
		}
	}
	if bytes <= 2*(eventBytes+namedBytes*c.Named) {
		return done, nil
	}
	done()
	c.Named = bytes / namedBytes
	return l.Admit(ctx, c)
}

func overBudget(debt time.Duration) *ThrottledError {
	return &ThrottledError{RetryAfter: (debt + time.Second - 1).Truncate(time.Second),
		reason: "this client has made too many changes; make fewer, or raise the brokers' audit-log-bytes-per-day"}
}

// Debt returns how long a client has to wait until its budget allows another change.
func (l *Log) Debt(a Actor) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.budgets.debt(clientOf(a), l.cfg.Now())
}

// budgets has the token bucket of each client. A budget is full when its bucket has no debt, and
// negative when the debt is longer than burst.
type budgets struct {
	bytesPerDay int64
	of          map[client]rate.Bucket // a missing budget is full
}

// debt returns the time until a client's budget is no longer negative.
func (b *budgets) debt(who client, now time.Time) time.Duration {
	return max(b.of[who].Debt(now)-burst, 0)
}

// charge takes bytes from a client's budget. A negative number returns them.
func (b *budgets) charge(who client, bytes int, now time.Time) {
	bucket, known := b.of[who]
	if bucket.Take(now, float64(bytes), rate.Limit{PerSecond: float64(b.bytesPerDay) / (24 * time.Hour).Seconds(), DebtMax: debtMax}) == 0 {
		delete(b.of, who)
		return
	}
	if !known && len(b.of) >= budgetsMax {
		b.evict()
	}
	b.of[who] = bucket
}

// evict forgets a budget that is nearly full, so a crowd of new clients does not cancel a debt.
func (b *budgets) evict() {
	var fullest client
	seen := 0
	// Go ranges over a map in random order, so the first budgets are a sample.
	for who, bucket := range b.of {
		if seen == 0 || bucket.Fuller(b.of[fullest]) {
			fullest = who
		}
		if seen++; seen == budgetsSampled {
			break
		}
	}
	delete(b.of, fullest)
}
