package server

import (
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/bucket"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A topic that three brokers have compacted on their disks becomes a tiered one. Its leader then
// compacts it in the bucket, and starts the time of the tombstones when all disks are empty.
func TestCompactedTopicBecomesTiered(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for two rounds of compaction")
	}
	w := newWorld(t)
	ns := openNodes(t, threeOf(t, w.configIn))
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, map[string]string{
		"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": "200",
	})}
	producer := ns.client(kgo.DefaultProduceTopic("t"), kgo.DisableIdempotentWrite())
	put := func(key string, value []byte) record.Offset {
		r, err := producer.ProduceSync(t.Context(), &kgo.Record{Key: []byte(key), Value: value}).First()
		if err != nil {
			t.Fatal(err)
		}
		return record.Offset(r.Offset) + 1
	}
	for i := range 20 {
		put(fmt.Sprint("k", i%3), fmt.Appendf(nil, "%08d", i))
	}
	until(t, "an upload can begin inside a hole", func() error {
		h, err := ns.all[0].partitions.Get(id)
		if err != nil {
			return err
		}
		whole, _, err := h.Borrow(t.Context(), 1, 20, 1, nil)
		if err != nil || len(whole) == 0 || record.Batch(whole[0]).BaseOffset() != 0 {
			return errors.Join(errors.New("offset 1 is not inside a hole"), err, ns.all[0].seal())
		}
		cut, _, err := bucket.Source{Partition: h.Partition}.Borrow(t.Context(), 1, 20, 1, nil)
		if err == nil && record.Batch(cut[0]).BaseOffset() != 1 {
			t.Fatalf("the upload begins at offset %d, want 1", record.Batch(cut[0]).BaseOffset())
		}
		return err
	})
	until(t, "the topic is tiered", func() error {
		altered, err := ns.all[0].admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "remote.storage.enable", Value: kadm.StringPtr("true")}}, "t")
		if err != nil {
			return err
		}
		return altered[0].Err
	})
	put("k0", []byte("00000020"))
	put("k1", nil)
	end := put("end", []byte("."))
	until(t, "the tombstone waits for its time", func() error {
		n := ns.all[0]
		r := manifest.NewReader(n.bucket.Store(), manifest.Dir{Layout: n.bucket.Layout(), Topic: "t", ID: id})
		if err := r.Load(t.Context()); err != nil {
			return err
		}
		if c := r.Current().Compaction; c.CleanTo < end || c.Tombstones.End == 0 {
			return fmt.Errorf("compaction is at %+v, the log ends at %d", c, end)
		}
		return nil
	})
	until(t, "a consumer gets only the newest records", func() error {
		reader := ns.client(kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		defer reader.Close()
		got, records := newest(t, reader)
		if want := map[string]string{"k0": "00000020", "k2": "00000017"}; !maps.Equal(got, want) {
			t.Fatalf("the log says %v, want %v", got, want)
		}
		if records != 4 {
			return fmt.Errorf("it gets %d, want 4", records)
		}
		return nil
	})
}
