package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/logio"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
)

func wantFlow(t *testing.T, what string, f *traffic.Flow, requests, errors, bytes, records int) {
	t.Helper()
	got := [4]int64{f.Requests.Load(), f.Errors.Load(), f.Bytes.Load(), f.Records.Load()}
	if want := [4]int64{int64(requests), int64(errors), int64(bytes), int64(records)}; got != want {
		t.Errorf("%s: requests, errors, bytes and records are %v, want %v", what, got, want)
	}
}

// Shows that an answer counts as one request for each topic with records in it, in whatever order
// its partitions are, and that counting allocates nothing.
func TestFetchIsCountedByTopic(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	a, b, idle := record.TopicID{1}, record.TopicID{2}, record.TopicID{3}
	batch := batchOf(t, 2, 0)
	part := func(id record.TopicID, from logio.Source) fetchedPartition {
		p := fetchedPartition{topic: id, batches: [][]byte{batch}, size: len(batch)}
		p.sources[logio.FromMemory], p.sources[from] = 1, 1
		return p
	}
	f := fetch{parts: []fetchedPartition{
		part(a, logio.FromMemory), part(b, logio.FromBucket), part(a, logio.FromCache), {topic: idle}, {topic: b, code: 1}, {code: 3},
	}}
	f.count(s)
	wantFlow(t, "a", &s.cfg.Traffic.Of(a).Fetch, 1, 0, 2*len(batch), 4)
	wantFlow(t, "b", &s.cfg.Traffic.Of(b).Fetch, 1, 1, len(batch), 2)
	wantFlow(t, "idle", &s.cfg.Traffic.Of(idle).Fetch, 0, 0, 0, 0)
	if got := s.Stats().FetchReads; got != [logio.SourceCount]int64{logio.FromMemory: 1, logio.FromCache: 1, logio.FromBucket: 1} {
		t.Errorf("reads by their slowest source are %v", got)
	}
	if n := testing.AllocsPerRun(100, func() { f.count(s) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Shows that what a share group acquires counts for its topic.
func TestShareFetchIsCountedByTopic(t *testing.T) {
	w := open(t, nil)
	topic := w.topic(t, "t", 2)
	producer := w.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for p := range int32(2) {
		if err := producer.ProduceSync(within(t), &kgo.Record{Topic: "t", Partition: p, Value: []byte("v")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	counted := w.cfg.Traffic.Of(topic.ID)
	bytes := int(w.Stats().ProduceBytes)
	wantFlow(t, "produce", &counted.Produce, 2, 0, bytes, 2)
	(&sharer{c: w.dial(t), name: "m", topic: topic.ID}).fetch(2, nil)
	wantFlow(t, "fetch", &counted.Fetch, 1, 0, bytes, 2)
}
