package server

import (
	"testing"
	"time"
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
