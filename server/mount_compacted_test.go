package server

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/tiering/manifest"
)

// A topic that is compacted by its cluster's default is copied and moved with its holes. It stays
// compacted in a cluster whose default would delete its keys by age.
func TestCompactedTopicIsRestoredAndMounted(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for compaction")
	}
	w := newWorld(t)
	cfg := w.config()
	cfg.KafkaProperties = map[string]string{"log.cleanup.policy": "compact"}
	source, target := openNode(t, cfg), openNode(t, w.config())
	id := source.topic("t", 1, map[string]string{"remote.storage.enable": "true", "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": "200"})
	put := func(n *node, topic, key, value string) {
		t.Helper()
		if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 9 {
		put(source, "t", fmt.Sprint("k", i%3), fmt.Sprintf("%08d", i))
	}
	until(t, "the bucket is compacted", func() error {
		r := manifest.NewReader(source.bucket.Store(), manifest.Dir{Layout: source.bucket.Layout(), Topic: "t", ID: record.PartitionID{Topic: id}})
		return unless(r.Load(t.Context()) == nil && r.Current().Compaction.CleanTo == 9, "not yet")
	})
	source.point()
	source.mustJob(mount.Request{Action: mount.Restore, Topic: "t", As: "copy"})
	source.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	target.mustJob(mount.Request{Action: mount.Mount, Topic: "t"})
	if s := target.controller.Settings(target.controller.View().TopicByName("t")); !s.CleanupCompact || s.CleanupDelete {
		t.Fatalf("the mounted topic has compact=%t and delete=%t", s.CleanupCompact, s.CleanupDelete)
	}
	for topic, n := range map[string]*node{"copy": source, "t": target} {
		put(n, topic, "k0", "00000009")
		put(n, topic, "end", ".")
		reader, err := kgo.NewClient(kgo.SeedBrokers(n.client.OptValue(kgo.SeedBrokers).([]string)...), kgo.ConsumeTopics(topic))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(reader.Close)
		got, _ := newest(t, reader)
		if want := map[string]string{"k0": "00000009", "k1": "00000007", "k2": "00000008"}; !maps.Equal(got, want) {
			t.Errorf("topic %s says %v, want %v", topic, got, want)
		}
	}
}
