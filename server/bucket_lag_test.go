package server

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"tidewater/broker/replicas/datadir"
)

// Shows that a bucket that cannot be written is seen by how far it is behind, and for how
// long, and that this ends with the trouble; topics that are not tiered do not count.
func TestBucketLagIsTold(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, tiered())
	n.topic("local", 1, nil)
	lag := func(records, seconds float64) func() error {
		return func() error {
			r, s := n.values("bucket_lag_records")[""], n.values("bucket_lag_seconds")[""]
			if r != records || s < seconds || seconds == 0 && s > 0 {
				return fmt.Errorf("%v records for %v s", r, s)
			}
			return nil
		}
	}
	n.fill("t", 0, 0, 5)
	n.untilInBucket()
	w.way.all(cut)
	n.fill("t", 0, 5, 12)
	n.fill("local", 0, 0, 3)
	until(t, "the lag is told", lag(7, 1))
	w.way.set(nil)
	until(t, "the bucket has all again", lag(0, 0))
}

// Shows that the lag counts waiting records as soon as a restarted broker leads their partition.
func TestBucketLagIsKnownRightAfterARestart(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.untilInBucket()
	w.way.all(cut)
	n.fill("t", 0, 0, 7)
	n.close()
	n = openNode(t, cfg)
	n.epochOf("t", 0) // waits until this broker leads it
	until(t, "the partition is known as tiered", func() error { return unless(len(n.values("topic_local_bytes")) > 0, "not yet") })
	if got := n.values("bucket_lag_records")[""]; got != 7 {
		t.Errorf("the lag is %v records, want 7", got)
	}
	w.way.set(nil)
}

// Shows that a restart in an outage does not reset the age of the lag, and that the saved time ends
// with the outage.
func TestBucketLagOutlastsARestart(t *testing.T) {
	if testing.Short() {
		t.Skip("waits until the lag is a problem")
	}
	w := newWorld(t)
	cfg := w.config()
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.untilInBucket()
	w.way.all(cut)
	n.fill("t", 0, 0, 7)
	saved := func() error {
		_, err := os.Stat(filepath.Join(cfg.DataDir, datadir.BehindFile))
		return err
	}
	age := func() float64 { return n.values("bucket_lag_seconds")[""] }
	until(t, "the time is saved", saved)
	before := age()
	n.close()
	n = openNode(t, cfg)
	until(t, "the lag is measured", func() error { return unless(age() > 0, "not yet") })
	if got := age(); got < before {
		t.Errorf("the lag is %v s after the restart, and was %v s before", got, before)
	}
	w.way.set(nil)
	until(t, "the lag and its file are gone", func() error { return unless(age() == 0 && saved() != nil, "not yet") })
}
