package server

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// newest consumes a partition up to a record with the key "end", and returns the
// newest value of each key that has one, and how many records came.
func newest(t *testing.T, client *kgo.Client) (values map[string]string, records int) {
	t.Helper()
	values = map[string]string{}
	last := int64(-1)
	for {
		fetched := client.PollFetches(t.Context())
		if err := fetched.Err(); err != nil {
			t.Fatal(err)
		}
		for it := fetched.RecordIter(); !it.Done(); {
			r := it.Next()
			if r.Offset <= last {
				t.Fatalf("offset %d comes after %d", r.Offset, last)
			}
			last = r.Offset
			records++
			switch {
			case string(r.Key) == "end":
				return values, records
			case r.Value == nil:
				delete(values, string(r.Key))
			default:
				values[string(r.Key)] = string(r.Value[:8])
			}
		}
	}
}

// Shows that a topic with cleanup.policy=compact is compacted on each of three
// brokers, and that a client that reads it from the start then gets fewer records
// and learns the same, whoever leads.
func TestTopicIsCompacted(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	id := ns.topic(0, "t", 1, map[string]string{"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.01"})
	producer := ns.client(kgo.DefaultProduceTopic("t"), kgo.ProducerBatchCompression(kgo.NoCompression()))
	want := map[string]string{}
	const count = 1000
	for i := range count {
		r := &kgo.Record{Key: fmt.Append(nil, "key ", i*7%50)}
		delete(want, string(r.Key))
		if i%9 > 0 {
			r.Value = append(fmt.Appendf(nil, "%08d", i), bytes.Repeat([]byte("v"), 4000)...)
			want[string(r.Key)] = string(r.Value[:8])
		}
		producer.Produce(t.Context(), r, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Error(err)
			}
		})
		if i%20 == 0 {
			if err := producer.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := producer.ProduceSync(t.Context(), &kgo.Record{Key: []byte("end")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	compacted := func(i int) func() error {
		return func() error {
			if ns.all[i].partitions.Compaction.Segments.Load() == 0 {
				return errors.New("it has compacted no segment")
			}
			return nil
		}
	}
	for i := range ns.all {
		until(t, fmt.Sprint("broker ", i+1, " compacts"), compacted(i))
	}
	for i := range ns.all {
		ns.again(i, nil) // its memory forgets what the disk does not hold any more
		ns.ready(i)
	}
	ns.whole()
	for round := range 2 {
		reader := ns.client(kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		got, records := newest(t, reader)
		if !maps.Equal(got, want) {
			t.Errorf("round %d: the log says %v, was told %v", round, got, want)
		}
		if records >= count {
			t.Errorf("round %d: all %d records are left", round, records)
		}
		if l := ns.all[0].controller.View().Topic(id).Partitions[0].Leader; l > 0 {
			ns.again(int(l-1), nil)
		}
	}
}
