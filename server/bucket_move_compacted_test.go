package server

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/bucket/moving"
	"tidewater/internal/record"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
	"tidewater/tiering/move"
)

// Shows that the new bucket gets the segments that compaction makes between two passes of a move,
// and that compaction continues there.
func TestBucketMovesWhileItIsCompacted(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rounds of compaction")
	}
	w := newMoveWorld(t)
	n := openNode(t, w.configIn(t.TempDir()))
	n.topic("t", 1, map[string]string{
		"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": "200", "remote.storage.enable": "true",
	})
	n.untilMetadataHas("t")
	dir := manifest.Dir{Layout: n.bucket.Layout(), Topic: "t", ID: record.PartitionID{Topic: n.controller.View().TopicByName("t").ID}}
	producer, _ := openClient(t, n.KafkaAddr(), kgo.DefaultProduceTopic("t"), kgo.DisableIdempotentWrite())
	var end record.Offset
	put := func(key string, value []byte) {
		r, err := producer.ProduceSync(t.Context(), &kgo.Record{Key: []byte(key), Value: value}).First()
		if err != nil {
			t.Error(err)
		}
		end = record.Offset(r.Offset) + 1
	}
	untilCompacted := func() {
		until(t, "the log is compacted", func() error {
			r := manifest.NewReader(n.bucket.Store(), dir)
			err := r.Load(t.Context())
			if err == nil && r.Current().Compaction.CleanTo < end {
				err = fmt.Errorf("it is at %d of %d", r.Current().Compaction.CleanTo, end)
			}
			return err
		})
	}
	first := true
	w.move(moving.Options{To: w.to, Progress: func(p move.Progress) {
		if p.Stage == move.StageCopy && p.Pass == 2 && first {
			first = false
			for i := range 9 {
				put(fmt.Sprint("k", i%3), fmt.Appendf(nil, "%08d", i))
			}
			untilCompacted()
		}
	}})
	put("k1", nil)
	put("end", []byte("."))
	untilCompacted()
	reader, _ := openClient(t, n.KafkaAddr(), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if got, _ := newest(t, reader); !maps.Equal(got, map[string]string{"k0": "00000006", "k2": "00000008"}) {
		t.Errorf("the log says %v", got)
	}
	cfg := Default()
	cfg.Bucket = w.to
	a, err := Audit(cfg)
	if err == nil {
		_, err = check.Check(t.Context(), a, check.CheckOptions{ReadAll: true, Found: func(f check.Finding) error { return fmt.Errorf("%+v", f) }})
	}
	if err != nil {
		t.Error(err)
	}
}
