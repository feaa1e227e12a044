package follower

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/remote"
)

// commitLog is a log of offset commits, one in each batch.
type commitLog [][]byte

func (l *commitLog) commit(t *testing.T, name string, at int64) {
	var b record.Builder
	key, value := kmsg.OffsetCommitKey{Version: 1, Group: name, Topic: "t"}, kmsg.OffsetCommitValue{Version: 3, Offset: at}
	b.Add(0, key.AppendTo(nil), value.AppendTo(nil))
	batch, err := b.Build(record.Offset(len(*l)))
	if err != nil {
		t.Fatal(err)
	}
	*l = append(*l, batch)
}

func (l *commitLog) Read(_ context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	return logio.ReadResult{Batches: (*l)[r.Offset:]}, nil
}

// The source's coordinator writes its offsets again and moves the log start past a reader. Shows
// that the reader drops the offsets whose tombstones it has missed, and reads no further than told.
func TestSourceOffsetsFollowTheLogStart(t *testing.T) {
	var log commitLog
	l := offsetsLog{table: group.NewForeignOffsets(&group.ForeignBudget{BytesMax: 1 << 20}, TopicFilter{}.Has)}
	want := func(start, end record.Offset, want string) {
		t.Helper()
		err, got := l.follow(t.Context(), &log, logio.Offsets{LogStart: start, HighWatermark: end}), ""
		for _, name := range []string{"stays", "deleted"} {
			offsets, _ := l.table.Of(name, nil)
			for _, o := range offsets {
				got += fmt.Sprint(name, "=", o.Offset, " ")
			}
		}
		if err != nil || got != want {
			t.Errorf("up to %d: %q, %v; want %q", end, got, err, want)
		}
	}
	for i, name := range []string{"stays", "deleted", "missed", "stays"} {
		log.commit(t, name, int64(i))
	}
	want(0, 2, "stays=0 deleted=1 ")
	want(3, 4, "stays=3 ")
}

// Shows that a coordinator uses what it has read only when the other brokers have read it, too.
func TestSightsWaitForTheOtherBrokers(t *testing.T) {
	var s sourceGroups
	start := time.Now()
	for now := time.Duration(0); now < time.Minute; now += sourceProgressEvery / 4 {
		s.see(&sourceProgress{at: start.Add(now)}, rangeMargin)
		if age := now - s.sights[0].at.Sub(start); age < min(now, rangeMargin) || age > rangeMargin+sourceProgressEvery || len(s.sights) > 8 {
			t.Fatalf("after %s, the sight in use is %s old, and one of %d", now, age, len(s.sights))
		}
	}
	if s.see(&sourceProgress{at: start.Add(time.Minute), incarnation: 2}, rangeMargin); s.sights[0].incarnation != 2 {
		t.Error("the offsets of an old incarnation are in use")
	}
}

// Shows that a log whose manifest cannot be read does not count as empty, also between two tries.
// Its groups would begin without offsets, or at offset 0.
func TestUnreadLogIsNotInASight(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Step()
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		t.Fatal(err)
	}
	down := true
	store := &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) (e objstore.Effect) {
		if down && strings.HasPrefix(call.Key, c.Dir(0).Prefix()) {
			e.Err = objstore.ErrUnavailable
		}
		return e
	}}
	source := readreplica.Open(readreplica.Config{Store: store, Layout: c.Layout.At(0), Cache: cache, Now: c.Now,
		Topics: func(blob []byte) ([]readreplica.Topic, error) {
			return []readreplica.Topic{{Name: string(blob), ID: c.ID, Partitions: 1}}, nil
		}})
	for i, want := range []int{0, 0, 1} {
		if down = want == 0; !down {
			c.Clock = c.Clock.Add(time.Minute)
		}
		if got := sourceProgressOf(source, source.RunOnce(t.Context()) != nil); len(got.logs) != want {
			t.Errorf("read %d: the sight has %v", i, got.logs)
		}
	}
}

// A replica that starts needs several reads for the tail objects. Shows that groups wait until the
// last one: before, "no offset" may be wrong.
func TestGroupsWaitForTheTailObjects(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Topic = cluster.ConsumerOffsetsTopic
	c.Boot(c.Mem)
	var log commitLog
	for i := range 40 {
		log.commit(t, fmt.Sprint("g", i), 1)
		c.Logs[0].AppendBatch(log[i])
		c.Step()
	}
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		t.Fatal(err)
	}
	source := readreplica.Open(readreplica.Config{Store: c.Mem, Layout: c.Layout.At(0), Cache: cache, Now: c.Now,
		Topics: func([]byte) ([]readreplica.Topic, error) {
			return []readreplica.Topic{{Name: c.Topic, ID: c.ID, Partitions: 1}}, nil
		}})
	s := sourceGroups{source: source, keeps: TopicFilter{}.Has, view: func() *cluster.View { return nil }, room: group.ForeignBudget{BytesMax: 1 << 20}}
	for _, waits := range []bool{true, false} {
		s.see(sourceProgressOf(source, source.RunOnce(t.Context()) != nil), 0)
		if err := s.step(t.Context()); err != nil {
			t.Fatal(err)
		}
		if read := int(s.logs[0].next); read < len(log) != waits || s.of("new", nil).Incomplete != waits {
			t.Errorf("after %d of %d commits, a group gets %+v", read, len(log), s.of("new", nil))
		}
	}
}

// The source moves its log start after the sight that is in use. Shows that groups do not wait for
// a newer sight, because the log start may then have moved again.
func TestGroupsDoNotWaitForALogStartThatKeepsMoving(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Topic = cluster.ConsumerOffsetsTopic
	c.Boot(c.Mem)
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		t.Fatal(err)
	}
	source := readreplica.Open(readreplica.Config{Store: c.Mem, Layout: c.Layout.At(0), Cache: cache, Now: c.Now,
		Topics: func([]byte) ([]readreplica.Topic, error) {
			return []readreplica.Topic{{Name: c.Topic, ID: c.ID, Partitions: 1}}, nil
		}})
	s := sourceGroups{source: source, keeps: TopicFilter{}.Has, view: func() *cluster.View { return nil }, room: group.ForeignBudget{BytesMax: 1 << 20}}
	var log commitLog
	for i := range record.Offset(2) {
		log.commit(t, "g", 1)
		c.Logs[0].AppendBatch(log[i])
		c.Logs[0].Roll()
		c.Logs[0].Trim(i)
		for range 10 {
			c.Step()
			if err := source.RunOnce(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		s.see(sourceProgressOf(source, false), rangeMargin)
	}
	// The bucket may have more of the newest log, so "no offset" may be wrong.
	s.newest.behind[0] = true
	for range 2 {
		if err := s.step(t.Context()); err != nil || !s.of("new", nil).Incomplete {
			t.Errorf("a group gets %+v from a part of the log: %v", s.of("new", nil), err)
		}
	}
	s.newest.behind[0] = false
	if err := s.step(t.Context()); err != nil || s.logs[0].next != 2 || s.of("new", nil).Incomplete {
		t.Errorf("the reader is at %d, and a group gets %+v: %v", s.logs[0].next, s.of("new", nil), err)
	}
}
