package server

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/kafkaconfig"
)

// A restore after an orderly stop has the records that were acked since the last tail object, and
// the topics that were created since the metadata was saved.
func TestShutdownUploadsTheNewestRecords(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.TailEvery = time.Minute
	old := openNode(t, cfg)
	old.topic("t", 1, tieredOnly)
	old.fill("t", 0, 0, 5)
	until(t, "the broker has reached the bucket", func() error { return unless(old.bucket.Connected(), "not yet") })
	old.fill("t", 0, 5, 10)
	old.topic("new", 1, tieredOnly)
	old.fill("new", 0, 0, 1)
	old.client.Close()
	old.closed = true
	if err := old.Broker.shutdown(time.Minute); err != nil { // a busy machine may need more than the default
		t.Fatal(err)
	}
	cfg, _ = w.restore()
	n := openNode(t, cfg)
	n.epochOf("t", 0)
	n.mustHold("t", 0, 10)
	n.epochOf("new", 0)
	n.mustHold("new", 0, 1)
}

// The upload before a stop does not report success while the rate limit holds records back.
func TestFlushOutlastsTheRateLimit(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.TailEvery, cfg.KafkaProperties = time.Hour, map[string]string{kafkaconfig.UploadRate: "1"}
	n := openNode(t, cfg)
	n.topic("t", 1, tieredOnly)
	const records = 45
	for range records {
		value := make([]byte, 900_000)
		rand.Read(value)
		if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: value}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	until(t, "a flush succeeds", func() error { return n.bucket.Flush(ctx) })
	if left := n.values("bucket_lag_records")[""]; left != 0 {
		t.Errorf("the bucket lacks %v records", left)
	}
}
