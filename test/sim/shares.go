package sim

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A share group reads the table topic. The leader of a partition also leads its share-partition,
// and stores the state through the group coordinator, as package server does. A process runs one
// share operation at a time.

const (
	shareGroup = "sharers"
	// shareLock is the duration of an acquisition lock. shareTimes is the delivery limit.
	shareLock  = 1200 * time.Millisecond
	shareTimes = 3
	// keepWithin is how long a leader waits for the coordinator.
	keepWithin = 600 * time.Millisecond
)

func (proc *process) openShares() {
	if !proc.w.shape.Shares {
		return
	}
	proc.shares = share.New(share.Config{
		Persister: keeper{proc}, Now: proc.w.clock, Log: proc.w.log, Fault: proc.w.cfg.Shares,
		Group: func(string) share.Group {
			return share.Group{Lock: shareLock, Deliveries: shareTimes, InFlight: 200, Isolation: logio.ReadCommitted, Reset: share.Reset{Earliest: true}}
		},
	})
	proc.every("shares", 300*time.Millisecond, func() error {
		proc.shares.Step()
		for _, p := range proc.shares.Unkept() {
			_ = p.Keep(context.Background()) // the next turn retries
		}
		return nil
	})
}

// keeper implements share.Persister with calls to the group coordinator.
type keeper struct{ proc *process }

// Take implements share.Persister.
func (k keeper) Take(_ context.Context, key share.Key, epoch record.LeaderEpoch) (state *share.State, err error) {
	err = k.ask(func(to *process, done func(int16)) {
		to.groups.TakeShare(key, epoch, func(s *share.State, code int16) {
			state = s
			done(code)
		})
	})
	return state, err
}

// Save implements share.Persister.
func (k keeper) Save(_ context.Context, key share.Key, s *share.State) error {
	return k.ask(func(to *process, done func(int16)) { to.groups.SaveShare(key, s, done) })
}

// ask sends one request to the coordinator, and runs other events until the response arrives or
// keepWithin has passed.
func (k keeper) ask(do func(to *process, done func(code int16))) error {
	proc, w := k.proc, k.proc.w
	to := leaderOf(proc.reach(), w.offsets().slot)
	if to == nil {
		return share.ErrNotKept
	}
	answered, code := false, int16(0)
	proc.send(to.process, w.late(), func(answer func(func())) {
		do(to.process, func(c int16) { answer(func() { answered, code = true, c }) })
		to.process.stepSoon()
		to.process.lead()
	})
	w.during(proc, w.now.Add(keepWithin), func() bool { return answered })
	switch {
	case !answered:
		return share.ErrNotKept
	case code == kerr.FencedStateEpoch.Code, code == kerr.FencedLeaderEpoch.Code:
		return share.ErrLost
	case code == kerr.GroupIDNotFound.Code:
		return share.ErrNoGroup
	case code != 0:
		return share.ErrNotKept
	}
	return nil
}

// acquiredRecord is a record that a member has acquired, with its delivery count.
type acquiredRecord struct {
	slot   int32
	offset record.Offset
	count  int16
}

// deliveryHistory is the delivery history of one record.
type deliveryHistory struct {
	settled bool  // a member decided to accept or reject it
	through int   // when that was confirmed, by transactions.clock; 0 means never
	count   int16 // highest delivery count so far
}

// sharedAt returns the delivery history of a record. The map key holds the offset in place of a
// producer id.
func (w *world) sharedAt(slot int32, o record.Offset) *deliveryHistory {
	at := batchKey{slot, batchID{producer: int64(o)}}
	s := w.shared[at]
	if s == nil {
		s = &deliveryHistory{}
		w.shared[at] = s
	}
	return s
}

// give acquires records for a member, like a ShareFetch, and checks each delivery. asked is the
// time of the request, by transactions.clock.
func (proc *process) give(m share.Member, conn any, slot int32, asked int) (got []acquiredRecord, err error) {
	w, ctx, p := proc.w, context.Background(), proc.parts[slot]
	if _, err := proc.shares.Enter(m, share.Opening, share.Owner{Conn: conn, Client: m.ID}, []record.PartitionID{p.ID()}, nil); err != nil {
		return nil, err
	}
	of, err := proc.shares.Open(ctx, share.Key{Group: m.Group, PartitionID: p.ID()}, p.Partition)
	if err != nil {
		return nil, err
	}
	all, batches, err := of.Fetch(ctx, share.AcquireRequest{
		Member: m.ID, Records: 1 + w.rng.IntN(60), Exact: w.rng.IntN(2) == 0, BatchSize: 10, BytesMax: 1 + w.rng.IntN(32<<10), MinOne: true,
	})
	if err != nil || proc.node.c != w.active {
		return nil, err
	}
	records := w.recordsOf(batches)
	for _, g := range all {
		for o := g.First; o <= g.Last; o++ {
			w.checkGiven(p.model, o, g.Count, asked, records[o])
			got = append(got, acquiredRecord{slot, o, g.Count})
		}
	}
	return got, nil
}

// recordsOf returns the records in batches, by offset.
func (w *world) recordsOf(batches []byte) map[record.Offset]loggedRecord {
	out := map[record.Offset]loggedRecord{}
	var r record.Reader
	for b, err := range record.Batches(batches) {
		if err == nil {
			err = r.Reset(b, 0)
		}
		if err != nil {
			w.violate(sane, "a share consumer received a corrupt batch: %v", err)
			return out
		}
		for r.Next() {
			out[r.Record().Offset] = recordOf(r.Record())
		}
	}
	return out
}

// checkGiven checks one delivery. The record must be visible, match the reference log, and be
// within the delivery limit. It must not have been confirmed as accepted or rejected before the
// member sent its request.
func (w *world) checkGiven(t *model, o record.Offset, count int16, asked int, got loggedRecord) {
	s := w.sharedAt(t.slot, o)
	w.stats.Shared++
	one := &t.referenceLog.batches[t.referenceLog.find(o)]
	want := one.records[o-one.base]
	switch {
	case one.visibility != visible:
		w.violate(abortedRead, "%d: a share group received offset %d of producer %d, whose transaction has not committed", t.slot, o, one.name.producer)
	case got != want:
		w.violate(same, "%d: a share group received different bytes at offset %d", t.slot, o)
	case s.through > 0 && s.through < asked:
		w.violate(again, "%d: offset %d was delivered again (delivery %d) after it was confirmed as accepted or rejected", t.slot, o, count)
	case count < 1 || count > shareTimes:
		w.violate(again, "%d: offset %d has delivery count %d, the limit is %d", t.slot, o, count, shareTimes)
	}
	if s.count > 0 {
		w.stats.SharedAgain++
	}
	// A former leader that was paused can still deliver from its old state, with a lower count.
	s.count = max(s.count, count)
}

// unshared returns the slot of a partition that the share group is not known to have finished, or
// -1 if there is none.
func (w *world) unshared() int32 {
	if !w.shape.Shares {
		return -1
	}
	at := w.active.leader(w.offsets().slot)
	for _, t := range w.parts[:w.shape.Partitions] {
		p, start := w.active.leader(t.slot), int64(-1)
		if at == nil || p == nil {
			return t.slot
		}
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: shareGroup, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{
			{Topic: topicName, Partitions: []int32{t.id.Partition}}}}}
		at.process.groups.Submit(group.Client{}, req, func(r kmsg.Response) {
			if g := &r.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]; g.ErrorCode == 0 {
				start = g.Topics[0].Partitions[0].StartOffset
			}
		})
		if o, err := p.Offsets(); err != nil || record.Offset(start) < o.HighWatermark {
			return t.slot
		}
	}
	return -1
}

// auditShares runs after the share group has finished. Each visible record must have been accepted
// or rejected, or have reached the delivery limit.
func (w *world) auditShares() {
	for _, t := range w.parts[:w.shape.Partitions] {
		for _, r := range t.referenceLog.counted() {
			if s := w.sharedAt(t.slot, r.offset); !s.settled && s.count < shareTimes {
				w.violate(lost, "%d: the share group is past offset %d, which was delivered %d times and never accepted or rejected", t.slot, r.offset, s.count)
				return
			}
		}
	}
}

// acknowledge applies a member's acknowledgements, and returns when they are stored.
func (proc *process) acknowledge(m share.Member, slot int32, acks []share.Acknowledgement) error {
	ctx, p := context.Background(), proc.parts[slot]
	of, err := proc.shares.Open(ctx, share.Key{Group: m.Group, PartitionID: p.ID()}, p.Partition)
	if err != nil {
		return err
	}
	return of.Acknowledge(ctx, m.ID, acks, false)
}
