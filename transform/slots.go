package transform

import (
	"context"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/security/auth"
)

const (
	// processesMax limits the child processes of a broker.
	processesMax = 32
	// starveAfter is how long the first in line waits until throttled code has to end for it. A
	// transform that is not throttled offers its slot earlier.
	starveAfter = turnMin + roundMax
)

// slots limits the child processes and their memory. If there are more transforms than fit, they
// take turns: the first in line sends on wanted, and a runner that receives from it ends its child.
// Of the runners that wait for input, the one that has waited longest receives first. Each user has
// one place in the line, however many transforms the user has, and a second one for calls.
type slots struct {
	bytesMax int64
	wanted   chan struct{} // unbuffered
	line     chan struct{} // has the token of the first in line; Go wakes senders in order
	freed    chan struct{} // wakes the first in line

	mu         sync.Mutex
	processes  int
	bytes      int64
	places     map[waiter]*queueTicket
	starvesAt  time.Time // of the first in line; zero if there is none
	protecting bool      // a tenure is protected
}

// waiter is who has a place in the line. A deploy or a test is a call: a person waits for it, so it
// must not wait for all transforms of its user.
type waiter struct {
	user auth.Principal
	call bool
}

// queueTicket is a waiter's place in the line.
type queueTicket struct {
	taken   chan struct{}
	waiters int
}

func newSlots(bytesMax int64) *slots {
	return &slots{bytesMax: bytesMax, wanted: make(chan struct{}), line: make(chan struct{}, 1), freed: make(chan struct{}, 1),
		places: map[waiter]*queueTicket{}}
}

// acquire waits until a process of the given size fits. The caller calls release after it has
// ended.
func (s *slots) acquire(ctx context.Context, who waiter, bytes int64) (release func(), _ error) {
	if s.bytesMax == 0 {
		return nil, stopf("transforms are turned off: set transforms to true on all brokers")
	}
	if bytes > s.bytesMax {
		return nil, stopf("its process needs %d MiB, and all transforms have %d MiB on a broker: "+
			"deploy the transform with less --memory, or raise the brokers' memory", bytes>>20, s.bytesMax>>20)
	}
	own := s.count(who, 1)
	defer s.count(who, -1)
	for _, turn := range []chan struct{}{own.taken, s.line} {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	s.setStarvesAt(time.Now().Add(starveAfter))
	defer s.setStarvesAt(time.Time{})
	for ask := s.wanted; !s.add(1, bytes); {
		select {
		case ask <- struct{}{}:
			ask = nil // one child may be enough
		case <-s.freed:
			ask = s.wanted
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return func() {
		s.add(-1, -bytes)
		loop.Wake(s.freed)
	}, nil
}

// count changes how many wait for a place, and returns it.
func (s *slots) count(who waiter, by int) *queueTicket {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.places[who]
	if p == nil {
		p = &queueTicket{taken: make(chan struct{}, 1)}
		s.places[who] = p
	}
	if p.waiters += by; p.waiters == 0 {
		delete(s.places, who)
	}
	return p
}

// add changes what is used, unless that would exceed a limit.
func (s *slots) add(processes int, bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.processes+processes > processesMax || s.bytes+bytes > s.bytesMax {
		return false
	}
	s.processes, s.bytes = s.processes+processes, s.bytes+bytes
	return true
}

func (s *slots) setStarvesAt(at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.starvesAt = at
}

// preemptionState is the state of a transform whose throttled code may have to give up its slot.
type preemptionState struct {
	yielded   bool // it has to release its slot after this round
	lostWork  bool // it has yielded since it was last protected
	protected bool // it keeps its slot until the end of this round
}

// yield returns errYielded if the first in line has waited too long. The caller must then release
// its slot. Only one caller gets the error, because one slot may be enough.
//
// Slow code begins its record again after a yield, so it might never finish. Therefore one
// transform at a time is protected in its next attempt. It gets errHurry instead.
func (s *slots) yield(t *preemptionState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.starvesAt.IsZero() || time.Now().Before(s.starvesAt):
		return nil
	case t.protected:
		return errHurry
	case t.lostWork && !s.protecting:
		s.protecting, t.protected, t.lostWork = true, true, false
		return errHurry
	}
	s.starvesAt, t.yielded, t.lostWork = time.Now().Add(turnMin), true, true
	return errYielded
}

// endRound ends a transform's protection, and reports whether it has yielded in the round.
func (s *slots) endRound(t *preemptionState) (yielded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.protected {
		s.protecting = false
	}
	yielded, t.yielded, t.protected = t.yielded, false, false
	return yielded
}

func (s *slots) used() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.processes
}

func (s *slots) reservedBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}
