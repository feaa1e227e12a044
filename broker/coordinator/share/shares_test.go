package share

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// memory is a log and a coordinator in one process, for leaders that come and go.
type memory struct {
	mu      sync.Mutex
	batches []record.Batch
	offsets logio.Offsets
	notify  []func()
	states  map[Key]*State
	saves   int
	down    error // the coordinator's answer
	// trim is where retention moves the start of the log before the next read.
	trim record.Offset
}

func (m *memory) append(t testing.TB, n int) {
	m.mu.Lock()
	b := batch(t, m.offsets.LogEnd, n)
	m.batches = append(m.batches, b)
	m.offsets.LogEnd = b.NextOffset()
	m.offsets.HighWatermark, m.offsets.LastStable = m.offsets.LogEnd, m.offsets.LogEnd
	notify := m.notify
	m.notify = nil
	m.mu.Unlock()
	for _, fn := range notify {
		fn()
	}
}

func (m *memory) Offsets() (logio.Offsets, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.offsets, nil
}

func (m *memory) Read(_ context.Context, r logio.ReadRequest) (res logio.ReadResult, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.offsets.LogStart = max(m.offsets.LogStart, m.trim)
	if r.Offset < m.offsets.LogStart {
		return res, logio.ErrOffsetOutOfRange
	}
	for _, b := range m.batches {
		if b.NextOffset() > r.Offset {
			res.Batches = append(res.Batches, b)
			res.Bytes[logio.FromMemory] += int64(len(b))
		}
	}
	return res, nil
}

func (m *memory) Notify(_ logio.Isolation, after record.Offset, fn func()) func() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.offsets.LogEnd > after {
		fn()
	} else {
		m.notify = append(m.notify, fn)
	}
	return func() {}
}

func (m *memory) Find(context.Context, int64, logio.Isolation) (logio.FoundOffset, error) {
	return logio.FoundOffset{Offset: 3}, nil
}

func (m *memory) Take(_ context.Context, k Key, epoch record.LeaderEpoch) (*State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.states[k]
	if old == nil {
		old = &State{Start: Unset}
	}
	next := *old
	next.Epoch, next.LeaderEpoch, next.Snapshot = old.Epoch+1, epoch, 0
	m.states[k] = &next
	taken := next
	return &taken, m.down
}

func (m *memory) Save(_ context.Context, k Key, s *State) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.saves++
	if old := m.states[k]; m.down == nil && (old.Epoch != s.Epoch || s.Snapshot <= old.Snapshot) {
		return ErrLost
	} else if m.down == nil {
		m.states[k] = s
	}
	return m.down
}

// newMemory has a group that begins with the oldest record, and its leader.
func newMemory(reset Reset) (*memory, func() *Shares) {
	m := &memory{states: map[Key]*State{}, offsets: logio.Offsets{Epoch: 1}}
	return m, func() *Shares {
		return New(Config{Persister: m, Group: func(string) Group { return Group{Lock: 30 * time.Second, Reset: reset} }})
	}
}

var key = Key{Group: "g", PartitionID: record.PartitionID{Topic: record.TopicID{1}}}

func openShare(t *testing.T, s *Shares, m *memory) *Partition {
	t.Helper()
	p, err := s.Open(t.Context(), key, m)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func fetchAs(t *testing.T, p *Partition, member string, records int) []AcquiredRange {
	t.Helper()
	given, batches, err := p.Fetch(t.Context(), AcquireRequest{Member: member, Records: records, Exact: true, BatchSize: 100, BytesMax: 1 << 20, MinOne: true})
	if err != nil || (len(batches) > 0) != (len(given) > 0) {
		t.Fatalf("%v, %d bytes of batches for %v", err, len(batches), given)
	}
	return given
}

// Shows that a member hears nothing of retention that passes the records which are being
// read for it: Java's consumers end at OFFSET_OUT_OF_RANGE.
func TestRetentionPassesARead(t *testing.T) {
	m, leader := newMemory(Reset{Earliest: true})
	m.append(t, 5)
	m.append(t, 5)
	p := openShare(t, leader(), m)
	m.trim = 5
	if got := fetchAs(t, p, "a", 10); len(got) > 0 {
		t.Fatalf("given %v of what is gone", got)
	}
	wake := make(chan struct{}, 1)
	defer p.Listen(wake)()
	if len(wake) == 0 {
		t.Error("the member is not told to look again")
	}
	if got := fetchAs(t, p, "a", 10); len(got) != 1 || got[0] != (AcquiredRange{5, 9, 1}) {
		t.Errorf("given %v of what is left", got)
	}
}

// Shows that another leader goes on where the last one was: what was acknowledged is
// through, what was acquired comes again, and who led before can say nothing more.
func TestAnotherLeaderGoesOn(t *testing.T) {
	m, leader := newMemory(Reset{Earliest: true})
	m.append(t, 10)
	first := openShare(t, leader(), m)
	if got := fetchAs(t, first, "a", 6); len(got) != 1 || got[0] != (AcquiredRange{0, 5, 1}) {
		t.Fatalf("given %v", got)
	}
	if err := first.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 1, []int8{Accept}}, {3, 3, []int8{Accept}}, {4, 4, []int8{Release}}},
		false); err != nil {
		t.Fatal(err)
	}
	m.offsets.Epoch = 2
	second := openShare(t, leader(), m)
	want := []AcquiredRange{{2, 2, 1}, {4, 4, 2}, {5, 9, 1}}
	if got := fetchAs(t, second, "b", 100); len(got) != 3 || got[0] != want[0] || got[1] != want[1] || got[2] != want[2] {
		t.Errorf("given %v, want %v", got, want)
	}
	if err := first.Acknowledge(t.Context(), "a", []Acknowledgement{{2, 2, []int8{Accept}}}, false); !errors.Is(err, ErrLost) {
		t.Errorf("the leader before keeps an acknowledgement: %v", err)
	}
}

// Shows that a group that begins at the end of the log begins there once: a leader
// that comes before anything was acknowledged leaves nothing out.
func TestBeginningIsKept(t *testing.T) {
	m, leader := newMemory(Reset{})
	m.append(t, 5)
	openShare(t, leader(), m)
	m.append(t, 5)
	if got := fetchAs(t, openShare(t, leader(), m), "a", 100); len(got) != 1 || got[0] != (AcquiredRange{5, 9, 1}) {
		t.Errorf("given %v", got)
	}
}

func TestBeginningByTime(t *testing.T) {
	m, leader := newMemory(Reset{Back: time.Hour})
	m.append(t, 5)
	if got := fetchAs(t, openShare(t, leader(), m), "a", 100); len(got) != 1 || got[0].First != 3 {
		t.Errorf("given %v", got)
	}
}

// Shows that a group may keep its members from renewing locks, and that what else such a
// request says does not count then.
func TestLocksThatAreNotRenewed(t *testing.T) {
	m, _ := newMemory(Reset{})
	m.append(t, 2)
	s := New(Config{Persister: m, Group: func(string) Group {
		return Group{Lock: 30 * time.Second, Reset: Reset{Earliest: true}, NoRenewal: true}
	}})
	p := openShare(t, s, m)
	fetchAs(t, p, "a", 2)
	if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 1, []int8{Accept, Renew}}}, true); !errors.Is(err, ErrRenewal) {
		t.Errorf("a renewal: %v", err)
	}
	if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 1, []int8{Accept}}}, true); err != nil {
		t.Errorf("without one: %v", err)
	}
}

// Shows that locks end, that who waits hears of it, and that the delivery that came to
// nothing is kept without anybody asking.
func TestLocksEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, leader := newMemory(Reset{Earliest: true})
		m.append(t, 2)
		s := leader()
		p := openShare(t, s, m)
		fetchAs(t, p, "a", 1)
		fetchAs(t, p, "a", 1)
		if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{1, 1, []int8{Renew}}}, false); !errors.Is(err, ErrRequest) {
			t.Errorf("a renewal where there is none: %v", err)
		}
		time.Sleep(20 * time.Second)
		if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{1, 1, []int8{Renew}}}, true); err != nil {
			t.Error(err)
		}
		if got := fetchAs(t, p, "b", 1); got != nil {
			t.Errorf("b is given %v", got)
		}
		wake := make(chan struct{}, 1)
		defer p.Listen(wake)()
		ctx, stop := context.WithCancel(t.Context())
		go func() { s.Run(ctx) }()
		began := time.Now()
		<-wake
		if waited := time.Since(began); waited != 10*time.Second {
			t.Errorf("the lock ended after %v more", waited)
		}
		if got := fetchAs(t, p, "b", 5); len(got) != 1 || got[0] != (AcquiredRange{0, 0, 2}) {
			t.Errorf("b is given %v", got)
		}
		if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 0, []int8{Accept}}}, false); !errors.Is(err, ErrRecordState) {
			t.Errorf("a acknowledges what b has: %v", err)
		}
		synctest.Wait()
		if kept := m.states[key]; len(kept.Batches) != 1 || kept.Batches[0].Count != 1 {
			t.Errorf("kept is %+v", kept)
		}
		stop()
		synctest.Wait()
	})
}

// away is a coordinator that does not answer about some partitions.
type away struct {
	*memory
	from int32
}

func (a away) Save(ctx context.Context, k Key, s *State) error {
	if k.Partition < a.from {
		return a.memory.Save(ctx, k, s)
	}
	<-ctx.Done()
	return ErrNotKept
}

// Shows that locks end in time while a coordinator of others is away.
func TestLocksEndWithoutCoordinators(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMemory(Reset{})
		m.append(t, 2)
		s := New(Config{Persister: away{m, 1}, Group: func(string) Group { return Group{Lock: 30 * time.Second} }})
		for n := range int32(100) {
			k := key
			k.Partition = n
			m.states[k] = &State{}
			p, err := s.Open(t.Context(), k, m)
			if err != nil {
				t.Fatal(err)
			}
			fetchAs(t, p, "a", 1)
			if n > 0 {
				p.change(func(w *window) (bool, error) { return w.leave("a"), nil })
			}
		}
		wake := make(chan struct{}, 1)
		p := openShare(t, s, m)
		fetchAs(t, p, "a", 1)
		defer p.Listen(wake)()
		ctx, stop := context.WithCancel(t.Context())
		go func() { s.Run(ctx) }()
		began := time.Now()
		<-wake
		if waited := time.Since(began); waited != 30*time.Second {
			t.Errorf("the lock ended after %v", waited)
		}
		stop()
		synctest.Wait()
		time.Sleep(time.Minute)
	})
}

// Shows that acknowledgements that come while one is being kept are kept together,
// and that a coordinator that is away makes none of them succeed.
func TestSavesAreShared(t *testing.T) {
	m, leader := newMemory(Reset{Earliest: true})
	m.append(t, 64)
	p := openShare(t, leader(), m)
	fetchAs(t, p, "a", 64)
	before := m.saves
	var acks sync.WaitGroup
	for o := range record.Offset(63) {
		acks.Go(func() {
			if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{o, o, []int8{Accept}}}, false); err != nil {
				t.Error(err)
			}
		})
	}
	acks.Wait()
	if saves := m.saves - before; saves > 63 || m.states[key].Start != 63 {
		t.Errorf("%d saves, the start is %d", saves, m.states[key].Start)
	}
	m.down = ErrNotKept
	if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{63, 63, []int8{Accept}}}, false); !errors.Is(err, ErrNotKept) {
		t.Errorf("acknowledged without a coordinator: %v", err)
	}
}

// Shows the rules of sessions, and that a member's records go to others when its
// connection ends, as if they had not been delivered.
func TestSessions(t *testing.T) {
	m, leader := newMemory(Reset{Earliest: true})
	m.append(t, 5)
	s := leader()
	a, b := Member{"g", "a"}, Member{"g", "b"}
	enter := func(m Member, epoch int32, want error, parts int, add ...record.PartitionID) {
		t.Helper()
		got, err := s.Enter(m, epoch, Owner{Conn: m}, add, nil)
		if !errors.Is(err, want) || len(got) != parts {
			t.Errorf("%v with epoch %d: %v %v", m, epoch, got, err)
		}
	}
	enter(a, 1, ErrNoSession, 0)
	enter(a, Closing, ErrNoSession, 0)
	enter(a, Opening, nil, 1, key.PartitionID)
	enter(a, 2, ErrSessionEpoch, 0)
	enter(a, 1, nil, 1, key.PartitionID)
	enter(b, Opening, nil, 1, key.PartitionID)
	fetchAs(t, openShare(t, s, m), "a", 5)
	if got := fetchAs(t, openShare(t, s, m), "b", 5); got != nil {
		t.Errorf("b is given %v", got)
	}
	s.LeaveAll(a)
	if got := fetchAs(t, openShare(t, s, m), "b", 5); len(got) != 1 || got[0] != (AcquiredRange{0, 4, 1}) {
		t.Errorf("b is given %v", got)
	}
	enter(a, 2, ErrNoSession, 0)
	taken := m.states[key].Epoch
	s.Leave(b)
	if openShare(t, s, m); m.states[key].Epoch != taken+1 {
		t.Error("the coordinator is not asked again after the last member left")
	}
}

// Shows that a client that has taken all sessions, or all partitions in them, does not
// keep others out, that idle sessions go first, and that sessions are short for who has
// most himself.
func TestSessionsAreShared(t *testing.T) {
	now := time.Unix(1000, 0)
	open := func(sessions, parts int) *Shares {
		return New(Config{SessionsMax: sessions, PartsMax: parts, Now: func() time.Time { return now },
			Group: func(string) Group { return Group{Lock: 30 * time.Second} }})
	}
	enter := func(s *Shares, client, id string, epoch int32, parts int) error {
		add := make([]record.PartitionID, parts)
		for i := range add {
			add[i].Partition = int32(i)
		}
		_, err := s.Enter(Member{"g", id}, epoch, Owner{Conn: id, Client: client}, add, nil)
		now = now.Add(time.Millisecond)
		return err
	}
	s := open(10, 1000)
	for i := range 10 {
		if err := enter(s, "greedy", fmt.Sprint("greedy ", i), Opening, 1); err != nil {
			t.Fatal(err)
		}
	}
	if err := enter(s, "greedy", "greedy 10", Opening, 1); !errors.Is(err, ErrSessions) {
		t.Errorf("an 11th session of one client: %v", err)
	}
	for i := range 5 {
		if err := enter(s, "modest", fmt.Sprint("modest ", i), Opening, 1); err != nil {
			t.Errorf("another client's session %d: %v", i, err)
		}
	}
	if err := enter(s, "modest", "modest 5", Opening, 1); !errors.Is(err, ErrSessions) {
		t.Errorf("more than half of all sessions: %v", err)
	}
	if err := enter(s, "greedy", "greedy 0", 1, 0); !errors.Is(err, ErrNoSession) {
		t.Errorf("a session that made room goes on: %v", err)
	}
	now = now.Add(idleAfter)
	for i := 5; i < 10; i++ {
		if err := enter(s, "greedy", fmt.Sprint("greedy ", i), 1, 0); err != nil {
			t.Error(err)
		}
	}
	if err := enter(s, "greedy", "greedy 10", Opening, 1); err != nil {
		t.Errorf("a session in the place of an idle one: %v", err)
	}
	if err := enter(s, "modest", "modest 0", 1, 0); !errors.Is(err, ErrNoSession) {
		t.Errorf("the session that was idle for longest goes on: %v", err)
	}

	s = open(10, 1000)
	if err := errors.Join(enter(s, "modest", "modest", Opening, 10), enter(s, "greedy", "greedy", Opening, 990)); err != nil {
		t.Fatal(err)
	}
	if err := enter(s, "other", "other", Opening, 1001); !errors.Is(err, ErrSessions) {
		t.Errorf("more partitions than there can be: %v", err)
	}
	if err := errors.Join(enter(s, "other", "other", Opening, 20), enter(s, "modest", "modest", 1, 0)); err != nil {
		t.Errorf("beside a client with all partitions: %v", err)
	}
}

// slowSearch is a log whose searches send to started, and wait for finish.
type slowSearch struct {
	*memory
	started, finish chan struct{}
}

func (l slowSearch) Find(context.Context, int64, logio.Isolation) (logio.FoundOffset, error) {
	l.started <- struct{}{}
	<-l.finish
	return logio.FoundOffset{}, nil
}

func TestSearchesByTimeTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions = 100
		m, lead := newMemory(Reset{Back: time.Hour})
		s, log := lead(), slowSearch{m, make(chan struct{}, partitions), make(chan struct{})}
		var opening sync.WaitGroup
		for n := range int32(partitions) {
			opening.Go(func() {
				if _, err := s.Open(t.Context(), Key{Group: "g", PartitionID: record.PartitionID{Partition: n}}, log); err != nil {
					t.Error(err)
				}
			})
		}
		if synctest.Wait(); len(log.started) > searchesPerClient {
			t.Errorf("%d searches run at once", len(log.started))
		}
		close(log.finish)
		opening.Wait()
	})
}

// After the largest epoch, a session continues with 1, as in Kafka.
func TestSessionEpochWraps(t *testing.T) {
	_, leader := newMemory(Reset{Earliest: true})
	s, a := leader(), Member{"g", "a"}
	for _, epoch := range []int32{Opening, math.MaxInt32 - 1, math.MaxInt32, 1} {
		if parts, err := s.Enter(a, epoch, Owner{Conn: a}, []record.PartitionID{key.PartitionID}, nil); err != nil || len(parts) != 1 {
			t.Fatalf("epoch %d: %v, %v", epoch, parts, err)
		}
		if epoch == Opening {
			s.sessions[a].epoch = math.MaxInt32 - 1
		}
	}
}

func TestFetchKeepsNoEvictedBatchWhileItWaitsForMemory(t *testing.T) {
	m, leader := newMemory(Reset{Earliest: true})
	m.append(t, 5)
	reserved := 0
	evict := func(_ context.Context, bytes int) bool {
		evicted := weak.Make(&m.batches[0][0])
		m.batches[0], reserved = slices.Clone(m.batches[0]), reserved+bytes
		if runtime.GC(); evicted.Value() != nil {
			t.Error("the waiting fetch keeps the batch")
		}
		return true
	}
	want := AcquireRequest{Member: "a", Records: 5, BatchSize: 100, BytesMax: 1, MinOne: true, Reserve: evict}
	given, batches, err := openShare(t, leader(), m).Fetch(t.Context(), want)
	if err != nil || len(given) != 1 || !slices.Equal(batches, m.batches[0]) || reserved != len(batches) {
		t.Errorf("given %v with %d bytes, after reserving %d: %v", given, len(batches), reserved, err)
	}
}
