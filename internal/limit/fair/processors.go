package fair

import (
	"context"
	"math"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// The processors are congested if a runnable goroutine waits for congestedAfter. Clients then take
	// turns for congestionLasts.
	congestedAfter, congestionLasts = 200 * time.Millisecond, time.Second
	// probeEvery is the shortest time between two measurements of that wait.
	probeEvery = 20 * time.Millisecond
	// While a round takes longRound, a turn lasts up to roundsMax rounds. That applies only to users
	// with more than fewConnections for each processor, since no others can cause such rounds.
	longRound, roundsMax, fewConnections = 400 * time.Millisecond, 16, 16
	// A SharedLoad becomes urgent after urgentAfter, and stays so for urgentLasts after each piece.
	// Meanwhile urgentRound replaces congestedAfter and longRound. A round takes that long with about
	// three runnable goroutines for each processor. That can slow honest producers, too. So ordinary
	// loads must stay below urgentAfter: one of 400,000 offsets takes 4 s.
	urgentAfter, urgentLasts, urgentRound = 5 * time.Second, 2 * time.Second, 30 * time.Millisecond
)

// urgentUntil belongs to the process, as Go's scheduler does. It is nil before the first urgent
// load.
var urgentUntil atomic.Pointer[time.Time]

// SharedLoad is a load of state that the requests of all users wait for. It runs on one goroutine,
// so a flood that stays just below congestion would make it twenty times slower. While a load takes
// long, all Processors therefore keep fewer steps of clients runnable. The zero value is ready. It
// is not safe for concurrent use.
type SharedLoad struct{ began time.Time }

// Next is called for each piece that the load has read. A load that only waits slows no client.
func (l *SharedLoad) Next() {
	if now := time.Now(); l.began.IsZero() {
		l.began = now
	} else if now.Sub(l.began) >= urgentAfter {
		urgentUntil.Store(new(now.Add(urgentLasts)))
	}
}

// thresholds say when clients take turns, and when these turns are long.
type thresholds struct {
	congestedAfter, longRound time.Duration
	fewConnections            int64 // for each processor
}

func currentThresholds() thresholds {
	if until := urgentUntil.Load(); until != nil && time.Until(*until) > 0 {
		return thresholds{congestedAfter: urgentRound, longRound: urgentRound, fewConnections: 1}
	}
	return thresholds{congestedAfter: congestedAfter, longRound: longRound, fewConnections: fewConnections}
}

// Processors shares CPU time among clients. Go shares it among goroutines, so one client with a
// thousand busy connections makes each other goroutine wait for seconds, each time that it blocks.
// That includes the loops of Raft and the governor of memory. Processors is safe for concurrent
// use.
type Processors struct {
	turns       *Capped
	connections *Limit
	yield       func() // runtime.Gosched
	start       time.Time
	// The times are nanoseconds since start. The newest probe is waiting while it began after the
	// last one ended.
	probeBegan, probeEnded, congestedUntil atomic.Int64
}

// NewProcessors returns the turns for the processors of this process. Each connection of a client
// holds one unit of connections.
func NewProcessors(connections *Limit) *Processors {
	return &Processors{turns: NewTurns(math.MaxInt32, int64(runtime.GOMAXPROCS(0))), connections: connections, yield: runtime.Gosched, start: time.Now()}
}

// Admit precedes each step of a client's work. It returns at once unless the processors are
// congested or the client has computed too much (compute.go), and at the latest when ctx ends. The
// caller holds nothing afterwards, so its work may wait for anything.
func (p *Processors) Admit(ctx context.Context, c Client) {
	if !p.congested() && computeTime.pause(c) == 0 {
		return
	}
	// The turn lasts until the runnable goroutines have run once. So in each such round, a client
	// begins one step for each processor, and its other goroutines sleep. An idle processor ends the
	// turn at once, and no CPU time stays unused.
	p.turns.Do(ctx, c, func() {
		computeTime.await(ctx, c)
		// Steps that compute for many rounds would still pile up, until a round is as long as a step.
		for range roundsMax {
			began, limits := time.Now(), currentThresholds()
			if p.yield(); time.Since(began) < limits.longRound || ctx.Err() != nil || !p.hasManyConnections(c, limits.fewConnections) {
				return
			}
			p.congestedUntil.Store(p.now() + int64(congestionLasts))
		}
	})
}

// A LongStep calls Admit again if it has computed for sliceMax. It reads the clock at its first
// item, and then once in itemsPerCheck. Each connection can run so many items unchecked.
const sliceMax, itemsPerCheck = 2 * time.Millisecond, 4

// LongStep divides a step with many items. Otherwise dozens of such steps would be runnable at
// once, and the loops of Raft would wait for all of them. The zero value is ready. It is not safe
// for concurrent use.
type LongStep struct {
	items int
	since time.Time
}

// Next precedes each item. It calls admit if the step has run for long enough.
func (s *LongStep) Next(c Client, admit func()) {
	if s.items++; s.items%itemsPerCheck != 1 {
		return
	}
	if !s.since.IsZero() {
		if time.Since(s.since) < sliceMax {
			return
		}
		computeTime.count(c, sliceMax) // the rest may have been a wait
		admit()
	}
	s.since = time.Now()
}

// hasManyConnections is false without a user, because the logins of all users can share an address.
func (p *Processors) hasManyConnections(c Client, few int64) bool {
	return c.User != "" && p.connections.UsedBy(c) > few*p.turns.perClient
}

// congested checks how long the probe has been waiting, or starts the next one. The callers do that
// themselves, because a loop would wait like every other goroutine.
func (p *Processors) congested() bool {
	now, began := p.now(), p.probeBegan.Load()
	waiting, age := began > p.probeEnded.Load(), time.Duration(now-began)
	switch {
	case waiting && age >= currentThresholds().congestedAfter:
		p.congestedUntil.Store(now + int64(congestionLasts))
	case !waiting && age >= probeEvery && p.probeBegan.CompareAndSwap(began, now):
		go func() {
			runtime.Gosched() // a new goroutine runs first, so it moves to the end of the queue
			p.endProbe(now)
		}()
	}
	return now < p.congestedUntil.Load()
}

// endProbe records the probe's wait. While long steps fill the processors, no caller may see it.
func (p *Processors) endProbe(began int64) {
	now, congestedAfter := p.now(), currentThresholds().congestedAfter
	if time.Duration(now-began) >= congestedAfter {
		p.congestedUntil.Store(now + int64(congestionLasts))
	}
	if time.Duration(now-began) >= min(slowRound, congestedAfter) {
		computeTime.throttle.Congested(p.start.Add(time.Duration(began)), p.start.Add(time.Duration(now)))
	}
	p.probeEnded.Store(now)
}

func (p *Processors) now() int64 { return int64(time.Since(p.start)) }
