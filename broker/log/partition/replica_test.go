package partition

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// fakeGroup is a group whose terms, commits and truncations a test decides.
type fakeGroup struct {
	later   func() // what the partition wants to be called
	lead    multiraft.Leadership
	last    record.Index
	machine multiraft.StateMachine
	mark    journal.CheckpointMark
	err     error          // what Propose and ReadIndex answer
	busy    error          // what Do answers
	late    bool           // its loop stands still
	awaited func() bool    // what AwaitMajority does
	asks    []record.Index // what AskReplicated was called for
}

func (g *fakeGroup) Do(_ record.PartitionID, task func(Group)) error {
	if g.busy != nil {
		return g.busy
	}
	task(g)
	return nil
}
func (g *fakeGroup) DoWithin(id record.PartitionID, _ time.Duration, task func(Group)) error {
	return g.Do(id, task)
}
func (g *fakeGroup) AwaitMajority(context.Context, record.PartitionID, logio.Arrival) bool {
	return g.awaited()
}
func (g *fakeGroup) Unconfirmed(record.PartitionID) bool { return g.late }
func (g *fakeGroup) Leadership() multiraft.Leadership    { return g.lead }
func (g *fakeGroup) Release(m journal.CheckpointMark)    { g.mark = m }
func (g *fakeGroup) PairCrowded(int) bool                { return false }
func (g *fakeGroup) AskReplicated(index record.Index)    { g.asks = append(g.asks, index) }
func (g *fakeGroup) asked(index record.Index) bool       { return slices.Contains(g.asks, index) }
func (g *fakeGroup) ReadIndex(done func(record.Index, error)) {
	done(g.last, g.err)
}
func (g *fakeGroup) Propose(data []byte) (record.Index, error) {
	if g.err != nil {
		return 0, g.err
	}
	err := g.add(data)
	return g.last, err
}

func (g *fakeGroup) add(data []byte) error {
	g.last++
	return g.machine.Append(multiraft.Entry{Index: g.last, Term: g.lead.Term, Data: data})
}

// term begins a new term, led here or not, with its empty entry.
func (g *fakeGroup) term(t testing.TB, term uint64, leading bool) {
	t.Helper()
	g.lead = multiraft.Leadership{Term: term, Leader: 1, Leading: leading, Ready: leading}
	g.machine.Lead(g.lead)
	if err := g.add(nil); err != nil {
		t.Fatal(err)
	}
}

func (g *fakeGroup) truncate(last record.Index) {
	g.last = last
	g.machine.Truncate(last)
}

func newReplica(t testing.TB) (*Partition, *fakeGroup) { return newReplicaOn(t, disk.NewMem(0)) }

func newReplicaOn(t testing.TB, fs disk.FS) (*Partition, *fakeGroup) {
	t.Helper()
	g := &fakeGroup{}
	now := time.UnixMilli(1_700_000_000_000)
	p, err := Open(Config{
		ID: testID, Topic: "t", Host: g, FS: fs, Dir: "log", Settings: testSettings(),
		Budget: NewBudget(1<<30, 1<<20), Now: func() time.Time { return now }, Log: slog.New(slog.DiscardHandler),
		After: func(_ time.Duration, fn func()) { g.later = fn },
	})
	if err != nil {
		t.Fatal(err)
	}
	g.machine = p.StateMachine()
	return p, g
}

func idempotent(t *testing.T, seq int32) record.Batch {
	return makeBatch(t, record.Builder{Producer: &record.Producer{ID: 5, Sequence: seq}}, 1000, 1, 5)
}

// A leader falls with batches that are not committed, the next one's log
// replaces them, and it leads again: the waiters are told, a retry of a lost
// batch is appended and not taken for a duplicate, and one of a kept batch is
// answered with the kept one's offset.
func TestTruncationRollsBack(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	var got []logio.AppendResult
	send := func(b record.Batch) {
		p.Append(logio.AppendRequest{Batch: b, Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = append(got, r) }})
	}
	send(idempotent(t, 0))
	send(idempotent(t, 1)) // entry 3
	g.machine.Commit(2)
	if len(got) != 1 || got[0].Err != nil {
		t.Fatalf("%+v", got)
	}
	g.lead = multiraft.Leadership{Term: 2, Leader: 2}
	g.machine.Lead(g.lead)
	if len(got) != 2 || !errors.Is(got[1].Err, logio.ErrNotLeader) {
		t.Fatalf("%+v", got)
	}
	g.truncate(2)
	if err := g.add(nil); err != nil {
		t.Fatal(err)
	}
	foreign := makeBatch(t, record.Builder{}, 1000, 4, 5)
	foreign.SetBaseOffset(1)
	foreign.SetEpoch(2)
	if err := g.add(foreign); err != nil {
		t.Fatal(err)
	}
	g.machine.Commit(4)
	g.term(t, 3, true)
	g.machine.Commit(5)
	got = nil
	send(idempotent(t, 1))
	send(idempotent(t, 0))
	g.machine.Commit(6)
	if len(got) != 2 || got[0].Err != nil || got[1].Err != nil || got[1].BaseOffset != 5 || got[0].BaseOffset != 0 {
		t.Fatalf("%+v", got)
	}
	if h := p.epochHistory(); len(h) != 3 || h[1] != (logio.EpochStart{Epoch: 2, Start: 1}) || h[2] != (logio.EpochStart{Epoch: 3, Start: 5}) {
		t.Fatalf("epochs %v", h)
	}
}

// The offset of a proposal that was refused is taken by the next one.
func TestRefusedProposalMovesNothing(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	var got []logio.AppendResult
	send := func() {
		p.Append(logio.AppendRequest{Batch: idempotent(t, 0), Acks: logio.AcksLeader, Done: func(r logio.AppendResult) { got = append(got, r) }})
	}
	for _, c := range []struct{ propose, want error }{
		{multiraft.ErrNotLeader, logio.ErrNotLeader},
		{multiraft.ErrFull, logio.ErrStorage}, {multiraft.ErrTooLarge, logio.ErrTooLarge}, {multiraft.ErrStopped, logio.ErrStorage},
	} {
		g.err = c.propose
		send()
		if r := got[len(got)-1]; !errors.Is(r.Err, c.want) {
			t.Errorf("%v: %+v", c.propose, r)
		}
	}
	g.err = nil
	send()
	if r := got[len(got)-1]; r.Err != nil || r.BaseOffset != 0 {
		t.Fatalf("%+v", r)
	}
}

// Shows that a producer's batches wait while their leader is in doubt whether it leads:
// they are appended in their order when it does, and refused when another one does.
func TestAppendsWaitForTheTerm(t *testing.T) {
	for i := range 4 { // each of two doubts, with either end
		leads, handsOver := i%2 == 0, i/2 == 0
		p, g := newReplica(t)
		g.term(t, 1, true)
		doubt := func(ready bool) {
			if handsOver {
				if g.err = nil; !ready {
					g.err = multiraft.ErrDropped
				}
				return
			}
			g.lead.Ready = ready
			g.machine.Lead(g.lead)
		}
		var got []logio.AppendResult
		send := func(size int) {
			b := makeBatch(t, record.Builder{}, 1000, size, 5)
			p.Append(logio.AppendRequest{Batch: b, Acks: logio.AcksLeader, Done: func(r logio.AppendResult) { got = append(got, r) }})
		}
		doubt(false)
		send(1)
		doubt(true)
		send(2)
		if len(got) > 0 {
			t.Fatalf("%+v: the first of them was in doubt", got)
		}
		if !leads {
			g.lead = multiraft.Leadership{Term: 2, Leader: 2}
			g.machine.Lead(g.lead)
		}
		g.later()
		switch {
		case len(got) != 2:
			t.Errorf("%+v", got)
		case leads && (got[0].Err != nil || got[0].BaseOffset != 0 || got[1].Err != nil || got[1].BaseOffset != 1):
			t.Errorf("in doubt: %+v", got)
		case !leads && !(errors.Is(got[0].Err, logio.ErrNotLeader) && errors.Is(got[1].Err, logio.ErrNotLeader)):
			t.Errorf("after another leader was elected: %+v", got)
		}
	}
}

// Shows that min.insync.replicas holds when a batch is appended, not only when it came.
func TestWaitingAppendIsHeldToInSync(t *testing.T) {
	p, g := newReplica(t)
	up := 3
	p.cfg.InSync = func() (int, int) { return up, 3 }
	s := testSettings()
	s.MinInsyncReplicas = 3
	p.Configure(s)
	g.term(t, 1, true)
	g.lead.Ready = false
	g.machine.Lead(g.lead)
	var got []logio.AppendResult
	p.Append(logio.AppendRequest{Batch: idempotent(t, 0), Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = append(got, r) }})
	up, g.lead.Ready = 2, true
	g.machine.Lead(g.lead)
	last := g.last
	if g.later(); len(got) != 1 || !errors.Is(got[0].Err, logio.ErrNotEnoughReplicas) || g.last != last {
		t.Errorf("with 2 of 3 up: %+v, and %d entries", got, g.last-last)
	}
}

// A follower refuses an entry that does not continue its log, with another
// offset, another epoch, an index twice or a command it does not know.
func TestForeignEntriesStopTheReplica(t *testing.T) {
	for name, e := range map[string]func() multiraft.Entry{
		"offset":  func() multiraft.Entry { return stamped(t, 2, 7, 1) },
		"epoch":   func() multiraft.Entry { return stamped(t, 2, 0, 2) },
		"index":   func() multiraft.Entry { return stamped(t, 3, 0, 1) },
		"command": func() multiraft.Entry { return multiraft.Entry{Index: 2, Term: 1, Data: []byte{0xff, 1, 1, 0}} },
		"half":    func() multiraft.Entry { e := stamped(t, 2, 0, 1); e.Data = e.Data[:70]; return e },
	} {
		_, g := newReplica(t)
		g.term(t, 1, false)
		if err := g.machine.Append(e()); err == nil {
			t.Errorf("%s: the entry was taken", name)
		}
	}
}

func stamped(t *testing.T, index record.Index, base record.Offset, epoch record.LeaderEpoch) multiraft.Entry {
	b := makeBatch(t, record.Builder{}, 0, 1, 20)
	b.SetBaseOffset(base)
	b.SetEpoch(epoch)
	return multiraft.Entry{Index: index, Term: 1, Data: b}
}

// Only what is committed goes to segments, whatever is asked.
func TestSegmentsGetCommittedOnly(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	for seq := range int32(3) {
		p.Append(logio.AppendRequest{Batch: idempotent(t, seq), Acks: logio.AcksLeader, Done: func(logio.AppendResult) {}})
	}
	g.machine.Commit(3)
	if err := p.WriteSegments(context.Background(), true); err != nil {
		t.Fatal(err)
	}
	if s := p.Sealed(0); len(s) != 1 || s[0].Next != 2 || g.mark.Index != 3 {
		t.Fatalf("sealed %+v, mark %d", s, g.mark.Index)
	}
	at, _, err := decodeMark(g.mark.Data)
	if err != nil || at.next != 2 {
		t.Fatalf("mark says %+v, %v", at, err)
	}
	g.lead = multiraft.Leadership{Term: 2, Leader: 2}
	g.machine.Lead(g.lead)
	g.truncate(3)
	if next, _ := p.producerSnapshot(); next != 2 || p.live.next != 2 {
		t.Fatalf("after the truncation: stable %d, live %d", next, p.live.next)
	}
}

// Readers of committed data stop at an open transaction, and skip an aborted
// one once its marker is committed.
func TestReadCommitted(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	send := func(b record.Batch) {
		p.Append(logio.AppendRequest{Batch: b, Acks: logio.AcksLeader, Internal: b.Control(), Done: func(r logio.AppendResult) {
			if r.Err != nil {
				t.Fatal(r.Err)
			}
		}})
	}
	read := func() logio.ReadResult {
		res, err := p.Read(context.Background(), logio.ReadRequest{Isolation: logio.ReadCommitted, BytesMax: 1 << 20, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	passed := 0
	send(makeBatch(t, record.Builder{}, 0, 1, 5))
	send(makeBatch(t, record.Builder{Producer: &record.Producer{ID: 8}, Transactional: true}, 0, 2, 5))
	send(makeBatch(t, record.Builder{}, 0, 1, 5))
	g.machine.Commit(g.last)
	p.Notify(logio.ReadCommitted, 1, func() { passed++ })
	if res := read(); len(res.Batches) != 1 || res.Offsets.LastStable != 1 || res.Offsets.HighWatermark != 4 {
		t.Fatalf("open: %+v", res)
	}
	send(markerBatch(t, 8, 0, false, 1))
	if res := read(); res.Offsets.LastStable != 1 || passed != 0 {
		t.Fatalf("marker not committed: %+v", res.Offsets)
	}
	g.machine.Commit(g.last)
	res := read()
	if len(res.Batches) != 4 || res.Offsets.LastStable != 5 || passed != 1 {
		t.Fatalf("aborted: %+v", res.Offsets)
	}
	if len(res.Aborted) != 1 || res.Aborted[0] != (logio.AbortedTxn{ProducerID: 8, FirstOffset: 1, LastOffset: 4}) {
		t.Fatalf("aborted: %+v", res.Aborted)
	}
}

// closingFS runs a hook at the first sync: something happens in the middle of
// a step.
func closingFS(hook func()) disk.FS {
	f := disk.NewFault(disk.NewMem(0))
	f.Before(func(c disk.Call) {
		if c.Op == disk.OpSync && hook != nil {
			h := hook
			hook = nil
			h()
		}
	})
	return f
}

// A partition removed while a step writes its segments leaves no file behind
// and no byte in the budget.
func TestRemoveDuringWrite(t *testing.T) {
	var p *Partition
	g := &fakeGroup{}
	fs := closingFS(func() {
		if err := p.Remove(); err != nil {
			t.Error(err)
		}
	})
	p, err := Open(Config{
		ID: testID, Topic: "t", Host: g, FS: fs, Dir: "log", Settings: testSettings(),
		Budget: NewBudget(1<<30, 1<<20), Now: func() time.Time { return time.UnixMilli(1_700_000_000_000) }, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	g.machine = p.StateMachine()
	g.term(t, 1, true)
	p.Append(logio.AppendRequest{Batch: idempotent(t, 0), Acks: logio.AcksLeader, Done: func(logio.AppendResult) {}})
	g.machine.Commit(2)
	g.machine.Stopped(multiraft.ErrStopped)
	if err := p.WriteSegments(context.Background(), true); err != nil {
		t.Log(err)
	}
	if names, err := fs.List("log"); err == nil && len(names) > 0 {
		t.Errorf("files left: %v", names)
	}
	if pending, cached := p.cfg.Budget.Use(); pending != 0 || cached != 0 {
		t.Errorf("budget: %d, %d", pending, cached)
	}
	if err := p.WriteSegments(context.Background(), true); err != nil {
		t.Error(err)
	}
	if _, err := p.Offsets(); !errors.Is(err, logio.ErrClosed) {
		t.Error(err)
	}
}

// Shows that a replica that follows serves readers who allow it, up to what it
// knows to be committed; that one who waits there is woken by the commit and by
// a change of leaders; and that it serves nobody once it hears no leader.
func TestFollowerServesWhatIsCommitted(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, false)
	for i := range 2 {
		b := makeBatch(t, record.Builder{}, 1000, 1, 5)
		b.SetBaseOffset(record.Offset(i))
		b.SetEpoch(1)
		if err := g.add(b); err != nil {
			t.Fatal(err)
		}
	}
	g.machine.Commit(2)
	read := func(at record.Offset, follower bool) (logio.ReadResult, error) {
		return p.Read(t.Context(), logio.ReadRequest{Offset: at, BytesMax: 1 << 20, CurrentEpoch: -1, Follower: follower})
	}
	if _, err := read(0, false); !errors.Is(err, logio.ErrNotLeader) {
		t.Errorf("a reader who wants the leader gets %v", err)
	}
	if res, err := read(0, true); err != nil || len(res.Batches) != 1 || res.Offsets.HighWatermark != 1 || !res.Followed {
		t.Errorf("%+v, %v", res, err)
	}
	if _, err := read(2, true); !errors.Is(err, logio.ErrNotAvailable) {
		t.Errorf("beyond what is committed: %v", err)
	}
	woken := 0
	wait := func() { p.Notify(logio.ReadUncommitted, 1, func() { woken++ }) }
	wait()
	if g.machine.Commit(2); woken != 0 {
		t.Error("woken for nothing")
	}
	if g.machine.Commit(3); woken != 1 {
		t.Error("not woken by a commit")
	}
	p.Notify(logio.ReadUncommitted, 2, func() { woken++ })
	g.lead = multiraft.Leadership{Term: 1, Leader: -1}
	if g.machine.Lead(g.lead); woken != 2 {
		t.Error("not woken when the leader is lost")
	}
	if _, err := read(0, true); !errors.Is(err, logio.ErrNotLeader) {
		t.Errorf("without a leader: %v", err)
	}
}

// Shows that acks=all is refused, before anything is appended, while fewer
// replicas are up than min.insync.replicas, and that other acks are not. A partition
// that has fewer replicas needs all of them.
func TestTooFewReplicasRefuseAcksAll(t *testing.T) {
	p, g := newReplica(t)
	up, replicas := 1, 3
	p.cfg.InSync = func() (int, int) { return up, replicas }
	s := testSettings()
	s.MinInsyncReplicas = 2
	p.Configure(s)
	g.term(t, 1, true)
	send := func(acks logio.Acks) error {
		var got error
		p.Append(logio.AppendRequest{Batch: makeBatch(t, record.Builder{}, 1000, 1, 5), Acks: acks, Done: func(r logio.AppendResult) { got = r.Err }})
		return got
	}
	if err := send(logio.AcksAll); !errors.Is(err, logio.ErrNotEnoughReplicas) || g.last != 1 {
		t.Errorf("%v, the log ends at %d", err, g.last)
	}
	if err := send(logio.AcksLeader); err != nil || g.last != 2 {
		t.Errorf("acks=1: %v, the log ends at %d", err, g.last)
	}
	up = 2
	if err := send(logio.AcksAll); err != nil || g.last != 3 {
		t.Errorf("with two up: %v, the log ends at %d", err, g.last)
	}
	up, replicas = 1, 1
	if err := send(logio.AcksAll); err != nil || g.last != 4 {
		t.Errorf("the only replica is up: %v, the log ends at %d", err, g.last)
	}
}

// A leader that was replaced and has not noticed has an older state of a
// producer than the new one: it does not tell the producer that its batch is
// out of order.
func TestDeposedLeaderDoesNotJudgeSequences(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	var got logio.AppendResult
	send := func(seq int32) error {
		p.Append(logio.AppendRequest{Batch: idempotent(t, seq), Acks: logio.AcksLeader, Done: func(r logio.AppendResult) { got = r }})
		return got.Err
	}
	if err := send(0); err != nil {
		t.Fatal(err)
	}
	if err := send(7); !errors.Is(err, logio.ErrOutOfOrderSequence) {
		t.Errorf("a leader that is confirmed: %v", err)
	}
	g.err = multiraft.ErrNotLeader
	if err := send(7); !errors.Is(err, logio.ErrNotLeader) {
		t.Errorf("a leader that is not: %v", err)
	}
}

// A leader that was replaced and has not noticed lacks the records of its successor. It must
// not report an offset above its own log as out of range: a client that sends no epoch would
// start over. A leader that a majority confirms does report it.
func TestDeposedLeaderDoesNotJudgeOffsets(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	ctx := context.Background()
	read := func(at record.Offset) error {
		_, err := p.Read(ctx, logio.ReadRequest{Offset: at, BytesMax: 100, CurrentEpoch: -1})
		return err
	}
	trim := func(at record.Offset) error {
		_, err := p.Trim(ctx, at)
		return err
	}
	for name, ask := range map[string]func(record.Offset) error{"read": read, "trim": trim} {
		g.err = nil
		if err := ask(7); !errors.Is(err, logio.ErrOffsetOutOfRange) {
			t.Errorf("%s: a leader that is confirmed: %v", name, err)
		}
		g.err = multiraft.ErrNotLeader
		if err := ask(7); !errors.Is(err, logio.ErrNotLeader) {
			t.Errorf("%s: a leader that is not: %v", name, err)
		}
	}
	if err := read(0); err != nil {
		t.Errorf("an offset in range needs no confirmation: %v", err)
	}
}

// A reader that accepts old offsets needs no lease, but still a leader whose term has begun.
func TestReadWithoutLeaseWaitsForNoMajority(t *testing.T) {
	p, g := newReplica(t)
	read := func() error {
		return second(p.Read(t.Context(), logio.ReadRequest{CurrentEpoch: -1, WithoutLease: true}))
	}
	g.term(t, 1, true)
	g.late, g.awaited = true, func() bool { t.Error("the read waits for a majority"); return false }
	if err := read(); err != nil {
		t.Errorf("a leader without a lease: %v", err)
	}
	if g.term(t, 2, false); !errors.Is(read(), logio.ErrNotLeader) {
		t.Errorf("a replaced leader: %v", read())
	}
}

// The lease has ended, and no new one begins. A request is served if a majority confirms the leader
// after it arrived, and if the replica still leads then.
func TestRequestsWithoutALeaseAwaitAMajority(t *testing.T) {
	arrived := logio.WithArrival(t.Context(), logio.Arrival{At: time.Now()})
	for name, c := range map[string]struct {
		ctx               context.Context
		confirmed, ousted bool
		want              error
	}{
		"confirmed":          {ctx: arrived, confirmed: true},
		"not confirmed":      {ctx: arrived, want: logio.ErrLeaseEnded},
		"replaced meanwhile": {ctx: arrived, confirmed: true, ousted: true, want: logio.ErrNotLeader},
		"without an arrival": {ctx: t.Context(), confirmed: true, want: logio.ErrLeaseEnded},
	} {
		for call, ask := range map[string]func(*Partition) error{
			"read":    func(p *Partition) error { return second(p.Read(c.ctx, logio.ReadRequest{CurrentEpoch: -1})) },
			"find":    func(p *Partition) error { return second(p.Find(c.ctx, logio.TimeLatest, logio.ReadCommitted)) },
			"offsets": func(p *Partition) error { return second(logio.AwaitOffsets(c.ctx, p)) },
		} {
			p, g := newReplica(t)
			g.term(t, 1, true)
			g.late, g.awaited = true, func() bool {
				if c.ousted {
					g.term(t, 2, false)
				}
				return c.confirmed
			}
			if err := ask(p); !errors.Is(err, c.want) {
				t.Errorf("%s, %s: got %v, want %v", name, call, err, c.want)
			}
		}
	}
}

// Other brokers are slow to answer for a moment. Readers have to wait, since another replica may
// lead; the archive goes on.
func TestArchiveGoesOnWhileOthersAreSlow(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	g.late = true
	if _, err := p.Offsets(); !errors.Is(err, logio.ErrNotAvailable) || !errors.Is(err, logio.ErrLeaseEnded) {
		t.Errorf("a reader gets offsets, %v", err)
	}
	if _, leading := p.Marks(); !leading {
		t.Error("the archive takes the lead for lost")
	}
	g.term(t, 2, false)
	if _, leading := p.Marks(); leading {
		t.Error("the archive does not notice a lost lead")
	}
}

// producerSnapshot returns the producers' state at the end of what is in segments, and that offset.
func (p *Partition) producerSnapshot() (next record.Offset, snapshot []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stable.next, encodeSnapshot(p.cfg.Identity, p.stable.next, &p.stable.producers)
}

// epochHistory returns the leader epochs of the committed log.
func (p *Partition) epochHistory() []logio.EpochStart {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.live.epochs.before(p.highWatermark)
}
