package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// untilSealed ends the segment that has an offset.
func (n *node) untilSealed(id record.PartitionID, offset record.Offset) {
	n.t.Helper()
	until(n.t, "the record is in a sealed segment", func() error {
		h, err := n.partitions.Get(id)
		if err != nil {
			return err
		}
		o, err := h.Offsets()
		if err != nil || o.Archived > offset || len(h.Sealed(offset)) > 0 {
			return err
		}
		h.Seal()
		return fmt.Errorf("it is not: %v", n.seal())
	})
}

// A broker merges the small segments of a slow partition. Consumers then read all records from the
// bucket, and so does a restored cluster, which also still recognizes a producer's retry. That
// cluster merges only its own segments: restore points of its source need the others.
func TestSmallSegmentsAreMergedInTheBucket(t *testing.T) {
	const segments = 17
	w := newWorld(t)
	cfg := w.config()
	cfg.DeleteGrace = time.Second // also the pause between two looks for merges
	n := openNode(t, cfg)
	id := record.PartitionID{Topic: n.topic("t", 1, map[string]string{"remote.storage.enable": "true", "local.retention.bytes": "0"})}
	retried := batchOf(t, &record.Producer{ID: 1000}, []byte(value(0, 5)))
	for i := range segments {
		if i != 5 {
			n.fill("t", 0, i, i+1)
		} else if p := n.produce("t", 0, retried); p.ErrorCode != 0 {
			t.Fatal(code(p.ErrorCode))
		}
		n.untilSealed(id, record.Offset(i))
	}
	until(t, "the segments are merged", func() error {
		r := manifest.NewReader(n.bucket.Store(), manifest.Dir{Layout: n.bucket.Layout(), Topic: "t", ID: id})
		if err := r.Load(t.Context()); err != nil {
			return err
		}
		if m, merges := r.Current(), n.values("bucket_merged_segments_total")[""]; m.End != segments || len(m.Entries) != 2 || merges == 0 {
			return fmt.Errorf("%d entries up to offset %d after %v merges", len(m.Entries), m.End, merges)
		}
		return nil
	})
	n.untilCold("t", 0, segments)
	n.mustHold("t", 0, segments)
	n.untilInBucket()
	n.close()

	restored, _ := w.restoreWith(func(c *Config) { c.DeleteGrace, c.RestoreWindow = time.Second, time.Hour })
	restored.mustHold("t", 0, segments)
	if p := restored.produce("t", 0, retried); p.ErrorCode != 0 || p.BaseOffset != 5 {
		t.Errorf("the retry got offset %d and %v, want offset 5", p.BaseOffset, code(p.ErrorCode))
	}
	for i := segments; i < 2*segments; i++ {
		restored.fill("t", 0, i, i+1)
		restored.untilSealed(id, record.Offset(i))
	}
	r := manifest.NewReader(restored.bucket.Store(), manifest.Dir{Layout: restored.bucket.Layout(), Topic: "t", ID: id})
	until(t, "the new segments are merged", func() error {
		if err := r.Load(t.Context()); err != nil {
			return err
		}
		m := r.Current()
		return unless(m.End == 2*segments && len(m.Entries) < segments, fmt.Sprintf("%d entries up to offset %d", len(m.Entries), m.End))
	})
	if e := r.Current().Entries[1]; e.Next() != segments || !strings.HasPrefix(e.Key, n.bucket.Layout().Prefix()) {
		t.Errorf("the last segment of the source has become %s", e.Key)
	}
}
