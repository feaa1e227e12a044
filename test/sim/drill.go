package sim

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strconv"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/restored"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// drill rehearses a restore from the live bucket while the cluster runs, through the two stores
// that 'restore --drill' uses: an objstore.Overlay on an objstore.ReadOnly. Then it reads the
// restored logs. The drill's broker and its report are left to the tests of package drill.
func drill(ctx context.Context, t *task) {
	w, source := t.w, t.w.active
	began, confirmed := w.now, map[record.PartitionID]record.Offset{}
	for _, p := range w.parts {
		confirmed[p.id] = p.confirmed
	}
	bucket := objstore.NewReadOnly(w.bucketFor(bucketUser{pass: t.passQuickly}), 0)
	var store objstore.Store = bucket
	var err error
	if !w.cfg.DrillWithoutOverlay {
		store, err = objstore.NewOverlay(bucket, filepath.Join(w.cfg.DrillDir, strconv.Itoa(slices.Index(w.tasks, t))))
	}
	cache, errCache := remote.OpenCache(remote.CacheConfig{})
	if err := errors.Join(err, errCache); err != nil {
		w.violate(sane, "prepare a drill: %v", err)
		return
	}
	found, err := restored.Run(ctx, restored.Config{Cache: cache, Metadata: fullMetadata,
		Restore: restore.Config{Store: store, ClusterID: w.ids.cluster, Writer: "drill", Now: w.clock,
			Topics: func([]byte) ([]restore.Topic, error) { return w.restoreTopics(), nil }}})
	for i := 0; err == nil && i < len(found.Plan.Partitions); i++ {
		p := &found.Plan.Partitions[i]
		m := w.model(p.Dir.ID)
		if p.Fork < confirmed[m.id] && !source.zombie {
			w.violate(held, "%d: a drill restored to %d, the bucket had confirmed %d before it began", m.slot, p.Fork, confirmed[m.id])
		}
		err = remote.New(remote.Config{Store: store, Dir: p.Dir, Cache: cache}).Scan(ctx, p.LogStart, p.Fork, func(b record.Batch) error {
			if !b.Control() && !source.zombie { // a restore may replace markers
				m.shown(w, cold, "a drill", b)
			}
			return nil
		})
	}
	w.say("a drill ends after %s: %v", w.now.Sub(began), err)
	switch writes := bucket.Usage().Writes; {
	case writes > 0:
		w.violate(readOnly, "a drill tried %d writes to the bucket", writes)
	case err == nil:
		w.drills++
	case !w.disturbedSince(began) && !source.zombie && !errors.Is(err, restore.ErrNothing):
		w.violate(working, "a drill with a healthy bucket: %v", err)
	}
}
