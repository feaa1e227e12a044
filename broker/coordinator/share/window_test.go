package share

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// truth is a window as a child would keep it: the state of each offset by itself.
type truth struct {
	states map[record.Offset]recordState
	end    record.Offset
}

// Shows that a window is what its operations would make of single offsets: whatever
// members acquire, say, leave and let lapse, in any order. Nothing is given to two at
// a time, nothing is lost before it was acknowledged, rejected or delivered too often,
// and the state that another leader gets has it all.
func TestWindowIsTrue(t *testing.T) {
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		l := limits{lock: 10 * time.Second, deliveries: int16(2 + rnd.IntN(4)), inFlight: 20 + rnd.IntN(40)}
		w, now := window{}, time.UnixMilli(0)
		told := truth{states: map[record.Offset]recordState{}}
		for range 150 {
			member := string(rune('a' + rnd.IntN(3)))
			switch rnd.IntN(6) {
			case 0, 1:
				acquireSome(t, rnd, &w, &told, l, now, member)
			case 2, 3:
				acknowledgeSome(t, rnd, &w, &told, l, now, member)
			case 4:
				now = now.Add(time.Duration(rnd.IntN(6)) * time.Second)
				w.expire(now, l)
				told.each(func(f recordState) recordState {
					if f.delivery == Acquired && !f.until.After(now) {
						return l.release(f)
					}
					return f
				})
			case 5:
				if rnd.IntN(4) == 0 {
					w.leave(member)
					told.each(func(f recordState) recordState {
						if f.delivery == Acquired && f.member == member {
							return recordState{count: f.count - 1}
						}
						return f
					})
				}
			}
			told.compare(t, seed, &w)
			var kept State
			w.keep(&kept)
			again, err := DecodeState(kept.AppendTo(nil))
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			other := windowOf(again)
			for o, f := range told.states {
				have := recordState{}
				if o < other.start() {
					have.delivery = Done
				} else if o < other.end {
					have = other.runs[other.cut(o)].recordState
				}
				if f.terminal() != have.terminal() {
					t.Fatalf("seed %d: the next leader has offset %d as %+v, it is %+v", seed, o, have, f)
				}
			}
		}
	}
}

func (m *truth) each(fn func(recordState) recordState) {
	for o, f := range m.states { // each by itself
		m.states[o] = fn(f)
	}
}

func (m *truth) compare(t *testing.T, seed uint64, w *window) {
	t.Helper()
	if w.end != m.end && len(w.runs) > 0 {
		t.Fatalf("seed %d: the window ends at %d, want %d", seed, w.end, m.end)
	}
	for o, f := range m.states {
		switch {
		case o < w.start():
			if !f.terminal() {
				t.Fatalf("seed %d: offset %d was let go of as %+v", seed, o, f)
			}
		default:
			got := *w
			got.runs = append([]run(nil), w.runs...)
			if have := got.runs[got.cut(o)].recordState; have != f && !(have.terminal() && f.terminal()) {
				t.Fatalf("seed %d: offset %d is %+v, want %+v", seed, o, have, f)
			}
		}
	}
	for i := 1; i < len(w.runs); i++ { // there are no more than twice as many as records in flight
		if w.runs[i].recordState == w.runs[i-1].recordState || w.runs[i].terminal() && w.runs[i-1].terminal() || w.runs[i].first <= w.runs[i-1].first {
			t.Fatalf("seed %d: runs %+v", seed, w.runs)
		}
	}
}

func acquireSome(t *testing.T, rnd *rand.Rand, w *window, told *truth, l limits, now time.Time, member string) {
	t.Helper()
	from := w.available()
	var read logio.ReadResult
	for next := from; len(read.Batches) < 1+rnd.IntN(3); {
		n := 1 + rnd.IntN(8)
		read.Batches = append(read.Batches, batch(t, next, n))
		next += record.Offset(n)
	}
	want := AcquireRequest{Member: member, Records: 1 + rnd.IntN(10), Exact: rnd.IntN(2) == 0, BatchSize: 1 + rnd.IntN(5)}
	given := w.acquire(now, l, want, from, read)
	for o := told.end; o < w.end; o++ {
		told.states[o] = recordState{}
	}
	told.end = max(told.end, w.end)
	taken := 0
	for _, g := range given {
		for o := g.First; o <= g.Last; o++ {
			f := told.states[o]
			if f.delivery != Available || f.count+1 != g.Count || g.Count > l.deliveries {
				t.Fatalf("offset %d is given as %+v, it is %+v", o, g, f)
			}
			told.states[o] = recordState{delivery: Acquired, count: g.Count, member: member, until: now.Add(l.lock)}
			taken++
		}
	}
	if want.Exact && taken > want.Records {
		t.Fatalf("%d records are given, at most %d are wanted", taken, want.Records)
	}
	open := 0
	for _, f := range told.states {
		if !f.terminal() {
			open++
		}
	}
	if open > l.inFlight+8 { // the last record batch may pass the limit
		t.Fatalf("%d records are in flight, at most %d should be", open, l.inFlight)
	}
}

func acknowledgeSome(t *testing.T, rnd *rand.Rand, w *window, told *truth, l limits, now time.Time, member string) {
	t.Helper()
	if told.end == 0 {
		return
	}
	first := record.Offset(rnd.Int64N(int64(told.end)))
	last := min(first+record.Offset(rnd.IntN(6)), told.end-1)
	a := Acknowledgement{First: first, Last: last, Types: []int8{int8(rnd.IntN(5))}}
	if rnd.IntN(2) == 0 {
		for o := first; o < last; o++ {
			a.Types = append(a.Types, int8(rnd.IntN(5)))
		}
	}
	good := true
	for o := max(first, w.start()); o <= last; o++ {
		f := told.states[o]
		good = good && f.delivery == Acquired && f.member == member
	}
	start, end := w.start(), w.end
	if last >= end {
		good = false
	}
	err := w.acknowledge(now, l, member, []Acknowledgement{a})
	if (err == nil) != good {
		t.Fatalf("acknowledgement %+v by %s: %v", a, member, err)
	}
	if err != nil {
		return
	}
	for o := max(first, start); o <= last; o++ {
		said := a.Types[0]
		if len(a.Types) > 1 {
			said = a.Types[o-first]
		}
		told.states[o] = l.after(now, told.states[o], said)
	}
}

// Shows that a member which says something else of each record keeps nobody waiting,
// and cannot make a window without bounds.
func TestEachRecordByItself(t *testing.T) {
	const half = 49_000
	l := limits{lock: time.Minute, deliveries: 5, inFlight: 2000}
	each := func(first, n record.Offset) []Acknowledgement {
		a := Acknowledgement{First: first, Last: first + n - 1}
		for i := range n {
			a.Types = append(a.Types, []int8{Release, Accept}[i%2])
		}
		return []Acknowledgement{a}
	}
	acquired := func(n record.Offset) window {
		return window{end: n, runs: []run{{0, recordState{delivery: Acquired, count: 1, member: "m"}}}}
	}
	w := acquired(2 * half)
	for _, first := range []record.Offset{half, 0} {
		if err := w.acknowledge(time.Now(), l, "m", each(first, half)); err != nil {
			t.Error(err)
		}
	}
	if len(w.runs) != 2*half {
		t.Errorf("%d runs", len(w.runs))
	}
	w = acquired(1 << 30)
	for _, first := range []record.Offset{0, runsMax / 2, runsMax} {
		err := w.acknowledge(time.Now(), l, "m", each(first, runsMax/2-1))
		if full := first == runsMax; full != errors.Is(err, ErrRequest) {
			t.Errorf("from %d on: %v", first, err)
		}
	}
	if err := w.acknowledge(time.Now(), l, "m", each(runsMax, 2*runsMax)); !errors.Is(err, ErrRequest) || len(w.runs) > runsMax {
		t.Errorf("%d runs, %v", len(w.runs), err)
	}
}

// batch are so many records from an offset on.
func batch(t testing.TB, at record.Offset, n int) record.Batch {
	t.Helper()
	var b record.Builder
	for range n {
		b.Add(0, nil, []byte("v"))
	}
	built, err := b.Build(at)
	if err != nil {
		t.Fatal(err)
	}
	return built
}

// Thousands of released batches precede a large window. They are delivered over several requests.
func TestAcquisitionMovesFewRuns(t *testing.T) {
	const batches = 200
	w, read := window{}, logio.ReadResult{}
	w.extend(batches, recordState{count: 1})
	for n := range int16(runsMax / 4) {
		w.extend(w.end+1, recordState{delivery: Acquired, count: n % 2, member: "other"})
	}
	for at := range record.Offset(batches) {
		read.Batches = append(read.Batches, batch(t, at, 1))
	}
	l, want := limits{deliveries: 9, inFlight: runsMax}, AcquireRequest{Member: "m", Records: batches, BatchSize: batches}
	first := w.acquire(time.Time{}, l, want, 0, read)
	from := w.available()
	read.Batches = read.Batches[min(from, batches):]
	second := w.acquire(time.Time{}, l, want, from, read)
	if len(first) != 1 || len(second) != 1 || second[0].First != first[0].Last+1 || second[0].Last != batches-1 {
		t.Errorf("the requests get %v and %v", first, second)
	}
}

// Shows what is never delivered: markers, aborted transactions, and offsets that the
// log has no records for.
func TestNothingToDeliver(t *testing.T) {
	read := logio.ReadResult{Batches: [][]byte{batch(t, 2, 2), inTransaction(t, 4, 1), inTransaction(t, 5, 2), record.NewHole(6, 8, 1), batch(t, 8, 1)},
		Aborted: []logio.AbortedTxn{{ProducerID: 1, FirstOffset: 4, LastOffset: 7}}}
	var w window
	given := w.acquire(time.UnixMilli(0), limits{lock: time.Second, deliveries: 5, inFlight: 100},
		AcquireRequest{Member: "m", Records: 100, BatchSize: 1}, 0, read)
	want := []AcquiredRange{{2, 3, 1}, {5, 5, 1}, {8, 8, 1}}
	if len(given) != len(want) || given[0] != want[0] || given[1] != want[1] || given[2] != want[2] {
		t.Errorf("given %+v, want %+v", given, want)
	}
	if w.start() != 2 || w.inFlight() != 4 {
		t.Errorf("the window begins at %d with %d records in flight", w.start(), w.inFlight())
	}
}

func inTransaction(t *testing.T, at record.Offset, producer int64) record.Batch {
	b := record.Builder{Transactional: true, Producer: &record.Producer{ID: producer}}
	b.Add(0, nil, nil)
	built, err := b.Build(at)
	if err != nil {
		t.Fatal(err)
	}
	return built
}

// Producers 1 and 2 write in turns, and each commits between two aborts. Offsets without a batch
// are markers. The log lists the aborts in the order of their markers.
func TestOnlyAbortedTransactionsOfAProducerAreSkipped(t *testing.T) {
	read := logio.ReadResult{Aborted: []logio.AbortedTxn{{ProducerID: 2, FirstOffset: 1, LastOffset: 3}, {ProducerID: 1, FirstOffset: 0, LastOffset: 5},
		{ProducerID: 2, FirstOffset: 9, LastOffset: 11}, {ProducerID: 1, FirstOffset: 10, LastOffset: 12}}}
	for at, producer := range []int64{1, 2, 1, 0, 2, 0, 1, 0, 0, 2, 1, 0, 0, 1, 2, 3} {
		if producer != 0 {
			read.Batches = append(read.Batches, inTransaction(t, record.Offset(at), producer))
		}
	}
	var w window
	var got []record.Offset
	l, request := limits{lock: time.Second, deliveries: 5, inFlight: 100}, AcquireRequest{Member: "m", Records: 100, BatchSize: 1}
	for _, given := range w.acquire(time.UnixMilli(0), l, request, 0, read) {
		for at := given.First; at <= given.Last; at++ {
			got = append(got, at)
		}
	}
	if want := []record.Offset{4, 6, 13, 14, 15}; !slices.Equal(got, want) {
		t.Errorf("given %v, want %v", got, want)
	}
}

// Shows that a record that fails again and again does not take others with it: from
// half of its deliveries on it comes with fewer, and the last time alone.
func TestSuspectsAreIsolated(t *testing.T) {
	l := limits{lock: time.Second, deliveries: 5, inFlight: 100}
	read := logio.ReadResult{Batches: [][]byte{batch(t, 0, 8)}}
	var w window
	for n, want := range []int{8, 8, 8, 4, 1} {
		given := w.acquire(time.UnixMilli(0), l, AcquireRequest{Member: "m", Records: 8, BatchSize: 100}, 0, read)
		if len(given) != 1 || given[0].Last != record.Offset(want-1) || int(given[0].Count) != n+1 {
			t.Fatalf("delivery %d gives %+v, want %d records", n+1, given, want)
		}
		if err := w.acknowledge(time.UnixMilli(0), l, "m", []Acknowledgement{{0, given[0].Last, []int8{Release}}}); err != nil {
			t.Fatal(err)
		}
	}
	if w.start() != 1 {
		t.Errorf("after its last delivery the record is still there: the window begins at %d", w.start())
	}
}

// Shows that a log that was restored, and is shorter, or that begins later, cuts the
// window.
func TestWindowIsTrimmed(t *testing.T) {
	w := windowOf(&State{Start: 10, Batches: []Batch{{12, 13, Done, 1}, {20, 29, Available, 2}}})
	w.trim(11, 25)
	if w.start() != 11 || w.end != 25 || w.available() != 11 {
		t.Errorf("%+v", w)
	}
	w.trim(40, 50)
	if w.start() != 40 || w.end != 40 {
		t.Errorf("%+v", w)
	}
	w.trim(0, 30)
	if w.start() != 30 || w.end != 30 || len(w.runs) != 0 {
		t.Errorf("%+v", w)
	}
}

func FuzzDecodeState(f *testing.F) {
	s := State{Snapshot: 1, Epoch: 2, LeaderEpoch: 3, Start: 4, Created: 5, Written: 6, Batches: []Batch{{4, 8, Done, 1}, {10, 10, Available, 2}}}
	f.Add(s.AppendTo(nil))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, p []byte) {
		s, err := DecodeState(p)
		if err != nil {
			return
		}
		w := windowOf(s)
		w.trim(0, 1<<40)
		if again, err := DecodeState(s.AppendTo(nil)); err != nil || again.Start != s.Start || len(again.Batches) != len(s.Batches) {
			t.Errorf("%+v is read back as %+v: %v", s, again, err)
		}
	}))
}

func TestStateIsLowered(t *testing.T) {
	s := State{Start: 10, Batches: []Batch{{12, 13, Done, 1}, {20, 29, Available, 2}}}
	if s.Lower(30) || s.Start != 10 || len(s.Batches) != 2 {
		t.Errorf("%+v", s)
	}
	if !s.Lower(21) || s.Start != 10 || len(s.Batches) != 2 || s.Batches[1].Last != 20 {
		t.Errorf("%+v", s)
	}
	if !s.Lower(5) || s.Start != 5 || len(s.Batches) != 0 {
		t.Errorf("%+v", s)
	}
	if unset := (State{Start: Unset}); unset.Lower(0) {
		t.Errorf("%+v", unset)
	}
}
