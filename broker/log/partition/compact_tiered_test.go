package partition

import (
	"bytes"
	"slices"
	"testing"

	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// A damaged segment is not filled with batches that were compacted in the bucket, where one hole
// stands for several entries. The segment leaves the disk instead.
func TestDamageIsNotMendedFromACompactedBucket(t *testing.T) {
	w := newWorld(t)
	b := &bucket{}
	w.remote, w.budget = b, NewBudget(1<<30, 1)
	w.settings.Tiered = true
	w.open()
	for range 3 {
		for range 6 {
			w.append(w.batch(2, 900, nil))
		}
		w.write(true)
	}
	b.archive(t, w.p)
	w.step()
	want := w.readAll(12)
	first := &b.segments[0]
	for i, raw := range first.batches {
		old := record.Batch(raw)
		first.batches[i] = record.NewHole(old.BaseOffset(), old.NextOffset(), old.Epoch())
	}
	in := w.p.segments.Segments()[0]
	rot(t, w.mem, w.p.segments.Path(in), in.Bytes-3000)
	if err := mended(t, w.p); err != nil || w.offsets().LocalLogStart != in.Next {
		t.Fatalf("repair: %v; the disk begins at %d, want %d", err, w.offsets().LocalLogStart, in.Next)
	}
	if got := w.readAll(0); !slices.EqualFunc(got, slices.Concat(first.batches, want), bytes.Equal) {
		t.Errorf("the log has %d other batches", len(got))
	}
}

// Compaction in the bucket ends where the disk begins, and the disk of a tiered topic never counts
// as settled.
func TestTieredCompactionEndsAtTheDisk(t *testing.T) {
	k := newKeyed(t, 1)
	k.world.open()
	k.work(100)
	k.endAll()
	k.write(true)
	k.compact()
	k.settings.DeleteRetention = 0
	k.p.Configure(k.settings)
	if k.p.Settled() == 0 {
		t.Fatal("the local topic is not settled")
	}
	b := &bucket{}
	k.settings.Tiered, k.settings.LocalRetentionBytes = true, 0
	k.p.SetRemote(b)
	k.p.Configure(k.settings)
	b.archive(t, k.p)
	k.step()
	if end, settled := k.p.ForTieredCompaction().End, k.p.Settled(); end != 0 || k.p.Trimmed() != 0 || settled != 0 {
		t.Errorf("with all on the disk: end %d, trimmed %d, settled %d", end, k.p.Trimmed(), settled)
	}
	k.retain()
	if end, want := k.p.ForTieredCompaction().End, k.offsets().LocalLogStart; want == 0 || end != want || k.p.Trimmed() != want {
		t.Errorf("end %d, trimmed %d, want %d", end, k.p.Trimmed(), want)
	}
}

// A topic with a table can get cleanup.policy=compact from a changed default of the cluster, which
// no check refuses. Its records and its local retention must stay as they are.
func TestTopicWithTableIsNotCompactedInBucket(t *testing.T) {
	w := newWorld(t)
	w.settings, _ = topicconfig.Parse(map[string]string{
		"remote.storage.enable": "true", "tidewater.iceberg.mode": "key_value", "cleanup.policy": "compact",
	})
	w.open()
	if w.p.Compacted() || w.settings.LocalRetention != w.settings.Retention {
		t.Errorf("compacted: %v, local retention: %v", w.p.Compacted(), w.settings.LocalRetention)
	}
}
