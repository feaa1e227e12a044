package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/restored"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// incarnationTaken runs when a new root object is stored. It turns the active cluster into a
// zombie, and fixes the confirmed bucket ends that the restore must reach.
func (w *world) incarnationTaken() {
	for _, t := range w.parts {
		t.frozen = t.confirmed
	}
	if w.active != nil {
		w.active.zombie = true
	}
}

// lose abandons the active cluster and schedules a restore. If stays is set, the old brokers keep
// running as zombies. Otherwise they are killed and their data is lost.
func (w *world) lose(stays bool) {
	numbers, err := manifest.Numbers(context.Background(), w.backingStore.Mem, w.active.layout.MetadataPrefix(), 1)
	if w.restoring || err != nil || len(numbers) == 0 {
		return // a restore is running, or the bucket has no metadata to restore from yet
	}
	if w.mounts.from != nil && (stays || !w.mounts.abandon()) {
		return
	}
	w.restoring = true
	w.say("the directory of incarnation %d is lost, its broker stays: %t", w.active.layout.Incarnation, stays)
	if stays {
		w.stats.Zombies++
	} else {
		w.active.lose()
	}
	w.after(w.millis(10, 400), func() { w.tryRestore(context.Background()) })
}

// errDied means that a process crashed, or did not respond in time.
var errDied = errors.New("the restoring process died")

// tryRestore restores the cluster from the bucket and starts it. It retries after a failure.
func (w *world) tryRestore(ctx context.Context) {
	c, err := w.restore(ctx)
	if w.failed() {
		return
	}
	if err != nil {
		w.say("restore: %v", err)
		w.after(w.millis(200, 800), func() { w.tryRestore(ctx) })
		return
	}
	old := w.active
	w.active, w.restoring = c, false
	w.restores++
	w.stats.Restores++
	w.say("restored as incarnation %d", c.layout.Incarnation)
	w.checkTableHeld(ctx)
	// Keep writing to the zombie cluster. The audit checks that none of these records survive.
	if !old.lost && !w.closing {
		p := w.newProducer(w.rng.IntN(w.shape.Partitions), false)
		p.cluster = old
	}
	replaced(ctx, old)
	c.boot()
	c.leavePast()
}

// restore does the work of `tidewater restore`, and returns the new cluster, not yet started. It
// may crash at any bucket call.
func (w *world) restore(ctx context.Context) (c *cluster, err error) {
	fuse := 0
	if !w.closing && w.rng.IntN(3) == 0 {
		fuse = 1 + w.rng.IntN(60)
	}
	bucket := w.bucketFor(bucketUser{touch: func(objstore.Call, bool) {
		if fuse--; fuse == 0 {
			panic(errDied)
		}
	}, pass: func(d time.Duration) { w.runUntil(w.now.Add(d)) }})
	defer func() {
		if r := recover(); r == errDied {
			err = errDied
		} else if r != nil {
			panic(r)
		}
	}()
	cache, err := remote.OpenCache(remote.CacheConfig{FS: disk.NewMem(diskBytes), Dir: "cache", BytesMax: 64 << 10, FreeBytesMin: 1})
	if err != nil {
		return nil, err
	}
	// A restore copies the catalog's pointers, so it must fail rather than follow a bucket move.
	store, err := bucket.locate(ctx)
	if err != nil {
		return nil, err
	}
	keep := w.cfg.KeepPartial || w.active.handover.complete
	// As in offline.Promote, transactions continue only if no log is lost.
	keepOpen := w.active.handover.complete && len(w.tiered()) == len(w.topics)
	found, err := restored.Run(ctx, restored.Config{Cache: cache, KeepPartial: keep, KeepOpen: keepOpen,
		Fault: w.cfg.Restore, Metadata: fullMetadata, Restore: restore.Config{
			Store: store, ClusterID: w.ids.cluster, Writer: fmt.Sprintf("restore %016x", w.rng.Uint64()), Now: w.clock,
			Fence: func(ctx context.Context, l manifest.Layout, _ []byte) error {
				tables, err := w.newCatalog(store, l)
				if err != nil || w.shape.External {
					return err
				}
				return tables.TakeOver(ctx, tableIdent())
			},
			Topics: func([]byte) ([]restore.Topic, error) { return w.restoreTopics(), nil },
		}})
	if err != nil {
		if errors.Is(err, restore.ErrNothing) || errors.Is(err, manifest.ErrCorrupt) {
			w.violate(held, "restore: %v", err)
		}
		return nil, err
	}
	// Crash after the restore is complete in the bucket, but before its report is read. The next
	// restore must report the same losses.
	if n := w.shape.UnreadShare; n > 0 && !w.closing && w.rng.IntN(10) < n {
		return nil, errDied
	}
	w.applyPlan(found, keepOpen)
	c = w.newCluster(found.Plan.Layout, found.Partitions)
	c.keptOpen = keepOpen
	return c, nil
}

// restoreTopics returns the topics that a restore brings back.
func (w *world) restoreTopics() (topics []restore.Topic) {
	for _, t := range w.tiered() {
		topics = append(topics, restore.Topic{Name: t.name, ID: t.id, Partitions: t.partitions})
	}
	return topics
}

// fullMetadata implements restored.Config.Metadata.
func fullMetadata([]byte) (restored.Metadata, error) {
	return restored.Metadata{Has: func(string, int32) bool { return true }}, nil
}

// applyPlan checks the result of a restore against the models, and then cuts them back to it.
func (w *world) applyPlan(found *restored.Cluster, keptOpen bool) {
	plan := found.Plan
	if plan.NextProducerID < w.nextPID {
		w.violate(once, "restored producer ids begin at %d, %d were handed out", plan.NextProducerID, w.nextPID)
	}
	w.nextPID = plan.NextProducerID
	if !keptOpen { // otherwise the transactions must end as if nothing had happened
		w.transactions.markAtRisk(w)
	}
	w.transactions.report(w, plan.Lost)
	if found.Forgotten > 0 {
		w.violate(torn, "__transaction_state lacks the partitions of some transactions up to %d", found.Forgotten)
	}
	for _, t := range w.parts {
		if !t.topic.tiered {
			t.emptied(w)
		}
	}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		w.say("partition %d restored as [%d, %d), of it %d offsets from tails", p.Dir.ID.Partition, p.LogStart, p.End, p.TailRecords)
		known := record.Offset(0) // where the restored producer state begins
		t, first := w.model(p.Dir.ID), w.firstHeld(p)
		if len(p.Snapshot) == 0 {
			known = first
		}
		markers := t.ends(w, p)
		t.followAborts(w, plan, p, p.End-record.Offset(len(markers)))
		t.cut(w, known, p.LogStart, p.End, markers)
		t.first, t.floor, t.forgot = first, p.FloorTerm, p.LacksProducers()
	}
	switch {
	case keptOpen:
		if slices.ContainsFunc(w.parts, func(t *model) bool { return t.lso < t.hw }) {
			w.keptOpen++
		}
	case w.cfg.KeepPartial:
		w.transactions.restored(w)
	default:
		w.transactions.checkAtomic(w)
	}
}

// ends returns the markers that restores have appended to a log since its last leader. They come
// from this restore, or from an earlier one that crashed after it completed its incarnation. Their
// epochs are higher than that of any leader, which identifies them.
func (t *model) ends(w *world, p *restore.Partition) (markers [][]byte) {
	highest := t.floor
	for term := range w.active.ledgers[p.Dir.ID].leaders {
		highest = max(highest, record.LeaderEpoch(term))
	}
	at := slices.IndexFunc(p.Epochs, func(e logio.EpochStart) bool { return e.Epoch > highest })
	if at < 0 {
		return nil
	}
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err == nil {
		log := remote.New(remote.Config{Store: w.backingStore.Mem, Dir: p.Dir, Cache: cache})
		err = log.Scan(context.Background(), p.Epochs[at].Start, p.End, func(b record.Batch) error {
			markers = append(markers, slices.Clone(b))
			return nil
		})
	}
	if err != nil {
		w.violate(held, "read the markers of a restored partition: %v", err)
	}
	return markers
}

// firstHeld returns the offset from which the bucket has all records of a restored partition: the
// end of the last gap, or the first offset if there is no gap.
func (w *world) firstHeld(p *restore.Partition) record.Offset {
	r := manifest.NewReader(w.backingStore.Mem, p.Dir)
	if err := r.Load(context.Background()); err != nil {
		w.violate(held, "restored partition has no manifest: %v", err)
		return 0
	}
	m := r.Current()
	next := m.End
	for i := len(m.Entries) - 1; i >= 0; i-- {
		if m.Entries[i].Next() != next {
			return next
		}
		next = m.Entries[i].Base
	}
	// Without a gap the restore reads the log from its first record on.
	return m.First()
}

// checkTableHeld checks that the table is not ahead of what the bucket holds of the active
// incarnation.
func (w *world) checkTableHeld(ctx context.Context) {
	if w.restoring {
		return // the active incarnation is about to change
	}
	t, err := w.tables.LoadTable(ctx, tableIdent())
	if err != nil {
		return // the table does not exist yet
	}
	o, err := snapshot.ParseOffsets(t.Metadata.Properties()[snapshot.PropertyOffsets])
	if err != nil {
		w.violate(rows, "read the table's offsets: %v", err)
		return
	}
	if w.shape.External && o.Owner.Incarnation != uint64(w.active.layout.Incarnation) {
		return // the old cluster may commit until the new one has fenced it
	}
	for _, p := range w.parts[:w.shape.Partitions] {
		m, ok := o.Marks[p.slot]
		if !ok {
			continue
		}
		if end := w.held(ctx, w.active.layout, p.id); m.End > end {
			w.violateUnlessBlind(past, "%d: the table ends at %d, but the bucket ends at %d", p.slot, m.End, end)
		}
	}
}
