package transform

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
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
	// spareAfter is how long a user without a process waits until it may take the spare one.
	spareAfter = 10 * time.Second
	// evictAfter is how long a process runs before it can be evicted.
	evictAfter = 5 * time.Second
)

// errEvicted ends the work of a process whose memory another user has waited for too long.
var errEvicted = errors.New("the broker's memory is exhausted, and another user's transform needed this one's process: " +
	"try again, or raise the brokers' memory")

// slots limits the child processes and their memory. If there are more transforms than fit, they
// take turns: the first in line sends on wanted, and a runner that receives from it ends its child.
// Of the runners that wait for input, the one that has waited longest receives first. Each user has
// one place in the line, however many transforms the user has, and a second one for calls.
//
// A compilation or a commit does not offer its slot, so one user can keep all memory for a minute.
// For the other users, there is one spare process beyond the limits. If the broker has no memory
// for that, they evict the largest process instead.
type slots struct {
	bytesMax  int64
	exhausted func() bool   // the broker has no memory for the spare process
	wanted    chan struct{} // unbuffered
	line      chan struct{} // has the token of the first in line; Go wakes senders in order
	freed     chan struct{} // wakes the first in line
	evictions atomic.Int64

	mu         sync.Mutex
	processes  int
	bytes      int64
	byUser     map[auth.Principal]int // the processes; it has no zeros
	spare      *spareProcess          // nil while it is free
	holders    map[*holder]bool
	places     map[waiter]*queueTicket
	starvesAt  time.Time // of the first in line; zero if there is none
	protecting bool      // a tenure is protected
}

// spareProcess is a process that has started beyond the limits.
type spareProcess struct {
	user  auth.Principal
	bytes int64
}

// holder is a process that has a slot.
type holder struct {
	bytes   int64
	since   time.Time
	evict   context.CancelCauseFunc
	evicted bool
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
		exhausted: func() bool { return false }, byUser: map[auth.Principal]int{}, holders: map[*holder]bool{}, places: map[waiter]*queueTicket{}}
}

// acquire waits until a process of the given size fits. The caller works with the returned context,
// which errEvicted can end. It calls release after the process has ended.
func (s *slots) acquire(ctx context.Context, who waiter, bytes int64) (_ context.Context, release func(), _ error) {
	free, err := s.reserve(ctx, who, bytes)
	if err != nil {
		return ctx, nil, err
	}
	ctx, evict := context.WithCancelCause(ctx)
	h := &holder{bytes: bytes, since: time.Now(), evict: evict}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holders[h] = true
	return ctx, func() {
		evict(nil)
		s.mu.Lock()
		delete(s.holders, h)
		s.mu.Unlock()
		free()
	}, nil
}

// reserve waits for room in the pool, or for the spare process.
func (s *slots) reserve(ctx context.Context, who waiter, bytes int64) (release func(), _ error) {
	if s.bytesMax == 0 {
		return nil, stopf("transforms are turned off: set transforms to true on all brokers")
	}
	if bytes > s.bytesMax {
		return nil, stopf("its process needs %d MiB, and all transforms have %d MiB on a broker: "+
			"deploy the transform with less --memory, or raise the brokers' memory", bytes>>20, s.bytesMax>>20)
	}
	own, spareAt := s.count(who, 1), time.Now().Add(spareAfter)
	defer s.count(who, -1)
	select {
	case own.taken <- struct{}{}:
		defer func() { <-own.taken }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	// The waiter looks for the spare process from time to time, and keeps its place in the line.
	waiting, stop := context.WithCancel(ctx)
	spare := make(chan func(), 1)
	go func() {
		defer stop()
		spare <- s.awaitSpare(waiting, &spareProcess{who.user, bytes}, spareAt)
	}()
	release = s.awaitRoom(waiting, who.user, bytes)
	stop()
	switch releaseSpare := <-spare; {
	case release == nil && releaseSpare == nil:
		return nil, ctx.Err()
	case release == nil:
		return releaseSpare, nil
	case releaseSpare != nil: // both came at once
		releaseSpare()
	}
	return release, nil
}

// awaitRoom waits in the line. It returns nil if ctx ends first.
func (s *slots) awaitRoom(ctx context.Context, user auth.Principal, bytes int64) (release func()) {
	select {
	case s.line <- struct{}{}:
		defer func() { <-s.line }()
	case <-ctx.Done():
		return nil
	}
	s.setStarvesAt(time.Now().Add(starveAfter))
	defer s.setStarvesAt(time.Time{})
	for ask := s.wanted; !s.add(user, 1, bytes); {
		select {
		case ask <- struct{}{}:
			ask = nil // one child may be enough
		case <-s.freed:
			ask = s.wanted
		case <-ctx.Done():
			return nil
		}
	}
	return func() {
		s.add(user, -1, -bytes)
		loop.Wake(s.freed)
	}
}

// awaitSpare waits for the spare process, from a time on. It returns nil if ctx ends first.
func (s *slots) awaitSpare(ctx context.Context, p *spareProcess, from time.Time) (release func()) {
	for loop.Sleep(ctx, max(time.Until(from), turnMin)) == nil {
		if s.takeSpare(p) {
			return func() { s.releaseSpare(p) }
		}
	}
	return nil
}

// takeSpare reports whether a user gets the spare process. It has up to two thirds of bytesMax. In
// exhausted memory, takeSpare takes or makes room in the pool instead.
func (s *slots) takeSpare(p *spareProcess) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.processes == 0 || s.byUser[p.user] > 0 || p.bytes > s.bytesMax*2/3:
	case s.exhausted():
		// The first in line may need the whole pool, and would keep the freed room unused.
		if s.addLocked(p.user, 1, p.bytes) {
			return true
		}
		s.evictLargest()
	case s.spare == nil:
		s.spare = p
		return true
	}
	return false
}

// evictLargest ends the work of one process, unless an evicted one still runs. It needs mu.
func (s *slots) evictLargest() {
	var largest *holder
	for h := range s.holders {
		if h.evicted {
			return
		}
		if time.Since(h.since) >= evictAfter && (largest == nil || h.bytes > largest.bytes) {
			largest = h
		}
	}
	if largest != nil {
		largest.evicted = true
		largest.evict(errEvicted)
		s.evictions.Add(1)
	}
}

// whyEnded returns errEvicted if that has caused err, and else err. ctx is from acquire.
func whyEnded(ctx context.Context, err error) error {
	if err != nil && errors.Is(context.Cause(ctx), errEvicted) {
		return errEvicted
	}
	return err
}

func (s *slots) releaseSpare(p *spareProcess) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spare == p {
		s.spare = nil
	} else { // it is in the pool
		s.addLocked(p.user, -1, -p.bytes)
	}
	loop.Wake(s.freed) // the first in line may have asked this process to end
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
func (s *slots) add(user auth.Principal, processes int, bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	// One user must not have both the spare process and the pool. So its spare one moves in first.
	if processes > 0 && s.spare != nil && s.spare.user == user {
		if !s.addLocked(user, 1, s.spare.bytes) {
			return false
		}
		s.spare = nil
	}
	return s.addLocked(user, processes, bytes)
}

func (s *slots) addLocked(user auth.Principal, processes int, bytes int64) bool {
	if s.processes+processes > processesMax || s.bytes+bytes > s.bytesMax {
		return false
	}
	s.processes, s.bytes = s.processes+processes, s.bytes+bytes
	if s.byUser[user] += processes; s.byUser[user] == 0 {
		delete(s.byUser, user)
	}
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
	if s.spare != nil {
		return s.processes + 1
	}
	return s.processes
}

func (s *slots) reservedBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spare != nil {
		return s.bytes + s.spare.bytes
	}
	return s.bytes
}
