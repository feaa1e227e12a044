package partition

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

// Shows that a client that writes to a partition without room leaves memory for the appends of
// others, which wait for a moment and are then in the log, and that alone it can use most of it.
func TestOneClientLeavesRoomToWait(t *testing.T) {
	const pendingMax = 400_000 // a quarter of it is for appends that wait
	budget := NewBudget(pendingMax, 1<<20)
	greedy := fair.Client{Address: netip.MustParseAddr("10.0.0.1"), User: "greedy"}
	stuck := fullWorld(t, budget)
	waiting, refused := 0, 0
	reported := 0 // the bytes that wait, by what the sender was told
	waits := func(bytes int) { reported += bytes }
	for refused == 0 {
		waiting++
		if waiting > pendingMax/1000 {
			t.Fatal("there is no limit")
		}
		stuck.p.Append(logio.AppendRequest{Batch: stuck.batch(1, 1000, nil), Client: greedy, Waits: waits, Done: func(r logio.AppendResult) {
			if refused++; !errors.Is(r.Err, logio.ErrBusy) {
				t.Error(r.Err)
			}
		}})
		stuck.step()
	}
	if waiting < pendingMax/4/1100/2 {
		t.Errorf("a client alone has room for %d batches", waiting)
	}
	if int64(reported) != budget.waiting.Used() {
		t.Errorf("%d bytes wait, and the sender has counted %d", budget.waiting.Used(), reported)
	}

	for name, c := range map[string]fair.Client{
		"another client":                   {Address: netip.MustParseAddr("10.0.0.2"), User: "ordinary"},
		"another user of the same address": {Address: greedy.Address, User: "ordinary"},
		"another partition of the client":  greedy,
	} {
		t.Run(name, func(t *testing.T) {
			w := fullWorld(t, budget)
			var got *logio.AppendResult
			w.p.Append(logio.AppendRequest{Batch: w.batch(1, 1000, nil), Acks: logio.AcksAll, Client: c, Done: func(r logio.AppendResult) { got = &r }})
			w.step()
			if got != nil {
				t.Fatalf("the append does not wait: %v", got.Err)
			}
			w.write(false)
			w.wait(roomEvery)
			if got == nil || got.Err != nil {
				t.Fatalf("after there is room: %+v", got)
			}
		})
	}
	stuck.wait(roomMax)
	if refused != waiting || budget.waiting.Used() != 0 || reported != 0 || len(budget.queues) != 0 {
		t.Errorf("%d of %d were refused in the end, %d bytes still count", refused, waiting, budget.waiting.Used())
	}
}

// A client writes to many partitions while the disk is slow, until it gets no more room. Another
// client's append needs no wait, and neither does one of another user at the same address.
func TestGreedyClientLeavesRoomForUnwrittenBatches(t *testing.T) {
	const pendingMax, partitions = 400_000, 60
	budget := NewBudget(pendingMax, 1<<20)
	open := func() *world {
		w := newWorld(t)
		w.budget = budget
		w.open()
		return w
	}
	appends := func(w *world, c fair.Client) (answered bool) {
		w.p.Append(logio.AppendRequest{Batch: w.batch(1, 10_000, nil), Acks: logio.AcksAll, Client: c,
			Done: func(r logio.AppendResult) { answered = r.Err == nil }})
		w.step()
		return answered
	}
	greedy := fair.Client{Address: netip.MustParseAddr("10.0.0.1"), User: "greedy"}
	taken := 0
	for range partitions {
		if appends(open(), greedy) {
			taken++
		}
	}
	if taken < partitions/2 || taken == partitions {
		t.Errorf("a client alone has room for %d of %d batches", taken, partitions)
	}
	if !appends(open(), fair.Client{Address: netip.MustParseAddr("10.0.0.2"), User: "ordinary"}) {
		t.Error("another client has to wait")
	}
	if !appends(open(), fair.Client{Address: greedy.Address, User: "third"}) {
		t.Error("another user of the same address has to wait")
	}
}

// A client's appends to a partition wait because it has its share of the memory. Appends of others
// to the same partition need no wait. Its own stay in their order, and are refused in the end.
func TestClientsPassOneThatHasItsShare(t *testing.T) {
	budget := NewBudget(400_000, 1<<20)
	open := func() *world {
		w := newWorld(t)
		w.budget = budget
		return w.open()
	}
	var got []string
	appends := func(w *world, who string, c fair.Client) {
		w.p.Append(logio.AppendRequest{Batch: w.batch(1, 10_000, nil), Acks: logio.AcksAll, Client: c, Done: func(r logio.AppendResult) {
			if r.Err != nil {
				who += " refused"
			}
			got = append(got, who)
		}})
		w.step()
	}
	greedy := fair.Client{Address: netip.MustParseAddr("10.0.0.1"), User: "greedy"}
	ordinary := fair.Client{Address: netip.MustParseAddr("10.0.0.2"), User: "ordinary"}
	var full []*world
	for len(full) == len(got) { // until one waits
		full = append(full, open())
		appends(full[len(full)-1], "first", greedy)
	}
	shared := full[len(full)-1]
	got = nil
	appends(shared, "second", greedy)
	appends(shared, "other", ordinary)
	if fmt.Sprint(got) != "[other]" {
		t.Fatalf("while the greedy client waits, the other one got %v", got)
	}
	for _, w := range full[:4] {
		w.write(false)
	}
	shared.wait(roomEvery)
	if fmt.Sprint(got) != "[other first second]" {
		t.Fatalf("after there is room: %v", got)
	}
	last := open()
	for got = []string{""}; len(got) > 0; { // until one waits again
		got = nil
		appends(last, "last", greedy)
	}
	appends(shared, "third", greedy)
	appends(shared, "fourth", greedy)
	shared.wait(roomMax)
	appends(shared, "other", ordinary)
	last.wait(roomMax)
	if fmt.Sprint(got) != "[third refused fourth refused other last refused]" || budget.waiting.Used() != 0 || len(shared.p.queues) != 0 {
		t.Fatalf("in the end: %v, %d bytes wait", got, budget.waiting.Used())
	}
}

// An ordinary client writes to the partitions that a greedy one has filled. The greedy one still
// counts for its own bytes, and gets no more.
func TestUnwrittenBatchesCountForTheirClients(t *testing.T) {
	b := NewBudget(1000, 1000)
	client := func(last byte) *logio.AppendRequest {
		return &logio.AppendRequest{Client: fair.Client{Address: netip.AddrFrom4([4]byte{10, 0, 0, last})}}
	}
	greedy, ordinary := client(1), client(2)
	var parts []*Partition
	for {
		p := &Partition{}
		parts = append(parts, p)
		if b.room(p, greedy, 50) != nil {
			break
		}
		b.append(p, 50)
	}
	further := parts[len(parts)-1]
	parts = parts[:len(parts)-1]
	if len(parts) < 10 || len(parts) > 18 {
		t.Fatalf("the greedy client has room for %d of 20 batches", len(parts))
	}
	for i, p := range parts {
		if b.room(p, ordinary, 2) != nil {
			t.Fatalf("the ordinary client has no room for its small batch %d", i)
		}
		b.append(p, 2)
		if b.room(further, greedy, 50) == nil {
			t.Fatalf("after %d small batches of another client, the greedy one gets more", i+1)
		}
	}
	for i, p := range parts { // all of it ends: written, truncated, closed before it was added
		switch i % 3 {
		case 0:
			b.written(p, 0, 52, 0)
		case 1:
			b.truncate(p, 2)
			b.drop(p, 50)
		case 2:
			b.drop(p, 62)
			b.append(p, 10)
		}
	}
	if pending, _ := b.Use(); pending != 0 || b.shared.Used() != 0 {
		t.Errorf("%d bytes count as pending, %d for clients", pending, b.shared.Used())
	}
	for _, p := range append(parts, further) {
		b.drop(p, 0)
	}
	if len(b.writers) != 0 {
		t.Errorf("%d clients are left", len(b.writers))
	}
}

// fullWorld is a partition without room for more than it has.
func fullWorld(t *testing.T, budget *Budget) *world {
	w := newWorld(t)
	w.budget, w.pending = budget, 2000
	w.open()
	w.append(w.batch(1, 1500, nil))
	return w
}

// Other leaders' entries may fill the memory for batches that are in no segment yet. The broker's
// own appends, such as those of coordinators, do not wait for it.
func TestOwnAppendsPassMemoryThatOthersFill(t *testing.T) {
	w := newWorld(t)
	w.budget = NewBudget(20_000, 1<<20)
	w.open()
	w.budget.mu.Lock()
	w.budget.pending = 100_000
	w.budget.mu.Unlock()
	var own, client *logio.AppendResult
	w.p.Append(logio.AppendRequest{Batch: w.batch(1, 10, nil), Acks: logio.AcksAll, Done: func(r logio.AppendResult) { client = &r }})
	w.p.Append(logio.AppendRequest{Batch: w.batch(1, 10, nil), Acks: logio.AcksAll, Internal: true, Done: func(r logio.AppendResult) { own = &r }})
	w.step()
	if own == nil || own.Err != nil {
		t.Errorf("the broker's own append: %+v", own)
	}
	if client != nil {
		t.Errorf("a client's append does not wait: %+v", client)
	}
}

// Commits and other leaders may have filled the memory. A user with few bytes still writes.
func TestModestUserPassesMemoryThatOthersFill(t *testing.T) {
	const limit = 3200
	for others, want := range map[int64]int{limit - 100: 2, limit + 100: 2, limit * 5 / 4: 0} {
		b, p := NewBudget(limit, limit), &Partition{}
		b.append(&Partition{}, others)
		got := 0
		for ; got < 100 && b.room(p, &logio.AppendRequest{Client: fair.Client{User: "bob"}}, 50) == nil; got++ {
			b.append(p, 50)
		}
		if got != want {
			t.Errorf("next to %d bytes of others, %d batches have room, want %d", others, got, want)
		}
	}
}

// A batch that is larger than all memory for appends gets an error that no client retries.
func TestBatchThatCanNeverFitIsRefused(t *testing.T) {
	w := newWorld(t)
	w.budget = NewBudget(20_000, 1<<20)
	w.open()
	for bytes, want := range map[int]error{19_000: nil, 21_000: logio.ErrTooLarge} {
		var got *logio.AppendResult
		w.p.Append(logio.AppendRequest{Batch: w.batch(1, bytes, nil), Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = &r }})
		if w.step(); got == nil || !errors.Is(got.Err, want) {
			t.Errorf("%d bytes: %+v, want the error %v", bytes, got, want)
		}
	}
}

// A producer cannot know how much masks add, so max.message.bytes applies to what it has sent.
func TestMaskedBatchIsMeasuredAsSent(t *testing.T) {
	for _, keepsCodec := range []bool{true, false} {
		w := newWorld(t)
		w.settings.MaxMessageBytes, w.settings.CompressionProducer = 500, keepsCodec
		w.open()
		for sent, want := range map[int]error{500: nil, 501: logio.ErrTooLarge, 0: logio.ErrTooLarge} {
			var got *logio.AppendResult
			w.p.Append(logio.AppendRequest{Batch: w.batch(1, 900, nil), SentBytes: sent, Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = &r }})
			if w.step(); got == nil || !errors.Is(got.Err, want) {
				t.Errorf("%d bytes were sent: %+v, want the error %v", sent, got, want)
			}
		}
	}
}
