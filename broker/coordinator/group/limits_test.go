package group

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// limitedWorld has 1 MiB for members and as much for offsets.
func limitedWorld(t *testing.T) *world {
	w := newWorld(t)
	w.topic("t", 10_000)
	w.c.cfg.InitialDelay = -1
	w.c.memoryBudget, w.c.storage = newMemoryBudget(1<<20), newMemoryBudget(1<<20)
	w.c.Resign(0)
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
	return w
}

// answerTo returns the answer to a request, nil if it has to wait.
func (w *world) answerTo(req kmsg.Request) (r kmsg.Response) {
	w.c.Submit(w.client("c"), req, func(a kmsg.Response) { r = a })
	w.settle()
	w.checkRoom()
	return r
}

func firstJoin(group string, version int16) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{Version: version, Group: group, SessionTimeoutMillis: 10_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}}
}

func firstBeat(member string, instance *string) *kmsg.ConsumerGroupHeartbeatRequest {
	return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: member, InstanceID: instance, RebalanceTimeoutMillis: 1000,
		SubscribedTopicNames: []string{"none"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
}

func TestLongIDsAreRefused(t *testing.T) {
	w, long := limitedWorld(t), strings.Repeat("x", idBytesMax+1)
	static, typed, many := firstJoin("g", 5), firstJoin("g", 5), firstJoin("g", 5)
	static.InstanceID, typed.ProtocolType, many.Protocols = &long, long, make([]kmsg.JoinGroupRequestProtocol, protocolsMax+1)
	for req, want := range map[*kmsg.JoinGroupRequest]*kerr.Error{
		firstJoin(long, 3): kerr.InvalidGroupID, static: kerr.InvalidRequest, typed: kerr.InconsistentGroupProtocol,
		many: kerr.InconsistentGroupProtocol, firstJoin("g\xff", 3): kerr.InvalidGroupID,
	} {
		if got := w.answerTo(req).(*kmsg.JoinGroupResponse).ErrorCode; got != want.Code {
			t.Errorf("got %s, want %s", code(got), want.Message)
		}
	}
	w.c.With(long, func(k *core) { k.newGroup(long, payer{}, w.now) })
	if got := w.answerTo(firstJoin(long, 3)).(*kmsg.JoinGroupResponse).ErrorCode; got != 0 {
		t.Errorf("a stored group gets %s", code(got))
	}
}

// Assignments and offsets stay within their pools, also if all writes are in flight at once.
func TestWritesInFlightCount(t *testing.T) {
	w := limitedWorld(t)
	w.log.Hold = true
	offsets := kmsg.OffsetCommitRequestTopic{Topic: "t"}
	for p := range int32(3000) {
		offsets.Partitions = append(offsets.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p})
	}
	for i := range 4 {
		id := fmt.Sprint("g", i)
		j := w.answerTo(firstJoin(id, 3)).(*kmsg.JoinGroupResponse)
		w.answerTo(&kmsg.SyncGroupRequest{Group: id, MemberID: j.MemberID, Generation: j.Generation,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: j.MemberID, MemberAssignment: make([]byte, 400<<10)}}})
		w.answerTo(&kmsg.OffsetCommitRequest{Version: 8, Group: "o" + id, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{offsets}})
	}
	w.log.Release()
	w.checkRoom()
	for _, pool := range []*memoryBudget{w.c.memoryBudget, w.c.storage} {
		if used := pool.Used(); used < 400<<10 || used > 1<<20 || pool.reserved.Load() != 0 {
			t.Errorf("%d bytes are used, %d reserved", used, pool.reserved.Load())
		}
	}
}

func TestRepeatedPartitionsWriteLittle(t *testing.T) {
	w, id := newWorld(t), strings.Repeat("g", idBytesMax)
	w.topic("t", 1)
	for times, want := range map[int]int16{100: 0, 5000: kerr.InvalidCommitOffsetSize.Code} {
		r := w.answerTo(&kmsg.OffsetCommitRequest{Version: 8, Group: id, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, times)}}})
		if got := r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode; got != want {
			t.Errorf("%d repetitions get %s", times, code(got))
		}
	}
	same := make([]kmsg.OffsetDeleteRequestTopicPartition, 100)
	w.answerTo(&kmsg.OffsetDeleteRequest{Group: id, Topics: []kmsg.OffsetDeleteRequestTopic{
		{Topic: "t", Partitions: same}, {Topic: "missing", Partitions: same}}})
	if w.log.End != 101 {
		t.Errorf("the log has %d records, want the small commit and one tombstone", w.log.End)
	}
}

func TestTombstonesOfAllOffsetsAreBounded(t *testing.T) {
	for _, names := range []struct{ group, topic int }{{idBytesMax, 1}, {2, 249}, {100, 100}} {
		w, topic := limitedWorld(t), kmsg.OffsetCommitRequestTopic{Topic: strings.Repeat("u", names.topic)}
		w.topic(topic.Topic, 200)
		for p := range int32(200) {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p})
		}
		for i := range 20 {
			id := fmt.Sprintf("%0*d", names.group, i)
			w.answerTo(&kmsg.OffsetCommitRequest{Version: 8, Group: id, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic}})
		}
		var bytes int64
		w.c.Each(func(k *core) {
			for id, g := range k.groups {
				for p := range g.offsets {
					bytes += int64(len(offsetKey(id, p)))
				}
			}
		})
		if pool := w.c.storage.Max(); bytes < pool/8 || bytes > pool/4 {
			t.Errorf("with names of %+v bytes, tombstones have %d bytes, want an eighth to a quarter of %d", names, bytes, pool)
		}
	}
}

func TestEmbeddedListsAreBounded(t *testing.T) {
	m := kmsg.ConsumerMemberMetadata{Version: 3, Topics: make([]string, 1000),
		OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "t", Partitions: []int32{1}}}}
	if said, err := decodeSubscription(m.AppendTo(nil)); err != nil || cap(said.Topics) != 1 {
		t.Errorf("one name has a capacity of %d: %v", cap(said.Topics), err)
	}
	huge := append([]byte{0, 0, 0, 8, 0, 0}, make([]byte, 1<<20)...) // a list of 524,288 elements
	if _, err := decodeSubscription(huge); !errors.Is(err, errEmbeddedElements) {
		t.Errorf("subscription: %v", err)
	}
	if _, err := decodeAssignment(huge); !errors.Is(err, errEmbeddedElements) {
		t.Errorf("assignment: %v", err)
	}
}

func TestRemovedGroupHasNoAlarm(t *testing.T) {
	w := newWorld(t)
	members := make([]kmsg.LeaveGroupRequestMember, 2*leaveStep+1)
	members[leaveStep].MemberID = w.answerTo(firstJoin("g", 4)).(*kmsg.JoinGroupResponse).MemberID
	r := w.answerTo(&kmsg.LeaveGroupRequest{Version: 3, Group: "g", Members: members}).(*kmsg.LeaveGroupResponse)
	w.c.With("g", func(k *core) {
		if len(r.Members) != len(members) || len(k.groups) != 0 || !k.alarms.Next().IsZero() {
			t.Errorf("%d results, %d groups, an alarm at %v", len(r.Members), len(k.groups), k.alarms.Next())
		}
	})
}

func TestHeartbeatMatchesOneExpressionWithoutTheLock(t *testing.T) {
	w, matches := newWorld(t), 0
	w.topic("t", 1)
	w.sees = func(string) bool {
		matches++
		return w.c.Loaded(0) // takes the lock
	}
	for i := range 3 {
		req := firstBeat(fmt.Sprint("m", i), nil)
		req.SubscribedTopicRegex = kmsg.StringPtr(fmt.Sprint("t|", i))
		w.answerTo(req)
		w.topic("t", int32(i+2))
		w.advance(patternEvery)
	}
	if matches != 3 {
		t.Errorf("3 heartbeats matched %d expressions", matches)
	}
}

func TestOpenTransactionShrinksWithItsOffsets(t *testing.T) {
	var open openOffsets
	g := newGroup(&core{}, "g", payer{}, time.UnixMilli(0))
	for p := range int32(100) {
		g.unsettle(topicPartition{"t", p}, 1)
		open.add(7, openOffset{g: g, topicPartition: topicPartition{"t", p}})
	}
	large := reflect.ValueOf(open.byProducer[7])
	for p := range int32(99) {
		open.forget(g, topicPartition{"t", p})
	}
	if reflect.ValueOf(open.byProducer[7]).Pointer() == large.Pointer() {
		t.Error("the transaction still has its large map")
	}
	if left := open.end(7); len(left) != 1 || left[0].topicPartition.partition != 99 || len(open.deleted) > 0 {
		t.Errorf("the transaction ends with %v, and leaves the counts %v", left, open.deleted)
	}
}

func TestLoadedMembersDoNotKeepTheReadBuffer(t *testing.T) {
	s := newGroup(&core{}, "g", payer{}, time.UnixMilli(0)).classic()
	s.add(&member{id: "m", protocols: []kmsg.JoinGroupRequestProtocol{{Metadata: []byte("s")}}})
	r := s.record(time.UnixMilli(0), map[string][]byte{"m": []byte("a")})
	d, err := decodeGroup(r.key, r.value)
	if err != nil {
		t.Fatal(err)
	}
	clear(r.value)
	if m := d.meta.Members[0]; string(m.Subscription) != "s" || string(m.Assignment) != "a" {
		t.Errorf("the member changed with the buffer: %+v", m)
	}
}

func TestStaticMemberCannotTakeAnotherMembersID(t *testing.T) {
	w, instance := newWorld(t), "i"
	w.answerTo(firstBeat("a", &instance))
	w.answerTo(firstBeat("b", nil))
	away := firstBeat("a", &instance)
	away.MemberEpoch = staticAway
	w.answerTo(away)
	if _, got, _ := assignedBy(w.answerTo(firstBeat("b", &instance))); got != kerr.InvalidRequest.Code {
		t.Errorf("got %s", code(got))
	}
}

// Each restart of a static member writes the whole group, so only a few are in flight.
func TestStaticRejoinsInFlightAreBounded(t *testing.T) {
	w := limitedWorld(t)
	join := func() *kmsg.JoinGroupResponse {
		req := firstJoin("g", 5)
		req.InstanceID = kmsg.StringPtr("i")
		r, _ := w.answerTo(req).(*kmsg.JoinGroupResponse)
		return r
	}
	j := join()
	w.answerTo(&kmsg.SyncGroupRequest{Group: "g", MemberID: j.MemberID, Generation: j.Generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: j.MemberID, MemberAssignment: make([]byte, 200<<10)}}})
	w.log.Hold = true
	if first, second := join(), join(); first != nil || second == nil || second.ErrorCode != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("the joins get %+v and %+v", first, second)
	}
	w.log.Release()
	if n := w.c.memoryBudget.reserved.Load(); n != 0 {
		t.Errorf("%d bytes are still reserved", n)
	}
}

func TestRepeatedSyncWritesTheGroupOnce(t *testing.T) {
	w := limitedWorld(t)
	j := w.answerTo(firstJoin("g", 3)).(*kmsg.JoinGroupResponse)
	w.log.Hold = true
	for range 10 {
		w.answerTo(&kmsg.SyncGroupRequest{Group: "g", MemberID: j.MemberID, Generation: j.Generation})
	}
	if w.log.Release(); w.log.End != 1 {
		t.Errorf("the log has %d records", w.log.End)
	}
}

func TestUserWithManyAddressesKeepsNoOtherUserOut(t *testing.T) {
	for _, addresses := range []int{1, 200} {
		w := limitedWorld(t)
		commit := func(user string, i int) (got int16) {
			req := &kmsg.OffsetCommitRequest{Version: 8, Group: fmt.Sprint(user, i), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
				{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Metadata: kmsg.StringPtr(strings.Repeat("m", 4000))}}}}}
			w.c.Submit(Client{Host: fmt.Sprint("/127.0.0.", 1+i%addresses), User: user}, req, func(r kmsg.Response) {
				got = r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
			})
			w.settle()
			return got
		}
		for i := range 300 {
			commit("eve", i)
		}
		for i := range 10 {
			if got := commit("bob", i); got != 0 {
				t.Fatalf("%d addresses: commit %d gets %s", addresses, i, code(got))
			}
		}
		w.checkRoom()
	}
}

func TestIndexOfProducersFollowsOpenOffsets(t *testing.T) {
	var open openOffsets
	g, p := newGroup(&core{}, "g", payer{}, time.UnixMilli(0)), topicPartition{"t", 0}
	for _, producer := range []int64{3, 1, 2, 1} {
		g.unsettle(p, 1)
		open.add(producer, openOffset{g: g, topicPartition: p})
	}
	open.drop(open.end(2)[0])
	if open.forget(g, p); len(g.unstable)+len(open.producers.of)+len(open.end(1))+len(open.end(3)) != 0 {
		t.Errorf("left are %v and %v", g.unstable, open.producers.of)
	}
}
