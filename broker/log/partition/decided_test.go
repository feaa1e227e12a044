package partition

import (
	"context"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows that a leader whose own disk stands still answers and shows what its followers
// have on theirs, that nothing of it gets into its segments before, and that it is
// there when the leader is lost with what its disk did not take.
func TestLeadersDiskDelaysNobody(t *testing.T) {
	f := newFleet(t, 5, 3)
	for _, b := range f.brokers {
		b.boot()
	}
	f.change("[1] [2 3] []", learners(2, 3))
	f.change("[1 2 3] [] []", voters(2, 3))
	f.lead(1)
	f.fill(3, 0)
	f.same(2)
	l := f.leader()
	before := l.p.durable
	var got *logio.AppendResult
	l.p.Append(logio.AppendRequest{Batch: f.batch(2, 400, 6), Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = &r }})
	var trimmed error
	trims := false
	l.p.propose(command{kind: setLogStart, logStart: 2}, func(err error) { trimmed, trims = err, true })
	for range 20 { // the leader works, and flushes nothing
		for l.node.Work() {
		}
		for net := f.net; len(net) > 0; net = net[1:] {
			to := f.brokers[net[0].Node-1]
			f.net = f.net[1:]
			to.node.Receive(net[:1])
			if to != l {
				to.turn(false)
			}
		}
	}
	if got == nil || got.Err != nil || got.BaseOffset != 6 {
		t.Fatalf("the leader's disk is waited for: %+v", got)
	}
	if o, err := l.p.Offsets(); err != nil || o.HighWatermark != 8 || o.LastStable != 8 || o.LogStart != 0 {
		t.Errorf("offsets %+v, %v", o, err)
	}
	if all := batchesOf(t, l.p, 0); len(all) != 4 {
		t.Errorf("readers see %d batches", len(all))
	}
	if trims {
		t.Errorf("a command that this disk lacks took effect: %v", trimmed)
	}
	if err := l.p.WriteSegments(context.Background(), false); err != nil {
		t.Fatal(err)
	}
	if l.p.stable.index != before || l.p.durable != before {
		t.Errorf("segments hold entry %d, this disk's journal %d", l.p.stable.index, before)
	}
	l.stop()
	f.until("another leads", func() bool { return f.leader() != nil })
	if at := f.append(f.batch(2, 400, 8)); at != 8 {
		t.Errorf("the next batch is at %d", at)
	}
	l.boot()
	f.same(1)
	if start := f.leader().p.marks.logStart; start != record.Offset(2) {
		t.Errorf("log start %d", start)
	}
}
