package compact_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// pastWorld returns a world that writes restore points.
func pastWorld(t *testing.T) *world {
	w := newWorld(t, 1)
	w.Window = time.Hour
	w.boot()
	return w
}

func (w *world) restoreConfig(writer string) restore.Config {
	return restore.Config{Store: w.Mem, Writer: writer, Now: w.Now, Topics: func([]byte) ([]restore.Topic, error) {
		return []restore.Topic{{Name: w.Topic, ID: w.ID, Partitions: 1}}, nil
	}}
}

// valuesAt restores the log to a time, and returns its records as key=value.
func (w *world) valuesAt(at time.Time) ([]string, error) { return w.valuesIn(w.Mem, at) }

// valuesIn is valuesAt in another view of the bucket.
func (w *world) valuesIn(store objstore.Store, at time.Time) (values []string, err error) {
	ctx, cfg := w.t.Context(), w.restoreConfig(at.String())
	cfg.Store = store
	cfg.At, err = restore.FindPointInTime(ctx, w.Mem, w.Layout, at)
	w.must(err)
	plan, err := restore.Run(ctx, cfg)
	if err != nil {
		return nil, err
	}
	cache, err := remote.OpenCache(remote.CacheConfig{})
	w.must(err)
	p := plan.Partitions[0]
	var r record.Reader
	err = remote.New(remote.Config{Store: store, Dir: p.Dir, Cache: cache}).Scan(ctx, p.LogStart, p.End, func(b record.Batch) error {
		for one := range r.Records(b) {
			values = append(values, string(one.Key)+"="+string(one.Value))
		}
		return nil
	})
	return values, err
}

// Compaction has removed the value that a key had at a past time. The restore says so, and fences
// nothing. A time after the compaction works.
func TestRestoreToATimeBeforeACompactionIsRefused(t *testing.T) {
	w := pastWorld(t)
	w.put(0, "a", "old", "b", "only")
	w.upload()
	w.Step()
	before := w.Clock
	w.Step()
	w.put(0, "a", "new")
	w.upload()
	w.must(w.tryCompact())
	w.Clock = w.Clock.Add(2 * time.Minute)
	w.put(0, "c", "first")
	w.Step()
	after := w.Clock
	w.Step()
	w.put(0, "c", "second")
	w.upload()

	if got, err := w.valuesAt(before); !errors.Is(err, restore.ErrCompacted) || !strings.Contains(err.Error(), w.Topic) {
		t.Fatalf("restored %v, error %v", got, err)
	}
	w.must(manifest.CheckRoot(t.Context(), w.Mem, w.Layout))
	if got, err := w.valuesAt(after); err != nil || !slices.Equal(got, []string{"b=only", "a=new", "c=first"}) {
		t.Fatalf("restored %v, error %v", got, err)
	}
}

// A successor has compacted the log, and has deleted the segments of its source. The source's
// manifest says nothing of that. A restore to a time of the source is refused all the same, because
// its log would lack keys. It works for as long as the segments exist.
func TestRestoreToATimeBeforeASuccessorsCompactionIsRefused(t *testing.T) {
	w := pastWorld(t)
	w.put(0, "a", "old", "b", "only")
	w.upload()
	w.Step()
	before := w.Clock
	w.Step()
	w.put(0, "a", "new")
	w.upload()
	w.Step()

	plan, err := restore.Run(t.Context(), w.restoreConfig("successor"))
	w.must(err)
	w.Layout = plan.Layout
	w.log.Lead(plan.Partitions[0].FloorTerm+1, true)
	w.boot()
	w.must(w.tryCompact())
	rehearsal, err := objstore.NewOverlay(w.Mem, t.TempDir())
	w.must(err)
	if got, err := w.valuesIn(rehearsal, before); err != nil || !slices.Equal(got, []string{"a=old", "b=only"}) {
		t.Fatalf("restored %v, error %v", got, err)
	}

	w.compactAfter(2 * time.Minute) // the grace period ends
	if got, err := w.valuesAt(before); !errors.Is(err, restore.ErrCompacted) || !strings.Contains(err.Error(), w.Topic) {
		t.Fatalf("restored %v, error %v", got, err)
	}
	w.must(manifest.CheckRoot(t.Context(), w.Mem, w.Layout))
}

// A segment that compaction has replaced stays for the grace period. It must not come back: it has
// a value whose tombstone may be gone.
func TestRestoreDoesNotReviveWhatCompactionReplaced(t *testing.T) {
	w := pastWorld(t)
	w.put(0, "a", "old", "b", "only")
	w.upload()
	w.put(0, "a", "", "c", strings.Repeat("c", 100))
	w.upload()
	w.rules.JoinedBytesMax = 1
	w.must(w.tryCompact())
	w.Clock = w.Clock.Add(retention + 2*readersLag) // less than the grace period
	w.must(w.tryCompact())
	w.Step()
	at := w.Clock
	w.log.Trim(2)
	w.Step()
	if got, err := w.valuesAt(at); err != nil || len(got) != 2 || got[0] != "b=only" {
		t.Fatalf("restored %v, error %v", got, err)
	}
}
