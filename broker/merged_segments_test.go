package broker

import (
	"fmt"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A broker merges the small segments of a slow partition. Consumers then read all records from the
// bucket, and so does a restored cluster, which also still recognizes a producer's retry.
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
		until(t, "the record is in a sealed segment", func() error {
			h, err := n.parts.Get(id)
			if err != nil {
				return err
			}
			o, err := h.Offsets()
			if err != nil || o.Archived > record.Offset(i) || len(h.Sealed(record.Offset(i))) > 0 {
				return err
			}
			h.Seal()
			return fmt.Errorf("it is not: %v", n.seal())
		})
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

	restoredCfg, _ := w.restore()
	restored := openNode(t, restoredCfg)
	restored.mustHold("t", 0, segments)
	if p := restored.produce("t", 0, retried); p.ErrorCode != 0 || p.BaseOffset != 5 {
		t.Errorf("the retry got offset %d and %v, want offset 5", p.BaseOffset, code(p.ErrorCode))
	}
}
