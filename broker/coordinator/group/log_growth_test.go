package group

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// joinAs joins group g as a static member with long timeouts. It returns nil if the join waits.
func (w *world) joinAs(instance string) *kmsg.JoinGroupResponse {
	req := firstJoin("g", 5)
	req.InstanceID, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = &instance, 1_800_000, 1_800_000
	r, _ := w.answerTo(req).(*kmsg.JoinGroupResponse)
	return r
}

// largeGroupWorld has a stable group with the static member i, whose record has 300 KiB.
func largeGroupWorld(t *testing.T) *world {
	w := limitedWorld(t)
	j := w.joinAs("i")
	w.answerTo(&kmsg.SyncGroupRequest{Group: "g", MemberID: j.MemberID, Generation: j.Generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: j.MemberID, MemberAssignment: make([]byte, 300<<10)}}})
	return w
}

// commitOne commits an offset of group o, and returns the code.
func (w *world) commitOne() int16 {
	r := w.answerTo(&kmsg.OffsetCommitRequest{Version: 7, Group: "o", Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5}}}}})
	return r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

func TestLogOfFewLargeRecordsIsShortened(t *testing.T) {
	w := largeGroupWorld(t)
	for range 60 {
		w.joinAs("i")
	}
	if w.advance(5 * time.Second); w.log.Start == 0 {
		t.Error("the log is not shortened")
	}
}

// The log is shortened during a rebalance, and keeps the last complete generation.
func TestRebalanceDoesNotBlockRenewal(t *testing.T) {
	w := largeGroupWorld(t)
	w.open(4)
	for range 20 {
		w.commitOne()
	}
	stateAt := w.now
	load := func() string {
		next := &world{t: t, log: w.log, now: stateAt}
		next.open(0)
		return next.state()
	}
	want := load()
	w.joinAs("other")
	if w.advance(70 * time.Second); w.log.Start == 0 {
		t.Error("the log is not shortened")
	}
	if load() != want {
		t.Error("the shortened log has another state")
	}
}

// Transactions that overlap and abort keep an offset unstable, and never replace its record.
func TestAbortedTransactionsDoNotBlockRenewal(t *testing.T) {
	w := newWorld(t)
	w.open(4)
	for range 20 {
		w.commitOne()
	}
	for id := range int64(20) {
		req := &kmsg.TxnOffsetCommitRequest{Version: 3, Group: "o", ProducerID: id + 1, Generation: -1,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 9}}}}}
		w.c.SubmitTransactional(Client{}, req, logio.Guard{ID: 1}, func(kmsg.Response) {})
		w.c.EndTransaction(0, logio.Marker{ProducerID: id}, func(error) {})
		w.advance(time.Minute)
	}
	if w.log.Start == 0 {
		t.Error("the log is not shortened")
	}
	w.open(0)
	w.c.Each(func(k *core) {
		if got := k.groups["o"].offsets[topicPartition{"t", 0}].offset; got != 5 {
			t.Errorf("the offset is %d, want 5", got)
		}
	})
}

// A full disk refuses a large rejoin. It accepts small commits, and the renewal of the large group.
func TestFullDiskRefusesOnlyLargeRequests(t *testing.T) {
	w := largeGroupWorld(t)
	w.open(4)
	w.log.Full = true
	if got := code(w.joinAs("i").ErrorCode); got != "COORDINATOR_NOT_AVAILABLE" {
		t.Errorf("the join gets %s", got)
	}
	for range 20 {
		if got := w.commitOne(); got != 0 {
			t.Fatalf("a commit gets %s", code(got))
		}
	}
	if w.advance(70 * time.Second); w.log.Start == 0 {
		t.Error("the log is not shortened")
	}
}

// A member restarts while a renewal reads the group's record. The copy would undo that restart.
func TestCopyDoesNotFollowANewerRecord(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		w := largeGroupWorld(t)
		var read coordinator.Effect
		w.c.Each(func(k *core) {
			if g := k.groups["g"]; g != nil {
				k.renewBefore = g.classicRecord.at + 1
				k.copyClassicRecord(g, new(renewMax))
				read, k.effects = k.effects[0], nil
			}
		})
		if restarts {
			w.joinAs("i")
		}
		before, _ := w.log.Offsets()
		read.Read(t.Context(), w.log, func(tell func(time.Time)) { w.c.Each(func(*core) { tell(w.now) }) })
		w.advance(time.Millisecond)
		if after, _ := w.log.Offsets(); (after.HighWatermark == before.HighWatermark) != restarts {
			t.Errorf("with restart %t, the log grows from %d to %d", restarts, before.HighWatermark, after.HighWatermark)
		}
	}
}

// Each restart writes 300 KiB, and a full disk allows 15 MiB at once. Failed writes do not count.
func TestWritesOfOneClientAreLimited(t *testing.T) {
	w := largeGroupWorld(t)
	w.c.cfg.Quota = coordinator.NewWriteQuota(func() int64 { return 0 })
	w.log.Full = true
	for range 10 {
		w.joinAs("i")
	}
	w.log.Full = false
	joins := 0
	for joins < 60 && w.joinAs("i").ErrorCode == 0 {
		joins++
	}
	if got := code(w.commitOne()); joins != 52 || got != "COORDINATOR_LOAD_IN_PROGRESS" {
		t.Fatalf("after %d joins, a commit gets %s", joins, got)
	}
	other := ""
	w.c.Submit(Client{User: "bob"}, firstJoin("b", 5), func(r kmsg.Response) { other = code(r.(*kmsg.JoinGroupResponse).ErrorCode) })
	if other != "MEMBER_ID_REQUIRED" {
		t.Errorf("another user gets %s", other)
	}
	if w.advance(2 * time.Second); w.commitOne() != 0 {
		t.Error("the client is still refused after a pause")
	}
}

func TestRebalanceKeepsTheMemoryOfItsAssignments(t *testing.T) {
	for bytes, fits := range map[int]bool{300 << 10: true, 301 << 10: false} {
		w := largeGroupWorld(t)
		again := firstJoin("g", 5)
		again.MemberID, again.InstanceID = w.joinAs("i").MemberID, new("i")
		j := w.answerTo(again).(*kmsg.JoinGroupResponse)
		w.c.memoryBudget.Add(payer{user: "eve"}.client(), w.c.memoryBudget.Max())
		got := int16(-1)
		w.c.Submit(w.client("c"), &kmsg.SyncGroupRequest{Group: "g", MemberID: j.MemberID, Generation: j.Generation,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: j.MemberID, MemberAssignment: make([]byte, bytes)}}},
			func(r kmsg.Response) { got = r.(*kmsg.SyncGroupResponse).ErrorCode })
		if (got == 0) != fits {
			t.Errorf("an assignment of %d bytes gets %s", bytes, code(got))
		}
	}
}

func TestExpiryReleasesTheLockBetweenSteps(t *testing.T) {
	w := newWorld(t)
	w.c.Each(func(k *core) {
		for i := range 3 * expireStepBytes / groupBytes {
			k.newGroup(strconv.Itoa(i), payer{}, w.now)
		}
	})
	w.now = w.now.Add(w.c.cfg.ExpireEvery)
	if w.c.Step(t.Context(), w.now); w.c.MembersBytes() == 0 {
		t.Error("one step has checked all groups")
	}
	if w.settle(); w.c.MembersBytes() != 0 {
		t.Error("the following steps have left unused groups")
	}
}

func TestLogDoesNotWaitForARunningRequest(t *testing.T) {
	w, answered := largeGroupWorld(t), false
	w.log.Hold = true
	req := firstJoin("g", 5)
	req.InstanceID = new("i")
	w.c.Submit(w.client("c"), req, func(kmsg.Response) { answered = true })
	early := answered
	w.c.With("g", func(*core) { w.log.Release() })
	if early || !answered {
		t.Errorf("answered before the commit: %t; after it: %t", early, answered)
	}
}

func TestRefusedHeartbeatKeepsItsMember(t *testing.T) {
	w, none, cl := newWorld(t), args{d: &datadriven.TestData{}}, Client{User: "alice"}
	w.topic("t", 1)
	w.c.cfg.Quota = coordinator.NewWriteQuota(func() int64 { return 0 })
	beats := map[string]kmsg.Request{
		"consumer": w.beatRequest(none, "consumer", "m"),
		"share":    shareRequest("share", none, "share", "m"),
		"streams":  w.streamsRequest(none, "streams", "m"),
	}
	expectMembers := func(want bool) {
		t.Helper()
		for id := range beats {
			w.c.With(id, func(k *core) {
				if g := k.groups[id]; (g != nil && g.protocol.charge("m") > 0) != want {
					t.Errorf("group %s has its member: %v, want %v", id, !want, want)
				}
			})
		}
	}
	for range 10 {
		for _, req := range beats {
			w.c.Submit(cl, req, func(kmsg.Response) {})
		}
		w.c.cfg.Quota.Charge(w.c.cfg.Now(), cl.payer().client(), 1<<30)
		w.advance(10 * time.Second)
	}
	expectMembers(true)
	w.advance(time.Minute)
	expectMembers(false)
}

func TestLogGrowsSlowlyDuringALongRenewal(t *testing.T) {
	w := newWorld(t)
	w.c.cfg.Quota = coordinator.NewWriteQuota(func() int64 { return 1 << 40 })
	w.c.With("g", func(k *core) {
		write := func(user string, bytes int, exceeds bool) {
			t.Helper()
			who := payer{user: user}
			charged(who, "g", func(k *core) { k.chargeWrite(w.now, 1, bytes) })(k)
			if w.c.cfg.Quota.Exceeded(w.now, who.client()) != exceeds {
				t.Errorf("after %d more bytes of %s, exceeded is not %v", bytes, user, exceeds)
			}
		}
		k.BeginRenewal()
		write("eve", coordinator.GrowthMax, false)
		write("eve", coordinator.GrowthMax, true)
		write("bob", coordinator.GrowthMax, false)
		k.Renew(w.now, 1)
		write("bob", 2*coordinator.GrowthMax, false)
	})
}

// A user could keep a transaction open in each log, and then fill one log after the other.
func TestUserWhoBlocksARenewalWritesFewRecords(t *testing.T) {
	w := newWorld(t)
	w.open(4)
	q := coordinator.NewWriteQuota(func() int64 { return 1 << 40 })
	w.c.cfg.Quota = q
	req := &kmsg.TxnOffsetCommitRequest{Version: 3, Group: "o", ProducerID: 1, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 9}}}}}
	eve, bob := Client{User: "eve"}, Client{User: "bob"}
	w.c.SubmitTransactional(eve, req, logio.Guard{ID: 1}, func(kmsg.Response) {})
	expect := func(when string, cl Client, exceeds bool) {
		t.Helper()
		coordinator.Growth(nil).Charge(q, w.now, cl.payer().client(), 600_000, 0) // in another log
		if q.Exceeded(w.now, cl.payer().client()) != exceeds {
			t.Errorf("%s: exceeded is not %v for %s", when, exceeds, cl.User)
		}
	}
	w.advance(2 * time.Minute)
	expect("in a short log", eve, false)
	for range 20 {
		w.commitOne()
	}
	w.advance(2 * time.Minute)
	expect("in a stalled renewal", eve, true)
	expect("in a stalled renewal", bob, false)
	w.c.EndTransaction(0, logio.Marker{ProducerID: 1}, func(error) {})
	w.advance(20 * time.Second)
	expect("after the transaction", eve, false)
}

// A user can fill a log with values that are slow to decode. All groups would wait for them.
func TestLoadDecodesOnlyTheNewestValues(t *testing.T) {
	topic := kmsg.TopicInfo{Configs: make([]kmsg.TopicInfoConfig, 10_000)}
	value := appendTopology([]byte{0, 0}, &topology{Subtopologies: []subtopology{{StateChangelogTopics: []kmsg.TopicInfo{topic}}}})
	var l loader
	take := func(value []byte) (allocated uint64, err error) {
		var b record.Builder
		b.Add(0, []byte{0, streamsTopologyKey, 0, 1, 'g'}, value)
		batch, built := b.Build(0)
		return testalloc.Allocated(func() { err = errors.Join(built, l.Take(new(record.Reader), batch)) }), err
	}
	if allocated, err := take(value); err != nil || allocated > 2*uint64(len(value)) {
		t.Errorf("a value of %d bytes allocates %d: %v", len(value), allocated, err)
	}
	if _, err := take(value[:100]); err != nil || !errors.Is(l.Finish(), errRecord) || l.Finish() == nil {
		t.Errorf("a damaged newest value does not stop each attempt to finish: %v", err)
	}
	if _, err := take(value); err != nil || l.Finish() != nil || len(l.streams["g"]) != 1 {
		t.Errorf("the load has %d records: %v", len(l.streams["g"]), err)
	}
}
