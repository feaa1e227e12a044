package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// Leadership is the state of the controller's group, as this replica sees it.
type Leadership struct {
	Term    uint64
	Leader  int32 // NoLeader if it is not known
	Leading bool
	Ready   bool // this replica leads, and all older entries are committed
}

// machine is the controller as a Raft state machine. The group's loop calls Append, Truncate,
// Commit, Lead and Stopped, one at a time, and runs the tasks of Raft.Do. Everything else is safe
// for concurrent use.
type machine struct {
	store *store
	// stopped is closed by Stopped. Tasks that did not run before never run.
	stopped chan struct{}
	// removed is set before stopped is closed: the group has removed this replica.
	removed bool

	// Only the group's loop uses these:
	state   *state
	entries []entry // not applied yet, in order
	waiters map[entryID]func(any, error)
	failure error // set once: nothing more is applied

	// requests are this broker's own requests by their Seq, wherever they were proposed. requestMu
	// guards only this map.
	requestMu sync.Mutex
	requests  map[RequestID]chan outcome

	view    atomic.Pointer[View]
	lead    atomic.Pointer[Leadership]
	applied atomic.Pointer[entryID] // what was written to the store, durable or not
	told    atomic.Uint64           // all requests up to this Index have their results
	written atomic.Int64            // bytes of keys and values that were written since the start

	background sync.WaitGroup       // the goroutines of Install
	installed  atomic.Pointer[View] // waits for Restore

	mu   sync.Mutex // held for the fields below only
	subs []*subscription
	// changed is closed when the view or the leadership changes; nil while nobody waits for that.
	changed chan struct{}
}

// change returns a channel that is closed when the view or the leadership changes.
func (m *machine) change() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.changed == nil {
		m.changed = make(chan struct{})
	}
	return m.changed
}

func (m *machine) tellChange() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
}

type entry struct {
	entryID
	id  RequestID
	cmd Command // nil for Raft's own entries
}

// outcome is the result of a command.
type outcome struct {
	result any
	err    error
}

// entryID identifies an entry of the log. It has index and term, because a later term can replace
// the entry at an Index.
type entryID struct {
	index record.Index
	term  uint64
}

type subscription struct{ fn func(old, now *View) }

func newMachine(st *store, state *state) *machine {
	m := &machine{store: st, stopped: make(chan struct{}), state: state, waiters: map[entryID]func(any, error){},
		requests: map[RequestID]chan outcome{}}
	m.view.Store(state.View())
	m.lead.Store(&Leadership{Leader: NoLeader})
	m.applied.Store(&entryID{state.v.applied, state.v.term})
	m.told.Store(uint64(state.v.applied))
	return m
}

// Append takes an entry that is not committed yet. If this build cannot read its command, Append
// returns an error, which stops the replica. If it skipped the command, the replicas would differ.
func (m *machine) Append(index record.Index, term uint64, data []byte) error {
	if next := m.state.v.applied + record.Index(len(m.entries)) + 1; index > next {
		return fmt.Errorf("%w: the log continues at Index %d, the controller's store at %d", ErrFormat, index, next)
	}
	e := entry{entryID: entryID{index, term}}
	if len(data) > 0 {
		var err error
		if e.id, e.cmd, err = DecodeCommand(data); err != nil {
			return fmt.Errorf("read controller command at Index %d: %w", index, err)
		}
	}
	if index > m.state.v.applied {
		m.entries = append(m.entries, e)
	}
	return nil
}

// Truncate removes the entries after last. Callers that wait for one of them get an error: it was
// not applied.
func (m *machine) Truncate(last record.Index) {
	for i, e := range m.entries {
		if e.index > last {
			for _, gone := range m.entries[i:] {
				m.answer(gone.entryID, nil, fmt.Errorf("%w: the command was replaced", ErrNotController))
			}
			m.entries = slices.Delete(m.entries, i, len(m.entries))
			return
		}
	}
}

// Commit applies all entries up to last, publishes the view, and then returns the results.
func (m *machine) Commit(last record.Index) {
	if m.failure != nil {
		return
	}
	type answer struct {
		entryID
		id RequestID
		outcome
	}
	var answers []answer
	n := 0
	for ; n < len(m.entries) && m.entries[n].index <= last; n++ {
		e := m.entries[n]
		if e.cmd == nil {
			m.state.Skip(e.index, e.term)
			continue
		}
		result, err := m.state.Apply(e.index, e.term, e.id, e.cmd)
		answers = append(answers, answer{e.entryID, e.id, outcome{result, err}})
	}
	if n == 0 {
		return
	}
	m.entries = slices.Delete(m.entries, 0, n)
	changes := m.state.Changes()
	if err := m.store.write(changes); err != nil {
		m.fail(err)
		return
	}
	for _, c := range changes {
		m.written.Add(int64(len(c.Key) + len(c.Value) + pairBytes))
	}
	m.applied.Store(&entryID{m.state.v.applied, m.state.v.term})
	m.publish()
	for _, a := range answers {
		if a.id.Seq > 0 && a.err != errRepeated {
			m.answerRequest(a.id, a.outcome)
		}
		m.answer(a.entryID, a.result, a.err)
	}
	m.told.Store(uint64(m.state.v.applied))
	m.tellChange()
}

// await returns a channel for the result of a request. forget ends the wait.
func (m *machine) await(id RequestID) (answered <-chan outcome, forget func()) {
	ch := make(chan outcome, 1)
	m.requestMu.Lock()
	defer m.requestMu.Unlock()
	m.requests[id] = ch
	return ch, func() {
		m.requestMu.Lock()
		defer m.requestMu.Unlock()
		delete(m.requests, id)
	}
}

func (m *machine) answerRequest(id RequestID, o outcome) {
	m.requestMu.Lock()
	defer m.requestMu.Unlock()
	if ch := m.requests[id]; ch != nil {
		delete(m.requests, id)
		ch <- o // never blocks: the channel has space for one result, and gets only one
	}
}

func (m *machine) answer(at entryID, result any, err error) {
	if done := m.waiters[at]; done != nil {
		delete(m.waiters, at)
		done(result, err)
	}
}

// publish replaces the view and calls the subscribers, in the order in which they subscribed.
func (m *machine) publish() {
	old, now := m.view.Load(), m.state.View()
	m.view.Store(now)
	m.mu.Lock()
	subs := m.subs
	m.mu.Unlock()
	for _, s := range subs {
		s.fn(old, now)
	}
}

// Lead stores the group's newest leadership. Callers that wait for a command of an older term get
// an error: it may still be applied or not.
func (m *machine) Lead(l Leadership) {
	m.lead.Store(&l)
	m.tellChange()
	m.abandon(func(p entryID) bool { return !l.Leading || p.term != l.Term }, ErrUnknownOutcome)
}

// Stopped is called when the replica stops, because its disk failed or it was closed.
func (m *machine) Stopped(err error) {
	m.lead.Store(&Leadership{Leader: NoLeader})
	m.tellChange()
	if err == nil {
		err = ErrClosed
	}
	m.fail(err)
	m.removed = errors.Is(err, multiraft.ErrRemoved)
	close(m.stopped)
}

func (m *machine) fail(err error) {
	if m.failure == nil {
		m.failure = err
	}
	m.abandon(func(entryID) bool { return true }, fmt.Errorf("%w: %w", ErrUnknownOutcome, err))
}

// abandon returns err to waiting callers. Their order does not matter.
func (m *machine) abandon(which func(entryID) bool, err error) {
	for p := range m.waiters {
		if which(p) {
			m.answer(p, nil, err)
		}
	}
}

// propose runs on the group's loop. It calls done once, maybe before it returns.
func (m *machine) propose(p Proposer, data []byte, done func(any, error)) {
	if m.failure != nil {
		done(nil, fmt.Errorf("%w: %w", ErrNotController, m.failure))
		return
	}
	term, ok := p.Leading()
	if !ok {
		done(nil, ErrNotController)
		return
	}
	index, err := p.Propose(data)
	if err != nil {
		done(nil, fmt.Errorf("%w: propose: %w", ErrNotController, err))
		return
	}
	m.waiters[entryID{index, term}] = done
}

// subscribe is Controller.Subscribe.
func (m *machine) subscribe(fn func(old, now *View)) (cancel func()) {
	s := &subscription{fn}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.subs = append(m.subs[:len(m.subs):len(m.subs)], s)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		kept := make([]*subscription, 0, len(m.subs))
		for _, other := range m.subs {
			if other != s {
				kept = append(kept, other)
			}
		}
		m.subs = kept
	}
}
