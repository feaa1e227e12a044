package broker

import (
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/tiering/manifest"
)

// A restore after an orderly stop has the records that were acked since the last tail object.
func TestShutdownUploadsTheNewestRecords(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.TailEvery = time.Minute
	old := openNode(t, cfg)
	old.topic("t", 1, tieredOnly)
	old.fill("t", 0, 0, 5)
	until(t, "the bucket has the topic", func() error {
		if err := old.bucket.UploadTail(t.Context(), 0); err != nil {
			return err
		}
		m, err := manifest.NewestMetadata(t.Context(), old.bucket.Store(), old.bucket.Layout())
		if err != nil {
			return err
		}
		saved, err := cluster.DecodeView(m.Blob)
		if err != nil {
			return err
		}
		return unless(saved.TopicByName("t") != nil, "the metadata lacks it")
	})
	old.fill("t", 0, 5, 10)
	old.client.Close()
	old.closed = true
	if err := Shutdown(old.Broker); err != nil {
		t.Fatal(err)
	}
	cfg, _ = w.restore()
	n := openNode(t, cfg)
	n.epochOf("t", 0)
	n.mustHold("t", 0, 10)
}
