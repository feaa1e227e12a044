package group

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
)

// checkRoom fails the test if the memory of members is not counted as what they have.
func (w *world) checkRoom() {
	w.t.Helper()
	w.c.Defragment() // no test may notice it
	all, offsets := int64(0), int64(0)
	add := func(what, id string, who payer, counted memoryCharge, bytes int64) {
		if want := (memoryCharge{who, bytes}); counted != want {
			w.t.Fatalf("%s %s counts as %+v, want %+v", what, id, counted, want)
		}
		all += bytes
	}
	w.c.Each(func(k *core) {
		for _, list := range k.open.byProducer {
			for _, o := range list {
				offsets += offsetBytes(o.g.id, o.topicPartition, o.offset)
			}
		}
		for _, g := range k.groups {
			itself := groupBytes + size(g.id)
			if s := g.shares(); s != nil {
				for _, kept := range s.kept {
					itself += shareStateSize(g.id, kept)
				}
			}
			if s := g.streams(); s != nil {
				itself += topologyBytes(s.topology) + s.description.bytes
			}
			add("group", g.id, g.itself.payer, g.itself, itself)
			stored := int64(0)
			for p, o := range g.offsets {
				stored += offsetBytes(g.id, p, o)
			}
			if offsets += stored; g.stored.bytes != stored {
				w.t.Fatalf("offsets of %s count as %d bytes, want %d", g.id, g.stored.bytes, stored)
			}
			if s := g.classic(); s != nil {
				all += s.stored.excess.bytes
				for id, e := range s.pending {
					add("expected member", id, e.charge.payer, e.charge, memberBytes+size(id))
				}
				for _, m := range s.members {
					add("member", m.id, m.client.payer(), m.charge, m.bytes())
				}
			}
			if s := g.consumers(); s != nil {
				var reads int64
				for topic := range s.reads {
					reads += readBytes(topic)
				}
				add("topics of", g.id, s.readsCharge.payer, s.readsCharge, reads)
				for e, p := range s.patterns {
					add("pattern", e, p.charge.payer, p.charge, size(p.topics...))
				}
				for _, m := range g.consumers().members {
					add("consumer", m.id, m.client.payer(), m.charge, m.bytes())
				}
			}
			if g.shares() != nil {
				for _, m := range g.shares().members {
					add("share member", m.id, m.client.payer(), m.charge, m.bytes())
				}
			}
			if g.streams() != nil {
				for _, m := range g.streams().members {
					add("streams member", m.id, m.client.payer(), m.charge, m.bytes())
				}
			}
		}
	})
	if used := w.c.storage.Used() - w.c.storage.reserved.Load(); used != offsets {
		w.t.Fatalf("%d bytes of offsets are counted, want %d", used, offsets)
	}
	if used := w.c.memoryBudget.Used() - w.c.memoryBudget.reserved.Load(); used != all {
		w.t.Fatalf("%d bytes are counted, members have %d", used, all)
	}
}

// What a client leaves behind under ever new names takes a limited amount of memory, and another
// client can still join: groups without members, ids that nobody joins with, and share groups that
// were only given offsets.
func TestMemoryOfWhatClientsLeaveIsBounded(t *testing.T) {
	const limit = 1 << 20
	join := func(w *world, host, group string, version int16) (code int16, id string) {
		req := &kmsg.JoinGroupRequest{Version: version, Group: group, SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}}
		w.c.Submit(Client{ID: "c", Host: host}, req, func(r kmsg.Response) { j := r.(*kmsg.JoinGroupResponse); code, id = j.ErrorCode, j.MemberID })
		w.settle()
		return code, id
	}
	for name, leave := range map[string]func(w *world, host, group string) int16{
		"groups without members": func(w *world, host, group string) int16 {
			code, id := join(w, host, group, 3)
			if code == 0 {
				w.c.Submit(Client{ID: "c", Host: host}, &kmsg.LeaveGroupRequest{Version: 3, Group: group,
					Members: []kmsg.LeaveGroupRequestMember{{MemberID: id}}}, func(kmsg.Response) {})
				w.settle()
			}
			return code
		},
		"ids of new members": func(w *world, host, group string) int16 {
			if code, _ := join(w, host, group, 4); code != kerr.MemberIDRequired.Code {
				return code
			}
			return 0
		},
		"share groups": func(w *world, host, group string) (code int16) {
			w.c.Submit(Client{ID: "c", Host: host}, &kmsg.AlterShareGroupOffsetsRequest{GroupID: group}, func(r kmsg.Response) {
				code = r.(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode
			})
			w.settle()
			return code
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.c.cfg.InitialDelay = -1
			w.c.memoryBudget = newMemoryBudget(limit)
			w.c.Resign(0)
			w.c.Lead(0, w.log.Epoch, w.log)
			w.settle()
			left, code := 0, int16(0)
			for ; left < limit/groupBytes && code == 0; left++ {
				code = leave(w, "/10.0.0.1", fmt.Sprint("g", left))
			}
			if code != kerr.GroupMaxSizeReached.Code || left < limit/groupBytes/3 {
				t.Errorf("after %d, one client gets code %d", left, code)
			}
			w.checkRoom()
			if code, _ := join(w, "/10.0.0.2", "other", 3); code != 0 {
				t.Errorf("another client is refused: %d", code)
			}
			// A write that ends after the coordinator has moved counts nothing.
			var cores []*core
			w.c.Each(func(k *core) { cores = append(cores, k) })
			w.c.Resign(0)
			for _, k := range cores {
				k.newGroup("late", payer{host: "/10.0.0.1"}, w.now)
			}
			if used := w.c.memoryBudget.Used(); used != 0 {
				t.Errorf("%d bytes count after the coordinator has moved", used)
			}
		})
	}
}

// Groups with nothing left are removed by the next look for old offsets, and give their memory
// back: one whose last offset was deleted, and a share group without members.
func TestGroupsWithNothingLeftAreRemoved(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	c := Client{ID: "c", Host: "/10.0.0.1"}
	commit := &kmsg.OffsetCommitRequest{Version: 2, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5}}}}}
	forget := &kmsg.OffsetDeleteRequest{Group: "g", Topics: []kmsg.OffsetDeleteRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}}
	for _, req := range []kmsg.Request{commit, forget, &kmsg.AlterShareGroupOffsetsRequest{GroupID: "s"}} {
		w.c.Submit(c, req, func(kmsg.Response) {})
		w.settle()
	}
	count := func() (n int) {
		w.c.Each(func(k *core) { n += len(k.groups) })
		return n
	}
	if count() != 2 {
		t.Fatalf("%d groups, want 2", count())
	}
	w.c.Each(func(k *core) { k.expireOffsets(w.now) })
	w.settle()
	if used := w.c.memoryBudget.Used() + w.c.storage.Used(); count() != 0 || used != 0 {
		t.Errorf("%d groups and %d bytes are left", count(), used)
	}
}

// What a client says when it joins stays in memory while its session lasts, also when it is gone.
// Even several greedy addresses leave a part of what there is for all members, so others can still
// join.
func TestMemoryOfMembersIsBounded(t *testing.T) {
	w := newWorld(t)
	w.c.cfg.SessionMax = time.Hour
	const limit = 64 << 20
	w.c.memoryBudget = newMemoryBudget(limit)
	w.c.Resign(0)
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
	var code int16
	join := func(host, group string, bytes int) int16 {
		req := &kmsg.JoinGroupRequest{Version: 3, Group: group, SessionTimeoutMillis: 1_800_000, RebalanceTimeoutMillis: 1_800_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: make([]byte, bytes)}}}
		code = 0
		w.c.Submit(Client{ID: "c", Host: host}, req, func(r kmsg.Response) { code = r.(*kmsg.JoinGroupResponse).ErrorCode })
		w.checkRoom()
		return code
	}
	for _, host := range []string{"/10.0.0.1", "/10.0.0.3", "/2001:db8::1", "/2001:db8::2", "/2001:db8::3", "/2001:db8::4", "/2001:db8::5"} {
		before, joined := w.c.memoryBudget.Used(), 0
		for bytes := 8 << 20; bytes > 1000; bytes /= 2 { // as much as there is, in large parts and then in small ones
			for join(host, fmt.Sprint("g", host, bytes, joined), bytes) == 0 {
				joined++
			}
		}
		if took := w.c.memoryBudget.Used() - before; took > (limit-before)*15/16 {
			t.Errorf("%s takes %d bytes of %d that were free", host, took, limit-before)
		}
	}
	if code := join("/10.0.0.2", "other", 1000); code != 0 {
		t.Errorf("a member from another address gets code %d", code)
	}
	// The consumer protocol shares the room.
	beat := func(host string) (code int16, why string) {
		req := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "modern", MemberID: "m" + host, RebalanceTimeoutMillis: 1000,
			SubscribedTopicNames: []string{strings.Repeat("t", subscriptionBytesMax)},
			Topics:               []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
		w.c.Submit(Client{ID: "c", Host: host}, req, func(r kmsg.Response) {
			if a := r.(*kmsg.ConsumerGroupHeartbeatResponse); a.ErrorCode != 0 {
				code, why = a.ErrorCode, *a.ErrorMessage
			}
		})
		w.checkRoom()
		return code, why
	}
	if free := w.c.memoryBudget.Max() - w.c.memoryBudget.Used(); free > subscriptionBytesMax {
		t.Fatalf("%d bytes are free", free)
	}
	if code, why := beat("/10.0.0.3"); code != kerr.GroupMaxSizeReached.Code || !strings.Contains(why, "share of the broker's memory") {
		t.Errorf("a heartbeat gets %d %s", code, why)
	}
	// All is given back when the sessions are over, and when another broker leads.
	w.advance(2 * time.Hour)
	if code, why := beat("/10.0.0.3"); code != 0 {
		t.Errorf("a heartbeat gets %d %s", code, why)
	}
	w.advance(2 * time.Hour)
	if w.checkRoom(); w.c.memoryBudget.Used() != 0 {
		t.Errorf("after the sessions, %d bytes are counted", w.c.memoryBudget.Used())
	}
	join("/10.0.0.2", "other", 1000)
	w.c.Resign(0)
	if w.c.memoryBudget.Used() != 0 {
		t.Errorf("after another broker took over, %d bytes are counted", w.c.memoryBudget.Used())
	}
}

// Committed offsets stay in memory, and come back with each start. When a client has its part of
// the room for them, those that are there can still be committed again, and other clients can
// commit.
func TestMemoryOfOffsetsIsBounded(t *testing.T) {
	w := newWorld(t)
	const limit, each = 100_000, 4200
	w.c.storage = newMemoryBudget(limit)
	w.c.Resign(0)
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
	commit := func(host, group string) (code int16) {
		metadata := strings.Repeat("m", 4000)
		req := &kmsg.OffsetCommitRequest{Version: 8, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t",
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 0, Offset: 1, LeaderEpoch: -1, Metadata: &metadata}}}}}
		w.c.Submit(Client{Host: host}, req, func(r kmsg.Response) { code = r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode })
		w.checkRoom()
		return code
	}
	groups := 0
	for ; commit("/10.0.0.1", fmt.Sprint("g", groups)) == 0; groups++ {
		if groups > limit/each {
			t.Fatal("there is no limit")
		}
	}
	if groups < limit/each*3/4 {
		t.Errorf("one client alone can commit offsets of %d groups", groups)
	}
	if code := commit("/10.0.0.1", "another"); code != kerr.GroupMaxSizeReached.Code {
		t.Errorf("the next commit gets code %d", code)
	}
	if code := commit("/10.0.0.1", "g0"); code != 0 {
		t.Errorf("an offset that is there already gets code %d", code)
	}
	if code := commit("/10.0.0.2", "other"); code != 0 {
		t.Errorf("another client's commit gets code %d", code)
	}
}

// A producer commits the same partition thousands of times in one transaction. Only the newest
// offset is kept, and counts when the transaction ends, also for a broker that takes over before.
func TestRepeatedOffsetsOfATransactionAreKeptOnce(t *testing.T) {
	w := newWorld(t)
	const times = 3000
	for i := range times {
		req := &kmsg.TxnOffsetCommitRequest{Version: 3, Group: "g", ProducerID: 7, Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t",
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: int32(i % 2), Offset: int64(i)}}}}}
		w.c.SubmitTransactional(Client{}, req, logio.Guard{ID: 1}, func(kmsg.Response) {})
		w.settle()
	}
	open := func() (n int) {
		w.c.Each(func(k *core) { n = len(k.open.byProducer[7]) })
		return n
	}
	if w.checkRoom(); open() != 2 {
		t.Errorf("%d offsets are kept of %d", open(), times)
	}
	w.c.Resign(0)
	w.checkRoom()
	for w.c.Lead(0, w.log.Epoch, w.log); !w.c.Loaded(0); {
		w.c.Step(t.Context(), w.now) // reads one batch
	}
	if w.checkRoom(); open() != 2 {
		t.Errorf("another broker keeps %d offsets of %d", open(), times)
	}
	w.c.EndTransaction(0, logio.Marker{ProducerID: 7, Commit: true}, func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	w.settle()
	w.checkRoom()
	w.c.Each(func(k *core) {
		for p, want := range map[int32]int64{0: times - 2, 1: times - 1} {
			if got := k.groups["g"].offsets[topicPartition{"t", p}].offset; got != want {
				t.Errorf("partition %d has offset %d, want %d", p, got, want)
			}
		}
	})
}

// An open offset is in memory next to the committed one.
func TestOpenOffsetsDoNotDoubleAFullPool(t *testing.T) {
	w := newWorld(t)
	const limit = 1_000_000
	w.c.storage = newMemoryBudget(limit)
	w.c.Resign(0)
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
	metadata := strings.Repeat("m", 4000)
	for g := range 250 {
		w.c.Submit(Client{}, &kmsg.OffsetCommitRequest{Version: 8, Group: fmt.Sprint(g), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Metadata: &metadata}}}}}, func(kmsg.Response) {})
		w.settle()
	}
	committed := w.c.OffsetsBytes()
	for g := range 250 {
		req := &kmsg.TxnOffsetCommitRequest{Version: 3, Group: fmt.Sprint(g), ProducerID: 7, Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Metadata: &metadata}}}}}
		w.c.SubmitTransactional(Client{}, req, logio.Guard{ID: 1}, func(kmsg.Response) {})
		w.settle()
	}
	if all := w.c.OffsetsBytes(); all == committed || all > limit*9/8 {
		t.Errorf("%d bytes are committed, and there are %d with the open offsets", committed, all)
	}
}
