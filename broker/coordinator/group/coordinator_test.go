package group

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/logtest"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// Offsets can be committed and fetched by topic id, and only for partitions
// that exist; fetched in the old form too.
func TestOffsetsByTopicID(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 2)
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group = 10, "g"
	ids := [][16]byte{fakeID("t"), {2}}
	for _, id := range ids {
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{TopicID: id,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 1, Offset: 5}, {Partition: 2, Offset: 6}}})
	}
	resp, err := w.c.Do(t.Context(), Client{}, req)
	if err != nil {
		t.Fatal(err)
	}
	got := resp.(*kmsg.OffsetCommitResponse).Topics
	want := [][]int16{{0, kerr.UnknownTopicOrPartition.Code}, {kerr.UnknownTopicID.Code, kerr.UnknownTopicID.Code}}
	for i := range want {
		for j := range want[i] {
			if got[i].TopicID != ids[i] || got[i].Partitions[j].ErrorCode != want[i][j] {
				t.Errorf("topic %d partition %d: %+v", i, j, got[i])
			}
		}
	}
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Version = 10
	fetch.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g"},
		{Group: "none", Topics: []kmsg.OffsetFetchRequestGroupTopic{{TopicID: ids[0], Partitions: []int32{1}}}}}
	resp, _ = w.c.Do(t.Context(), Client{}, fetch)
	groups := resp.(*kmsg.OffsetFetchResponse).Groups
	if len(groups) != 2 || groups[0].Topics[0].TopicID != ids[0] || groups[0].Topics[0].Partitions[0].Offset != 5 ||
		groups[1].Topics[0].Partitions[0].Offset != -1 {
		t.Errorf("fetch by id: %+v", groups)
	}
	for version := range int16(8) {
		old := kmsg.NewPtrOffsetFetchRequest()
		old.Version, old.Group = version, "g"
		old.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1}}}
		resp, _ = w.c.Do(t.Context(), Client{}, old)
		if p := resp.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]; p.Offset != 5 || p.ErrorCode != 0 {
			t.Errorf("fetch version %d: %+v", version, p)
		}
	}
	w.c.Resign(0)
	first := kmsg.NewPtrOffsetFetchRequest()
	first.Version, first.Group, first.Topics = 1, "g", []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1}}}
	resp, _ = w.c.Do(t.Context(), Client{}, first)
	if p := resp.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]; p.ErrorCode != kerr.NotCoordinator.Code {
		t.Errorf("version 1 has its code in the partitions: %+v", p)
	}
}

// A record that cannot be read stops the load: nothing is served from half a
// history. Offsets of a transaction count when its marker says so.
func TestLoad(t *testing.T) {
	log := &logtest.Log{}
	add := func(producer int64, control bool, key, value []byte) {
		b := record.Builder{Transactional: producer >= 0, Control: control, Producer: &record.Producer{ID: producer}}
		b.Add(0, key, value)
		batch, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		log.Add(batch)
	}
	commit := func(producer int64, partition int32) {
		o := offsetRecord("g", topicPartition{"t", partition}, offset{offset: 9, expires: -1})
		add(producer, false, o.key, o.value)
	}
	commit(-1, 0)
	commit(1, 1)
	commit(2, 2)
	commit(3, 3)
	add(1, true, []byte{0, 0, 0, 1}, nil) // 1 commits
	add(2, true, []byte{0, 0, 0, 0}, nil) // 2 aborts, 3 stays open
	w := newWorld(t)
	w.c.Lead(0, log.Epoch, log)
	w.settle()
	for p, want := range []int64{9, 9, -1, -1} {
		w.c.With("g", func(k *core) {
			if got := k.fetchOne(k.groups["g"], topicPartition{"t", int32(p)}, 0).Offset; got != want {
				t.Errorf("partition %d: offset %d, want %d", p, got, want)
			}
		})
	}
	add(-1, false, []byte{0, 1, 9, 9}, nil)
	log.Epoch++
	w.c.Lead(0, log.Epoch, log)
	w.c.Step(t.Context(), w.now)
	for range 20 {
		w.now = w.c.Step(t.Context(), w.now)
	}
	w.c.With("g", func(k *core) {
		if got := k.blocked("g"); got != kerr.CoordinatorLoadInProgress.Code {
			t.Errorf("after a record that cannot be read: code %d", got)
		}
	})
}

// Run wakes for the earliest deadline, also for one that came up while it
// slept, and ends with its context; a request whose caller went away is not
// waited for.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := Open(Config{Partitions: func() int32 { return 4 }, Now: time.Now})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Run(ctx) }()
		for p := range int32(4) {
			c.Lead(p, 0, &logtest.Log{})
		}
		synctest.Wait()
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 3, "g", "consumer", 10_000, 30_000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
		start := time.Now()
		resp, err := c.Do(ctx, Client{ID: "c"}, join)
		if err != nil || resp.(*kmsg.JoinGroupResponse).ErrorCode != 0 || time.Since(start) != 3*time.Second {
			t.Errorf("join: %+v, %v after %v", resp, err, time.Since(start))
		}
		gone, stop := context.WithTimeout(ctx, time.Second)
		if _, err := c.Do(gone, Client{ID: "d"}, join); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("join of a caller that went away: %v", err)
		}
		stop()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// Fuzzed steps: whatever requests come in whatever order, every request is
// answered at most once, nothing panics, and a reload shows the same offsets.
func FuzzSteps(f *testing.F) {
	f.Add([]byte{0, 10, 0, 40, 8, 1, 2, 3, 4, 5, 6, 7, 0, 0, 9, 9, 9, 3, 11})
	f.Add([]byte{16, 16, 33, 9, 9, 2, 18, 4, 5, 9, 9, 6, 12, 13, 14, 15, 8, 8, 8, 1})
	f.Add([]byte{10, 74, 10, 11, 131, 74, 22, 82, 11, 10, 200, 70, 71, 22, 75, 10, 2, 3, 0, 10, 11, 8, 202, 82, 94, 8, 22})
	f.Fuzz(testalloc.Bounded(func(t *testing.T, steps []byte) { newWorld(t).anySteps(t, steps) }))
}

// anySteps does what each byte stands for, and checks a reload.
func (w *world) anySteps(t *testing.T, steps []byte) {
	ids := []string{"", "x"}
	for i, s := range steps[:min(len(steps), 200)] {
		w.anyStep(t, i, s, &ids)
		w.settle()
		if i%3 == 2 {
			w.anyShare(s, i)
			w.settle()
		}
	}
	w.log.Release()
	w.settle()
	before := w.fetchAll()
	w.log.Epoch++
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
	if after := w.fetchAll(); after != before {
		t.Fatalf("after a reload:\n%s\nbefore:\n%s", after, before)
	}
}

func (w *world) anyStep(t *testing.T, i int, s byte, ids *[]string) {
	member, gen := (*ids)[(int(s)>>4)%len(*ids)], int32(s>>6)
	switch s % 14 {
	case 0, 1:
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.MemberID, join.ProtocolType = 3+int16(s>>7), "g", member, "consumer"
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 10_000, 20_000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription("t")}}
		if s%10 == 1 {
			instance := string(rune('a' + s>>6))
			join.InstanceID, join.MemberID = &instance, ""
		}
		w.c.Submit(Client{}, join, once(t, i, func(r kmsg.Response) {
			if id := r.(*kmsg.JoinGroupResponse).MemberID; id != "" && len(*ids) < 8 {
				*ids = append(*ids, id)
			}
		}))
	case 2, 3:
		sync := kmsg.NewPtrSyncGroupRequest()
		sync.Version, sync.Group, sync.MemberID, sync.Generation = 4, "g", member, gen
		w.c.Submit(Client{}, sync, once(t, i, nil))
	case 4:
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Version, leave.Group, leave.MemberID = 2, "g", member
		w.c.Submit(Client{}, leave, once(t, i, nil))
	case 5, 6:
		commit := w.commitRequest(args{d: &datadriven.TestData{}}, "g", member)
		commit.Generation = gen - 1
		commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t",
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: int32(s >> 5), Offset: int64(i)}}}}
		w.c.Submit(Client{}, commit, once(t, i, nil))
	case 7:
		del := kmsg.NewPtrDeleteGroupsRequest()
		del.Groups = []string{"g"}
		w.c.Submit(Client{}, del, once(t, i, nil))
	case 8:
		if w.log.Hold || w.log.Late {
			w.log.Release()
		} else {
			w.log.Hold, w.log.Late = s < 128, s >= 128
		}
	case 9:
		clear(w.clients) // sessions may end
		w.advance(time.Duration(s) * 100 * time.Millisecond)
	case 10, 11:
		w.anyBeat(t, s, i)
	case 12:
		commit := kmsg.NewPtrTxnOffsetCommitRequest()
		commit.Group, commit.ProducerID = "g", int64(s>>6)
		commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t",
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: int32(s >> 5), Offset: int64(i)}}}}
		w.c.SubmitTransactional(Client{}, commit, logio.Guard{ID: 1}, once(t, i, nil))
	case 13:
		w.c.EndTransaction(0, logio.Marker{ProducerID: int64(s >> 6), Commit: s&16 == 0}, func(error) {})
	}
}

// Shows that the groups of a partition are loaded again after a client with the longest
// name there can be was a member: its member id, which is made of the name, is a string
// of the group's record, too.
func TestMemberWithALongClientID(t *testing.T) {
	w := newWorld(t)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 3, "g", "consumer", 10_000, 30_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	var joined *kmsg.JoinGroupResponse
	w.c.Submit(Client{ID: strings.Repeat("c", math.MaxInt16)}, join, func(r kmsg.Response) { joined = r.(*kmsg.JoinGroupResponse) })
	w.advance(5 * time.Second)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation = 2, "g", joined.MemberID, joined.Generation
	w.submit("sync", "c", sync)
	w.log.Epoch++
	w.c.Lead(0, w.log.Epoch, w.log)
	for range 20 {
		w.now = w.c.Step(t.Context(), w.now)
	}
	if !w.c.Loaded(0) {
		t.Error("the groups are not loaded again")
	}
}

// Shows that a subscription by a regular expression follows the client's rights while no
// topic comes or goes: one that it may read since is read, one that it may not is left.
func TestPatternFollowsRights(t *testing.T) {
	w := newWorld(t)
	w.topic("flights", 1)
	w.topic("flightsafety", 1)
	may := "flights"
	w.sees = func(topic string) bool { return topic == may }
	beat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	beat.Version, beat.Group, beat.MemberID, beat.RebalanceTimeoutMillis = 1, "g", "m", 60_000
	beat.SubscribedTopicRegex, beat.Topics = kmsg.StringPtr("flight.*"), []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	reads := func() (names []string) {
		w.c.With("g", func(k *core) {
			for name := range k.groups["g"].consumers().readTopics() {
				names = append(names, name)
			}
		})
		return names
	}
	w.submit("join", "m", beat)
	if got := reads(); len(got) != 1 || got[0] != "flights" {
		t.Fatalf("reads %q at first", got)
	}
	may = "flightsafety"
	for range 25 { // sessions are shorter than that
		w.advance(30 * time.Second)
		next := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		next.Version, next.Group, next.MemberID, next.RebalanceTimeoutMillis = 1, "g", "m", -1
		next.Topics = beat.Topics // it gives up at once what it is to
		w.c.With("g", func(k *core) { next.MemberEpoch = k.groups["g"].consumers().members["m"].epoch })
		w.submit("beat", "m", next)
	}
	if got := reads(); len(got) != 1 || got[0] != "flightsafety" {
		t.Errorf("reads %q after its rights changed", got)
	}
}

func TestConsoleGetsOffsetsWithoutMetadata(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group = 10, "g"
	req.Topics = []kmsg.OffsetCommitRequestTopic{{TopicID: fakeID("t"), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5, Metadata: new("m")}}}}
	if _, err := w.c.Do(t.Context(), Client{}, req); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ id, want string }{{ConsoleClientID, ""}, {"other", "m"}} {
		resp, _ := w.c.Do(t.Context(), Client{ID: c.id}, &kmsg.OffsetFetchRequest{Version: 10, Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g"}}})
		if p := resp.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0]; p.Offset != 5 || *p.Metadata != c.want {
			t.Errorf("%s: offset %d with metadata %q", c.id, p.Offset, *p.Metadata)
		}
	}
}
