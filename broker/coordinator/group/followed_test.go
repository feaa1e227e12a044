package group

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

func listed(commits []Commit) (text string) {
	for _, o := range commits {
		text += fmt.Sprintf("%s-%d@%d ", o.Topic, o.Partition, o.Offset)
	}
	return text
}

// An offset that was committed on a read replica, without a leader epoch, counts only for the
// records that the source still has: after a restore, and after the topic was replaced.
func TestOffsetOnAReplicaCountsOnlyForItsLog(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	log := FollowedLog{Origin: Origin{fakeID("t"), 1}, SharedEnd: func(uint32) (record.Offset, bool) { return 100, true }}
	w.c.With("g", func(k *core) { k.cfg.Followed = func(string, int32) (FollowedLog, bool) { return log, true } })
	commit := func(at int64) {
		_, _ = w.c.Do(t.Context(), Client{}, &kmsg.OffsetCommitRequest{Version: 8, Group: "g", Generation: -1,
			Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: at, LeaderEpoch: -1}}}}})
	}
	want := func(want int64) {
		t.Helper()
		resp, _ := w.c.Do(t.Context(), Client{}, &kmsg.OffsetFetchRequest{Version: 7, Group: "g",
			Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}})
		saved, _ := w.c.Commits("g")
		if got := resp.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset; got != want ||
			(len(saved) == 0) != (want < 0) || want >= 0 && saved[0].Offset != want {
			t.Errorf("the group is at %d, and a promote saves %v; want %d", got, listed(saved), want)
		}
	}
	commit(200)
	want(200)
	log.Incarnation = 2
	want(100)
	commit(150)
	want(150)
	log.Topic = fakeID("other")
	want(-1)
}

// The origin of an offset survives in its record. An offset without one is for another topic.
func TestOriginOfAnOffsetIsStored(t *testing.T) {
	c := Config{Partitions: func() int32 { return 1 }}
	c.fill()
	c.Followed = func(string, int32) (FollowedLog, bool) {
		return FollowedLog{Origin: Origin{fakeID("t"), 3}}, true
	}
	for o, counts := range map[offset]bool{
		{offset: 7, epoch: 2, expires: 99, origin: Origin{fakeID("t"), 3}}: true,
		{offset: 7, epoch: 2, expires: -1, committed: 40}:                  false,
	} {
		r := offsetRecord("g", topicPartition{"t", 0}, o)
		d, err := decodeOffset(r.key, r.value)
		if err != nil || *d.offset != o {
			t.Fatalf("%+v is read as %+v: %v", o, d.offset, err)
		}
		if _, ok := c.current(d.topicPartition, o); ok != counts {
			t.Errorf("%+v counts: %v", o, ok)
		}
	}
}

// A promote lowers the replica's offsets like all others from before a loss, and drops those of a
// topic that the source has replaced.
func TestAdoptLowersOffsetsFromBeforeALoss(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 3)
	w.c.With("g", func(k *core) {
		k.cfg.LostFrom = func(_ string, _ int32, epoch record.LeaderEpoch) (record.Offset, bool) { return 100, epoch == 1 }
	})
	_, err := w.c.Adopt(t.Context(), "g", []Commit{{Topic: "t", Offset: 200, Epoch: 1, TopicID: fakeID("t")},
		{Topic: "t", Partition: 1, Offset: 200, Epoch: 2}, {Topic: "t", Partition: 2, Offset: 5, TopicID: fakeID("other")}})
	if got, _ := w.c.Commits("g"); err != nil || listed(got) != "t-0@100 t-1@200 " {
		t.Errorf("the group has %s: %v", listed(got), err)
	}
}

// A share group continues where the log ended at a loss, unless an operator has set its start
// since.
func TestShareGroupSkipsNothingAfterALoss(t *testing.T) {
	for set, want := range map[bool]record.Offset{false: 100, true: 150} {
		w := newWorld(t)
		w.topic("t", 1)
		k := share.Key{Group: "s", PartitionID: record.PartitionID{Topic: fakeID("t")}}
		setStart := func(at int64) {
			_, _ = w.c.Do(t.Context(), Client{}, &kmsg.AlterShareGroupOffsetsRequest{GroupID: k.Group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
				{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: at}}}}})
		}
		start := record.Offset(-1)
		take := func(epoch record.LeaderEpoch) {
			w.c.TakeShare(k, epoch, func(s *share.State, _ int16) { start = s.Start })
		}
		setStart(200)
		take(1)
		w.c.With(k.Group, func(c *core) {
			c.cfg.LostFrom = func(_ string, _ int32, epoch record.LeaderEpoch) (record.Offset, bool) { return 100, epoch == 1 }
		})
		if set {
			setStart(150)
		}
		if take(1002); start != want {
			t.Errorf("set by an operator: %v; the group begins at %d, want %d", set, start, want)
		}
	}
}
