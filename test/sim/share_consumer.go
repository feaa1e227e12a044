package sim

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
)

// shareConsumer is a member of the share group. It fetches from one partition at a time, and
// acknowledges all records before it fetches again.
type shareConsumer struct {
	caller
	member share.Member
	epoch  int32  // member epoch; 0 until it has joined
	told   string // the last fetch error, so that the trace does not repeat it
}

func (w *world) newShareConsumer() {
	w.shareConsumers++
	m := &shareConsumer{caller: newCaller(w), member: share.Member{Group: shareGroup, ID: fmt.Sprintf("sharer-%d", w.shareConsumers)}}
	m.soon()
}

func (m *shareConsumer) soon() {
	m.w.add(m.w.jitter(m.w.shape.ProduceEvery), event{front: true, run: m.turn})
}

// turn joins the group if necessary, and otherwise fetches from a random partition.
func (m *shareConsumer) turn() {
	w := m.w
	slot := int32(w.rng.IntN(w.shape.Partitions))
	if w.closing {
		if slot = w.unshared(); slot < 0 {
			m.soon()
			return
		}
	}
	if m.epoch == 0 {
		req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: shareGroup, MemberID: m.member.ID, SubscribedTopicNames: []string{topicName}}
		m.ask(req, func(r kmsg.Response, code int16, _ *process) {
			if code == 0 {
				m.epoch = r.(*kmsg.ShareGroupHeartbeatResponse).MemberEpoch
			}
			m.soon()
		})
		return
	}
	asked := w.transactions.tick()
	var got []acquiredRecord
	m.call(slot, func(proc *process) (err error) {
		got, err = proc.give(m.member, m, slot, asked)
		return err
	}, func(proc *process, err error) {
		if text := errText(err); text != m.told {
			m.told = text
			w.say("%s reads %d: %v", m.member.ID, slot, err)
		}
		if err != nil || len(got) == 0 {
			m.soon()
			return
		}
		m.work(proc, slot, got)
	})
}

// call runs do on the presumed leader of a partition. It calls then exactly once, with the result
// or with errDied after a timeout.
func (m *shareConsumer) call(slot int32, do func(proc *process) error, then func(proc *process, err error)) {
	w := m.w
	answered := false
	answer := func(proc *process, err error) {
		if !answered {
			answered = true
			then(proc, err)
		}
	}
	w.add(requestTimeout, event{front: true, run: func() { answer(nil, errDied) }})
	n := w.active.bootstrap(slot)
	if n == nil || n.process == nil || !n.process.up {
		return
	}
	proc := n.process
	w.add(w.millis(0, 5), event{process: proc, run: func() {
		err := do(proc)
		if w.rng.IntN(40) == 0 { // the connection breaks and the response is lost
			w.add(w.millis(0, 50), event{process: proc, run: func() { proc.shares.LeaveAll(m) }})
			return
		}
		w.add(w.millis(0, 5), event{front: true, run: func() { answer(proc, err) }})
	}})
}

// work simulates the processing of records, and then acknowledges them. Sometimes the member
// crashes instead, or takes longer than the acquisition lock lasts.
func (m *shareConsumer) work(proc *process, slot int32, got []acquiredRecord) {
	w := m.w
	d := w.millis(0, 200)
	switch n := w.rng.IntN(40); {
	case w.closing:
		d = 0
	case n == 0:
		w.add(d, event{process: proc, run: func() { proc.shares.LeaveAll(m) }})
		w.newShareConsumer()
		return
	case n == 1:
		d = shareLock + w.millis(0, 1000)
	}
	w.add(d, event{front: true, run: func() {
		acks := m.judge(got)
		m.call(slot, func(proc *process) error { return proc.acknowledge(m.member, slot, acks) }, func(_ *process, err error) {
			if now := w.transactions.tick(); err == nil {
				for _, a := range acks {
					if s := w.sharedAt(slot, a.First); a.Types[0] != share.Release && s.through == 0 {
						s.through = now
					}
				}
			}
			m.soon()
		})
	}})
}

// judge chooses the acknowledgement for each record. Most records are accepted, and a few are
// released or rejected at random. One offset in 41 is always released, so that it reaches the
// delivery limit.
func (m *shareConsumer) judge(got []acquiredRecord) (acks []share.Acknowledgement) {
	for _, g := range got {
		what := share.Accept
		switch n := m.w.rng.IntN(20); {
		case g.offset%41 == 7, n == 0 && g.count < shareTimes:
			what = share.Release
		case n == 1:
			what = share.Reject
		}
		if what != share.Release {
			m.w.sharedAt(g.slot, g.offset).settled = true
		}
		acks = append(acks, share.Acknowledgement{First: g.offset, Last: g.offset, Types: []int8{what}})
	}
	slices.SortFunc(acks, func(a, b share.Acknowledgement) int { return int(a.First - b.First) })
	return acks
}
