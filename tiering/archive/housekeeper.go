package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The controller's part in the bucket, written by the controller's leader only:
//
//	metadata   the controller's state, from which a restore creates topics, users and so on
//	cut        how far the bucket holds each partition, captured in an order that fits together
//	cleanup    tail objects of dead brokers, objects of deleted topics
//
// Metadata and cuts are numbered. A number is created only once, so two leaders that overlap cannot
// both write it.

// ClusterState is the controller's state as it is stored in the bucket.
type ClusterState struct {
	Blob                         []byte
	NextProducerID, NextSchemaID int64
}

// HousekeeperConfig configures a Housekeeper.
type HousekeeperConfig struct {
	Store  objstore.Store
	Layout manifest.Layout
	// Leading returns the controller's term, and whether this broker leads it.
	Leading func() (record.LeaderEpoch, bool)
	// State returns the controller's committed state.
	State func() (ClusterState, error)
	// Ends returns how far the bucket holds each tiered partition of a class, in an order that does not
	// depend on chance. It is called once per class. An end must be confirmed by the bucket
	// (Tails.Confirmed). It is EndUnknown if its leader has confirmed nothing since it started.
	Ends func(ctx context.Context, class manifest.Class) ([]manifest.CutEnd, error)
	// Live returns the tail series of the brokers that are known to be up.
	Live func() []manifest.Series
	// Gone reports that a node was removed from the cluster; nil: every node that is not live was
	// removed. A series is dead if it is not live, and its node is gone or has claimed a later series.
	// Otherwise its broker may only be unreachable, and still write.
	Gone func(node int32) bool
	// Untiered: see TailsConfig.
	Untiered func(record.PartitionID) bool
	// TopicGrace is how long a deleted topic's objects are kept. 0 is a day.
	TopicGrace time.Duration
	// Window is how long restore points are kept; with 0 none are written. Start returns the log start
	// that the bucket has stored for a partition.
	Window time.Duration
	Start  func(record.PartitionID) record.Offset
	// Least, if not nil, returns lower bounds of TopicGrace and Window, which may change.
	Least func() Periods
	// TailGrace: see TailsConfig.Grace. 0 is one minute.
	TailGrace time.Duration
	// CleanupEvery is the pause between two cleanups. 0 is 30 s.
	CleanupEvery time.Duration
	Now          func() time.Time
}

// EndUnknown is the end of a partition if it is not known how far the bucket holds it. It is below
// every offset.
const EndUnknown = record.Offset(-1)

const (
	defaultTopicGrace   = 24 * time.Hour
	defaultCleanupEvery = 30 * time.Second
	// numberedKeep is how many cuts and metadata objects are kept.
	numberedKeep = 16
	// deadTailsMax bounds how many tail objects of a dead series are known at a time, and
	// tailsPerLoadMax how many one cleanup reads.
	deadTailsMax, tailsPerLoadMax = liveTailsMax, 256
)

// Housekeeper writes cluster metadata and cuts, and deletes what dead brokers and deleted topics
// left, while this broker leads the controller. Save, CleanUp and Reap have one caller each.
// They may run next to each other, so that no delete delays the next metadata or cut.
type Housekeeper struct {
	cfg HousekeeperConfig
	// saved has the series in the newest metadata. It is nil unless the last Save has stored them.
	saved atomic.Pointer[[]manifest.Series]

	// These fields belong to Save.
	epoch   record.LeaderEpoch
	loaded  bool
	meta    manifest.Metadata // newest known; Number 0 if there is none
	cut     manifest.Cut
	series  []manifest.Series // as last listed
	listed  time.Time
	history history

	// These fields belong to CleanUp.
	cleanedUp time.Time
	claimed   []manifest.Series               // saved, as this cleanup found it
	dead      map[manifest.Series]*seriesTrim // looked up by key only

	// These fields belong to Reap. reapRefused is when the bucket refused to delete the objects of a
	// deleted topic.
	reapRefused time.Time
	reaper      Reaper
}

// NewHousekeeper returns a Housekeeper that has read nothing.
func NewHousekeeper(cfg HousekeeperConfig) *Housekeeper {
	if cfg.TopicGrace == 0 {
		cfg.TopicGrace = defaultTopicGrace
	}
	if cfg.TailGrace == 0 {
		cfg.TailGrace = defaultTailGrace
	}
	if cfg.CleanupEvery == 0 {
		cfg.CleanupEvery = defaultCleanupEvery
	}
	return &Housekeeper{cfg: cfg, dead: map[manifest.Series]*seriesTrim{}, reaper: Reaper{Store: cfg.Store, Layout: cfg.Layout}}
}

// RunOnce is Save and then CleanUp, for a caller with one goroutine.
func (k *Housekeeper) RunOnce(ctx context.Context) error {
	if err := k.Save(ctx); err != nil {
		return err
	}
	return k.CleanUp(ctx)
}

// Save writes metadata, a cut and a restore point if they changed. Call it once a second.
func (k *Housekeeper) Save(ctx context.Context) error {
	var saved *[]manifest.Series
	defer func() { k.saved.Store(saved) }()
	epoch, leading := k.cfg.Leading()
	// Another leader may write the next numbers, so read them again after winning a term.
	if !leading {
		k.loaded = false
		return nil
	}
	if !k.loaded || k.epoch != epoch {
		if err := k.load(ctx, epoch); err != nil {
			return err
		}
	}
	// Metadata first: the cut names the metadata that it belongs to.
	if err := k.writeMetadata(ctx); err != nil {
		return err
	}
	previous := k.cut.Ends
	if err := k.writeCut(ctx); err != nil {
		return err
	}
	if err := k.writePoint(ctx, previous); err != nil {
		return err
	}
	saved = new(k.meta.Series)
	return nil
}

// load reads the newest metadata and cut after this broker won a term, or after a write that
// failed.
func (k *Housekeeper) load(ctx context.Context, epoch record.LeaderEpoch) error {
	// Neither exists in a new cluster. The first write then gets number 1.
	meta, err := manifest.NewestMetadata(ctx, k.cfg.Store, k.cfg.Layout)
	if err != nil && !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	cut, err := manifest.NewestCut(ctx, k.cfg.Store, k.cfg.Layout)
	if err != nil && !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	k.meta, k.cut, k.history.last = manifest.Metadata{}, manifest.Cut{}, nil
	if meta != nil {
		k.meta = *meta
	}
	if cut != nil {
		k.cut = *cut
	}
	// A leader with a higher term has written already, so this broker's leadership is over.
	if max(k.meta.Epoch, k.cut.Epoch) > epoch {
		return fmt.Errorf("%w: cluster metadata of controller epoch %d, this is %d", manifest.ErrFenced, max(k.meta.Epoch, k.cut.Epoch), epoch)
	}
	k.epoch, k.loaded = epoch, true
	return nil
}

// writeMetadata writes the controller's state if it differs from the newest metadata.
func (k *Housekeeper) writeMetadata(ctx context.Context) error {
	state, err := k.cfg.State()
	if err != nil {
		return fmt.Errorf("read cluster state: %w", err)
	}
	series, err := k.listSeries(ctx)
	if err != nil {
		return err
	}
	// Nothing changed since the newest metadata, which the bucket keeps.
	if k.meta.Number > 0 && bytes.Equal(state.Blob, k.meta.Blob) && slices.Equal(series, k.meta.Series) &&
		state.NextProducerID == k.meta.NextProducerID && state.NextSchemaID == k.meta.NextSchemaID {
		return nil
	}
	m := manifest.Metadata{
		Header: k.cfg.Layout.Header(), Number: k.meta.Number + 1, Epoch: k.epoch, Created: k.cfg.Now().UnixMilli(),
		Series: series, NextProducerID: state.NextProducerID, NextSchemaID: state.NextSchemaID, Blob: state.Blob,
	}
	if err := k.create(ctx, k.cfg.Layout.Metadata(m.Number), m.AppendTo(nil)); err != nil {
		return fmt.Errorf("write cluster metadata %d: %w", m.Number, err)
	}
	k.meta = m
	return k.dropOld(ctx, m.Number, k.cfg.Layout.Metadata)
}

// listSeries returns the tail series that brokers have claimed. It reads the list if a live series
// is missing in the last one, and every CleanupEvery.
func (k *Housekeeper) listSeries(ctx context.Context) ([]manifest.Series, error) {
	now := k.cfg.Now()
	known := func(s manifest.Series) bool { return slices.Contains(k.series, s) }
	// A broker claims its series before it writes to it, so a live series that is not listed is a new
	// claim.
	if k.listed.IsZero() || now.Sub(k.listed) >= k.cfg.CleanupEvery || slices.ContainsFunc(k.cfg.Live(), func(s manifest.Series) bool { return !known(s) }) {
		list, err := manifest.ListSeries(ctx, k.cfg.Store, k.cfg.Layout)
		if err != nil {
			return nil, err
		}
		k.series, k.listed = list, now
	}
	return k.series, nil
}

// create stores a numbered object. After a failure or a conflict the next run reads the newest
// numbers again; load then finds a leader with a higher term.
func (k *Housekeeper) create(ctx context.Context, key string, body []byte) error {
	found, err := manifest.Create(ctx, k.cfg.Store, key, body)
	if err != nil {
		// The object may have been stored, although the reply was lost.
		k.loaded = false
		return err
	}
	if found {
		k.loaded = false
		return manifest.ErrConflict
	}
	return nil
}

// writeCut writes how far the bucket holds each partition, if that changed.
func (k *Housekeeper) writeCut(ctx context.Context) error {
	c := manifest.Cut{
		Header: k.cfg.Layout.Header(), Number: k.cut.Number + 1, Epoch: k.epoch,
		Created: k.cfg.Now().UnixMilli(), Metadata: k.meta.Number,
	}
	// Logs refer to each other: transactions to records and group offsets, group offsets to records. A
	// log that refers to others is captured before them. Each call of Ends asks all leaders again, so
	// an end is at least as new as those of the classes before it.
	for _, class := range []manifest.Class{manifest.ClassTransactions, manifest.ClassGroups, manifest.ClassData} {
		ends, err := k.cfg.Ends(ctx, class)
		if err != nil {
			return fmt.Errorf("capture bucket ends: %w", err)
		}
		c.Ends = append(c.Ends, k.notBefore(ends)...)
	}
	if k.cut.Number > 0 && k.cut.Metadata == c.Metadata && slices.Equal(c.Ends, k.cut.Ends) {
		return nil
	}
	// A cluster that was restored from this bucket is another incarnation, and ends this one's writes.
	if err := manifest.CheckRoot(ctx, k.cfg.Store, k.cfg.Layout); err != nil {
		return err
	}
	if err := k.create(ctx, k.cfg.Layout.Cut(c.Number), c.AppendTo(nil)); err != nil {
		return fmt.Errorf("write cut %d: %w", c.Number, err)
	}
	k.cut = c
	return k.dropOld(ctx, c.Number, k.cfg.Layout.Cut)
}

// notBefore returns the ends for the next cut. None is lower than in the cut before.
func (k *Housekeeper) notBefore(ends []manifest.CutEnd) []manifest.CutEnd {
	before := make(map[record.PartitionID]record.Offset, len(k.cut.Ends))
	for _, e := range k.cut.Ends {
		before[e.Partition] = e.End
	}
	kept := make([]manifest.CutEnd, 0, len(ends))
	for _, e := range ends {
		// A broker that has just started has confirmed little, but the bucket still holds what was
		// confirmed earlier.
		if end, ok := before[e.Partition]; ok {
			e.End = max(e.End, end)
		}
		// If neither cut knows an end, leave the partition out, like one that was created after the cut.
		if e.End != EndUnknown {
			kept = append(kept, e)
		}
	}
	return kept
}

// dropOld deletes the one number that leaves the range of kept ones. Readers use the highest
// number, so a lower one that a delayed write creates again has no effect.
func (k *Housekeeper) dropOld(ctx context.Context, n uint64, key func(uint64) string) error {
	if n <= numberedKeep {
		return nil
	}
	return objstore.DeleteIfAllowed(ctx, k.cfg.Store, key(n-numberedKeep))
}

// CleanUp deletes the tail objects of dead series and old restore points, every
// CleanupEvery. An error in one does not stop the others. Call it once a second.
func (k *Housekeeper) CleanUp(ctx context.Context) error {
	// Only a leader whose metadata are in the bucket may delete.
	saved := k.saved.Load()
	if _, leading := k.cfg.Leading(); !leading || saved == nil || k.cfg.Now().Sub(k.cleanedUp) < k.cfg.CleanupEvery {
		return nil
	}
	k.claimed, k.cleanedUp = *saved, k.cfg.Now()
	var faults []error
	live := k.cfg.Live()
	for _, s := range k.claimed {
		// The broker lives, or may only be unreachable. Only its own trim deletes its tail objects then.
		if slices.Contains(live, s) || !k.over(s) {
			delete(k.dead, s)
			continue
		}
		if err := k.retire(ctx, s); err != nil {
			faults = append(faults, fmt.Errorf("retire series %s: %w", s, err))
		}
	}
	return errors.Join(append(faults, k.expireHistory(ctx))...)
}

// Reap deletes the objects of deleted topics, if this broker leads the controller. That can take
// minutes, for which metadata and cuts must not wait. So Reap may run at the same time as Save.
func (k *Housekeeper) Reap(ctx context.Context, atOnce parallel.Func) error {
	now := k.cfg.Now()
	// Until this leader has saved its metadata, the newest ones in the bucket may still name the topic.
	if _, leading := k.cfg.Leading(); !leading || k.saved.Load() == nil || now.Sub(k.reapRefused) < objstore.RefusedPause {
		return nil
	}
	k.reaper.AtOnce = atOnce
	_, err := k.reaper.Run(ctx, k.cfg.periods().Grace)
	if errors.Is(err, objstore.ErrDeleteRefused) {
		k.reapRefused = now
		return nil
	}
	return err
}

// over reports whether no broker will write to a series that is not known to be live.
func (k *Housekeeper) over(s manifest.Series) bool {
	return k.cfg.Gone == nil || k.cfg.Gone(s.Node) || k.later(s)
}

// later reports whether the series' node has claimed a later one. A node claims a series when it
// starts, so the process that wrote the earlier one has ended.
func (k *Housekeeper) later(s manifest.Series) bool {
	return slices.ContainsFunc(k.claimed, func(o manifest.Series) bool { return o.Node == s.Node && o.Boot > s.Boot })
}

// damagedEvery is how often a tail object that cannot be decoded is read and reported again.
const damagedEvery = time.Hour

// retire deletes the covered tail objects of a dead series, and the claim of the series once it has
// none left.
func (k *Housekeeper) retire(ctx context.Context, s manifest.Series) error {
	t := k.dead[s]
	// The broker itself, or the last controller, may have trimmed the series. Continue from its newest
	// tail manifest.
	if t == nil {
		t = newSeriesTrim(k.cfg.Store, k.cfg.Layout, s, k.cfg.TailGrace)
		if err := t.follow(ctx); err != nil {
			return err
		}
		k.dead[s] = t
	}
	if k.cfg.Now().Sub(t.refused) < objstore.RefusedPause {
		return nil
	}
	// A damaged object ends what is known of the series. The objects before it can still be retired, so
	// the damage is reported only after that.
	more, damage := k.loadDead(ctx, t)
	if damage != nil && t.damaged.IsZero() {
		return damage
	}
	// Read all objects first. Otherwise each part of them costs a look at every partition's manifest.
	if more {
		return nil
	}
	untiered := func(id record.PartitionID) (record.Offset, bool) { return untieredEnd(k.cfg.Untiered, id) }
	if err := t.runOnce(ctx, untiered, t.cur.End, true); err != nil {
		if errors.Is(err, manifest.ErrFenced) {
			delete(k.dead, s) // another controller wrote a tail manifest; read it in the next run
		}
		return errors.Join(damage, err)
	}
	// Keep the claim while objects are damaged, needed, or retired but not deleted yet.
	if !t.damaged.IsZero() || len(t.live) > 0 || t.cur.RetiredFrom < t.cur.First {
		return damage
	}
	if err := k.forgetSeries(ctx, t); !errors.Is(err, objstore.ErrDeleteRefused) {
		return err
	}
	t.refused = k.cfg.Now()
	return nil
}

// loadDead reads the next tail objects of a dead series. It is not known which records a damaged
// object has, so that and all later ones are kept until an operator has decided.
func (k *Housekeeper) loadDead(ctx context.Context, t *seriesTrim) (more bool, _ error) {
	now := k.cfg.Now()
	// The object was damaged a short time ago. Reading it in every run would only repeat the error.
	if now.Sub(t.damaged) < damagedEvery {
		return false, nil
	}
	t.damaged = time.Time{}
	more, err := t.loadTails(ctx)
	if errors.Is(err, manifest.ErrCorrupt) {
		t.damaged = now
		return false, fmt.Errorf("%w; put back a sound version of it or, if there is none, delete it: only records that no broker has any more are lost", err)
	}
	return more, err
}

// forgetSeries deletes the claim of a series that has no tail objects left. The highest claim of
// each node is kept forever, so that no later process can use the same series again.
func (k *Housekeeper) forgetSeries(ctx context.Context, t *seriesTrim) error {
	s := t.cur.Series
	// Without Gone, the writer may only be unreachable, and may still close its gap.
	if k.cfg.Gone != nil || k.later(s) {
		if err := t.deleteBeyond(ctx); err != nil {
			return err
		}
	}
	// Keep the node's highest claim.
	if !k.later(s) {
		return nil
	}
	info, err := k.cfg.Store.Head(ctx, k.cfg.Layout.SeriesKey(s))
	if errors.Is(err, objstore.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	now, err := k.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	// A broker that has just claimed a series is not in Live yet.
	if now.Sub(info.LastModified) < seriesAgeMin {
		return nil
	}
	left, err := k.cfg.Store.List(ctx, k.cfg.Layout.TailPrefix(s), "", forgetObjectsMax)
	if err != nil {
		return err
	}
	// What is left are tail manifests, and objects that the bucket once refused to delete. The claim
	// goes last: without it a crash would leave them for good.
	for _, o := range left.Objects {
		if err := k.cfg.Store.Delete(ctx, o.Key); err != nil {
			return err
		}
	}
	if left.More {
		return nil
	}
	if err := k.cfg.Store.Delete(ctx, k.cfg.Layout.SeriesKey(s)); err != nil {
		return err
	}
	delete(k.dead, s)
	return nil
}

// forgetObjectsMax bounds the deletes for one series in one cleanup.
const forgetObjectsMax = 200

// seriesAgeMin is how old a claim must be before it can be deleted.
const seriesAgeMin = 10 * time.Minute
