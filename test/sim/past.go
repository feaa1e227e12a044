package sim

import (
	"bytes"
	"context"
	"slices"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/restored"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// pastWindow is the restore window of a history with Config.PastEvery, and how far back its
// restores go.
const pastWindow = 3 * time.Second

// window returns the restore window of the brokers, 0 if they write no restore points.
func (c *Config) window() time.Duration {
	if c.PastEvery == 0 {
		return 0
	}
	return pastWindow
}

// restorePast restores a copy of the bucket to a random past time, and checks the result. The
// history itself goes on undisturbed.
func (w *world) restorePast(ctx context.Context) {
	if w.closing || w.restoring || w.restores > 0 {
		return // the reference logs follow the restored cluster from here on
	}
	w.after(w.cfg.PastEvery, func() { w.restorePast(ctx) })
	store, err := w.copyBucket(ctx)
	if err != nil {
		w.violate(held, "copy the bucket: %v", err)
		return
	}
	at, err := restore.FindPointInTime(ctx, store, w.active.layout, w.now.Add(-w.millis(0, int(pastWindow.Milliseconds()))))
	if err != nil {
		return // the cluster had no point yet
	}
	var found *restored.Cluster
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err == nil {
		found, err = restored.Run(ctx, restored.Config{Cache: cache, Fault: w.cfg.Restore,
			Metadata: fullMetadata,
			Restore: restore.Config{Store: store, ClusterID: w.ids.cluster, Writer: "past", Now: w.clock, At: at,
				Topics: func([]byte) ([]restore.Topic, error) { return w.restoreTopics(), nil }}})
	}
	if err == nil {
		w.say("restored a copy to a past time")
		err = w.checkPast(ctx, store, cache, found.Plan)
	}
	if err != nil {
		w.violate(held, "restore to a past time: %v", err)
	}
}

func (w *world) copyBucket(ctx context.Context) (objstore.Store, error) {
	to := objstore.NewMem(w.clock)
	return to, eachObject(ctx, w.backingStore.Mem, func(key string, body []byte) error { return to.Put(ctx, key, bytes.Clone(body)) })
}

// checkPast checks that each transaction with a visible batch was committed by its writer, and that
// all its batches are visible which the bucket has.
func (w *world) checkPast(ctx context.Context, store objstore.Store, cache *remote.Cache, plan *restore.Plan) error {
	shown, logs := map[batchKey]bool{}, map[int32]*restore.Partition{}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		slot, open := w.model(p.Dir.ID).slot, map[int64][]batchKey{}
		logs[slot] = p
		err := remote.New(remote.Config{Store: store, Dir: p.Dir, Cache: cache}).Scan(ctx, p.LogStart, p.End, func(b record.Batch) error {
			if !b.Control() {
				open[b.ProducerID()] = append(open[b.ProducerID()], batchKey{slot, batchIDOf(b)})
				return nil
			}
			commit, _, err := partition.Outcome(b)
			for _, at := range open[b.ProducerID()] {
				shown[at] = commit
			}
			delete(open, b.ProducerID())
			return err
		})
		if err != nil {
			return err
		}
	}
	for _, x := range w.transactions.all {
		if !slices.ContainsFunc(x.wrote, func(at batchKey) bool { return shown[at] }) {
			continue
		}
		if x.asked == 0 || x.aborted > 0 {
			w.violate(abortedRead, "a restore to a past time shows transaction %d of %s, which was not committed", x.number, x.producer.id)
		}
		for _, at := range x.wrote {
			p, log := logs[at.slot], w.parts[at.slot].referenceLog
			if p == nil || shown[at] {
				continue
			}
			// The batch may have been deleted, or may not have reached the bucket.
			base := log.batches[log.at[at.name]].base
			missing := slices.ContainsFunc(p.Missing, func(s manifest.Span) bool { return base >= s.Start })
			named := slices.ContainsFunc(plan.Lost, func(l manifest.LostPart) bool { return l.Topic == p.Dir.Topic && l.Partition == p.Dir.ID.Partition })
			if base >= p.LogStart && !missing && (base < p.Fork+record.Offset(p.Later) && !(named && w.shape.DeleteEvery > 0) || !named) {
				w.violate(torn, "a restore to a past time shows transaction %d of %s without its batch at offset %d of partition %d, "+
					"which ends at %d with %d later offsets",
					x.number, x.producer.id, base, at.slot, p.Fork, p.Later)
			}
		}
	}
	return nil
}
