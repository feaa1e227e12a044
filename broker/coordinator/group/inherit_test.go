package group

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// Shows that a ForeignOffsets counts only committed transactions and chosen topics, stays within
// its memory, and names the groups that lack offsets because of that.
func TestForeignOffsets(t *testing.T) {
	room := &ForeignBudget{BytesMax: 8 << 10}
	f := NewForeignOffsets(room, func(topic string) bool { return topic == "t" })
	next := record.Offset(0)
	add := func(producer int64, control bool, r kv) {
		b := record.Builder{Transactional: producer >= 0, Control: control, Producer: &record.Producer{ID: producer}}
		b.Add(0, r.key, r.value)
		batch, err := b.Build(next)
		if next++; err != nil || f.Take(new(record.Reader), batch) != nil {
			t.Fatal("the batch is not taken:", err)
		}
	}
	commit := func(producer int64, group string, p topicPartition, at int64) {
		add(producer, false, offsetRecord(group, p, offset{offset: at, expires: -1}))
	}
	for p := range int32(5) {
		commit(-1, "g", topicPartition{"t", p}, 1)
	}
	commit(-1, "g", topicPartition{"other", 0}, 1)
	add(-1, false, kv{key: offsetKey("g", topicPartition{"t", 0})})
	commit(1, "g", topicPartition{"t", 1}, 2)
	commit(1, "g", topicPartition{"t", 4}, 2)
	commit(-1, "g", topicPartition{"t", 4}, 3)
	commit(2, "g", topicPartition{"t", 2}, 2)
	commit(3, "g", topicPartition{"t", 3}, 2)
	commit(1, "g", topicPartition{"t", 0}, 2) // deleted while its transaction is open
	add(-1, false, kv{key: offsetKey("g", topicPartition{"t", 0})})
	add(1, true, kv{key: []byte{0, 0, 0, 1}}) // 1 commits
	add(2, true, kv{key: []byte{0, 0, 0, 0}}) // 2 aborts, 3 stays open
	for i := range 100 {
		commit(-1, fmt.Sprint("late", i), topicPartition{"t", 0}, 1)
	}
	commit(-1, "g", topicPartition{"t", 1}, 4) // needs no more memory
	if got, complete := f.Of("g", nil); listed(got) != "t-1@4 t-2@1 t-3@1 t-4@3 " || !complete {
		t.Errorf("the offsets are %v, complete: %v", got, complete)
	}
	if len(f.producers.of) != 1 {
		t.Errorf("the index of open offsets is %v", f.producers.of)
	}
	if got, complete := f.Of("late99", nil); len(got) > 0 || complete || room.used.Load() > room.BytesMax {
		t.Errorf("a group that does not fit has %v, complete: %v; %d bytes are used", got, complete, room.used.Load())
	}
	if f.Close(); room.used.Load() != 0 {
		t.Errorf("%d bytes stay in use", room.used.Load())
	}
}

// Shows that OffsetFetch uses the source's offsets only where the group has none, and waits only if
// it needs one that is not known.
func TestOffsetFetchInherits(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 3)
	from := InheritedOffsets{Offsets: []Commit{{Topic: "t", Offset: 10}, {Topic: "t", Partition: 1, Offset: 11}}}
	w.c.cfg.Inherited = func(string, WantedOffsets) InheritedOffsets { return from }
	if _, err := w.c.Adopt(t.Context(), "g", []Commit{{Topic: "t", Partition: 1, Offset: 5}}); err != nil {
		t.Fatal(err)
	}
	want := func(want string, partitions ...int32) {
		t.Helper()
		for _, version := range []int16{8, topicIDVersion} {
			ask := kmsg.OffsetFetchRequestGroup{Group: "g"}
			if partitions != nil {
				ask.Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", TopicID: fakeID("t"), Partitions: partitions}}
			}
			resp, _ := w.c.Do(t.Context(), Client{}, &kmsg.OffsetFetchRequest{Version: version, Groups: []kmsg.OffsetFetchRequestGroup{ask}})
			a := resp.(*kmsg.OffsetFetchResponse).Groups[0]
			got := fmt.Sprint("code ", a.ErrorCode)
			for _, topic := range a.Topics {
				for _, p := range topic.Partitions {
					got += fmt.Sprint(" ", p.Offset)
				}
			}
			if got != want {
				t.Errorf("version %d, partitions %v: %s, want %s", version, partitions, got, want)
			}
		}
	}
	want("code 0 10 5 -1", 0, 1, 2)
	want("code 0 10 5")
	from.Incomplete = true
	want("code 0 10 5", 0, 1)
	want("code 14", 2)
	want("code 14")
}

// A request can name a group once for each of its partitions.
func TestInheritedOffsetsCostOnlyWhatARequestNames(t *testing.T) {
	const partitions = 1000
	w, source := newWorld(t), NewForeignOffsets(&ForeignBudget{}, nil)
	w.topic("t", partitions)
	source.groups["g"] = map[topicPartition]offset{}
	req := &kmsg.OffsetFetchRequest{Version: 8}
	for p := range int32(partitions) {
		source.groups["g"][topicPartition{"t", p}] = offset{offset: int64(p)}
		topics := []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{p}}}
		req.Groups = append(req.Groups, kmsg.OffsetFetchRequestGroup{Group: "g", Topics: topics})
	}
	w.c.cfg.Inherited = func(group string, wanted WantedOffsets) InheritedOffsets {
		offsets, _ := source.Of(group, wanted)
		return InheritedOffsets{Offsets: offsets}
	}
	var resp kmsg.Response
	if bytes := testalloc.Allocated(func() { resp, _ = w.c.Do(t.Context(), Client{}, req) }); bytes > partitions*10_000 {
		t.Errorf("the request allocates %d bytes", bytes)
	}
	for p, g := range resp.(*kmsg.OffsetFetchResponse).Groups {
		if got := g.Topics[0].Partitions[0].Offset; got != int64(p) {
			t.Fatalf("partition %d has offset %d", p, got)
		}
	}
}

// Shows which side's offset a promote keeps.
func TestAdoptKeepsTheNewerCommit(t *testing.T) {
	for _, c := range []struct {
		state state
		newer time.Duration
		want  int64
	}{{empty, -time.Second, 1}, {empty, time.Second, 2}, {stable, time.Second, 1}, {stable, time.Hour, 1}} {
		w := newWorld(t)
		w.topic("t", 2)
		_, _ = w.c.Adopt(t.Context(), "g", []Commit{{Topic: "t", Offset: 1}})
		w.c.With("g", func(k *core) { k.groups["g"].state = c.state })
		for range 2 { // the second time is after a crash
			all, err := w.c.Adopt(t.Context(), "g", []Commit{{Topic: "t", Offset: 2, TimeMs: w.now.Add(c.newer).UnixMilli()},
				{Topic: "t", Partition: 1, Offset: 7}, {Topic: "gone"}})
			got, _ := w.c.Commits("g")
			if err != nil || all != (c.want == 2) || len(got) != 2 || got[0].Offset != c.want || got[1].Offset != 7 {
				t.Errorf("%+v: the group has %v; %v, %v", c, got, all, err)
			}
		}
	}
}

// A recovery from a lost majority leaves the commits in the log as they are. Shows that a
// ForeignOffsets lowers those from before the loss, so that a group does not skip the records that
// replace them.
func TestForeignLowersOffsetsFromBeforeALoss(t *testing.T) {
	f := NewForeignOffsets(&ForeignBudget{BytesMax: 8 << 10}, func(string) bool { return true })
	f.LostFrom = func(_ string, _ int32, epoch record.LeaderEpoch) (record.Offset, bool) { return 10, epoch == 1 }
	var b record.Builder
	for p, o := range []offset{{offset: 15, epoch: 1}, {offset: 7, epoch: 1}, {offset: 15, epoch: 2}} {
		o.expires = -1
		r := offsetRecord("g", topicPartition{"t", int32(p)}, o)
		b.Add(0, r.key, r.value)
	}
	if batch, err := b.Build(0); err != nil || f.Take(new(record.Reader), batch) != nil {
		t.Fatal("the batch is not taken:", err)
	}
	if got, _ := f.Of("g", nil); listed(got) != "t-0@10 t-1@7 t-2@15 " {
		t.Errorf("the offsets are %v", got)
	}
}

// A group that has deleted most of its offsets takes about the memory that is counted for it.
func TestForeignOffsetsFreeDeletedOffsets(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	f, before := NewForeignOffsets(&ForeignBudget{BytesMax: 1 << 30}, nil), heap()
	for n := range int64(100) {
		at := groupPartition{group: fmt.Sprint(n)}
		for at.topicPartition.partition = range int32(1000) {
			f.put(at, offset{})
			f.putOpen(n, at, offset{})
		}
		for at.topicPartition.partition = range int32(998) {
			f.remove(at)
			f.removeOpen(n, at)
		}
	}
	if used := heap() - before; used > f.bytes+4<<20 {
		t.Errorf("%d bytes are counted, and %d are used", f.bytes, used)
	}
	runtime.KeepAlive(f)
}
