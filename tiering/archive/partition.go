package archive

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// segmentsPerRunMax bounds how many objects one manifest adds, and so how long one RunOnce takes.
const segmentsPerRunMax = 4

// One run of the archive of a partition. Each step makes the next one safe, so a crash at any point
// loses nothing:
//
//	lead       open the manifests for the term        a newer leader's manifest fences this one
//	upload     store the sealed segments              crash here: orphans, deleted by Scrub
//	commit     write a manifest that names them       crash here: the next run announces it
//	announce   read it back, check its objects,
//	           then commit its end in the log         from here on the local segments may be deleted
//	merge      name a merged segment instead of small ones (merge.go)
//	rewrite    name compacted segments instead of the old ones (rewrite.go)
//	collect    delete objects that were retired a grace period ago

// Faults are planted by tests and the simulation, to prove that their checks find them.
type Faults struct {
	// TrimBeforeChecked reports a segment as archived before its manifest was written and read back.
	TrimBeforeChecked bool
	// ReuseTailSeries lets a restarted broker overwrite the tail objects that it wrote before the
	// restart.
	ReuseTailSeries bool
	// OverwriteManifest overwrites a manifest that another leader wrote.
	OverwriteManifest bool
	// ConfirmOutOfOrder reports the records of a tail object as stored while an earlier one is missing.
	ConfirmOutOfOrder bool
}

// Config of a Partition.
type Config struct {
	Store  objstore.Store
	Dir    manifest.Dir
	Source Source
	// Name is unique to this process in the whole cluster: the tail series.
	Name string
	// ObjectBytesMax bounds a segment object, and so what a failed request has to send again. A longer
	// local segment becomes several objects. One batch, or a quarter, may be added. 0 is 64 MiB.
	ObjectBytesMax int64
	// HeldBytesMax bounds an object for which Segment.Extents has no extent, because such an object
	// is held in memory. One batch may be added. It is called for each object, and must return more
	// than 0. nil is 2 MiB.
	HeldBytesMax func() int64
	// EntriesMax is how many entries a manifest may have before the older half moves to a page. 0 is
	// 512.
	EntriesMax int
	// Grace is how long a retired object is kept, by the store's clock. 0 is 10 minutes: longer than
	// any read by a read replica takes.
	Grace time.Duration
	// Window is the restore window. If it is longer than Grace, objects that retention has retired stay
	// that long. Expired then returns the offset below which retention has given up the records.
	Window  time.Duration
	Expired func() record.Offset
	// Least, if not nil, returns lower bounds of Grace and Window, which may change.
	Least func() Periods
	// KeepManifests: see manifest.WriterConfig.
	KeepManifests uint64
	// Limiter is shared by all partitions of the broker; nil limits nothing.
	Limiter *Limiter
	// Now limits how often retired objects are looked for, and times overtakeEvery. With nil, each
	// run looks, and nothing overtakes.
	Now func() time.Time
	// Deletes makes the requests that delete retired objects. Nil: one after the other.
	Deletes parallel.Func
	// Owner returns the user whose turn the partition takes in OpenNew. If MayOpen returns false, a Set
	// leaves the first read of the manifests in a term to a later call. Both may be nil.
	Owner   func() string
	MayOpen func() bool
	Faults  Faults
}

const (
	defaultObjectBytes = 64 << 20
	defaultHeldBytes   = 2 << 20
	defaultEntries     = 512
	defaultGrace       = 10 * time.Minute
	readBytes          = 1 << 20
	ripeKeysMax        = 256 // deletions per run
)

// ErrManifestsLost: the log has recorded that the bucket holds more than the newest manifest names,
// and the disk does not have those records either. Nothing is uploaded or deleted until an operator
// brings the manifests back.
var ErrManifestsLost = errors.New("the bucket lost manifests")

// Partition archives one partition while this broker leads it. RunOnce belongs to one caller at a
// time. mu guards only what the getters and RepairObjects share with it, and is never held during a
// call to the store or the Source.
type Partition struct {
	cfg Config
	// running is held by RunOnce and by Set.OpenNew, which never waits for it. OpenNew tries only the
	// terms from openFrom on.
	running  sync.Mutex
	openFrom record.LeaderEpoch

	w        *manifest.Writer
	epoch    record.LeaderEpoch
	lives    int      // writers opened so far; part of their names
	whole    bool     // in this term, the manifests named all that the log has recorded as archived
	deleted  []string // keys deleted from the bucket that the manifest still lists as retired
	ripening ripening
	// suspectEnd is the end of the last segment in which an upload has found a fault.
	suspectEnd record.Offset
	// mergeFrom is the offset below which nothing is merged any more. It belongs to PrepareMerge.
	mergeFrom record.Offset

	mu        sync.Mutex
	number    uint64        // newest manifest known here
	end       record.Offset // its end
	logStart  record.Offset // its log start, which can be above its end
	bytes     int64         // of the batches that it names
	open      bool          // number and end are valid for the term that this broker leads
	settled   bool          // see Settled
	repairAll bool          // see RepairObjects
	coverEnd  record.Offset // see cover

	current *manifest.Manifest // the newest one while settled is true, otherwise nil
	merged  *merge             // waits for its commit
	rewrite *Rewrite           // likewise
	// currentEpoch is the term in which current was read.
	currentEpoch record.LeaderEpoch
	retired      int // objects that current lists as retired, and that were not deleted yet
}

// Result describes one run.
type Result struct {
	Segments int
	Bytes    int64
	// More: there is work left; run again at once.
	More bool
	// Limited: there is work left, but the Limiter does not allow it now.
	Limited bool
}

// NewPartition returns the archive of one partition. It reads nothing.
func NewPartition(cfg Config) *Partition {
	if cfg.ObjectBytesMax == 0 {
		cfg.ObjectBytesMax = defaultObjectBytes
	}
	if cfg.HeldBytesMax == nil {
		cfg.HeldBytesMax = func() int64 { return defaultHeldBytes }
	}
	if cfg.EntriesMax == 0 {
		cfg.EntriesMax = defaultEntries
	}
	if cfg.Grace == 0 {
		cfg.Grace = defaultGrace
	}
	return &Partition{cfg: cfg}
}

// Dir returns where the partition is in the bucket.
func (p *Partition) Dir() manifest.Dir { return p.cfg.Dir }

// Manifest returns the newest manifest's number and exclusive end. known is false until they were
// read in the term that this broker leads.
func (p *Partition) Manifest() (number uint64, end record.Offset, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.number, p.end, p.open
}

// tailsFrom returns the offset below which the newest manifest makes tail objects needless. Records
// that were deleted before their upload never get a segment, so its log start counts, too.
func (p *Partition) tailsFrom() (_ record.Offset, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.end, p.logStart), p.open
}

// Bytes returns the size of the batches that the newest manifest names, or -1 until it was read in
// the term that this broker leads.
func (p *Partition) Bytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.open {
		return -1
	}
	return p.bytes
}

// Settled reports whether the manifests in the bucket name every object that they should. While a
// manifest may be on its way, or if manifests were lost, an object that none names may still be
// needed, however old it is. A new leader has to complete a run first.
func (p *Partition) Settled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settled
}

// publish copies the writer's state to what the getters return.
func (p *Partition) publish() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open = p.w != nil
	p.settled = p.open && p.whole && !p.w.Pending()
	if p.current = nil; p.settled {
		p.current, p.currentEpoch = p.w.Current(), p.epoch
		p.retired = len(p.current.Retired) - len(p.deleted)
	}
	if p.open {
		m := p.w.Current()
		if m.Number != p.number || m.End != p.end {
			p.bytes = m.Bytes()
		}
		p.number, p.end, p.logStart = m.Number, m.End, m.LogStart
	}
}

// RunOnce uploads what is sealed, applies the log start of the Source, and deletes retired objects.
// It does nothing if this broker does not lead. After objstore.ErrUnavailable try again later.
// manifest.ErrFenced means that another broker leads the partition, or that another incarnation of
// the cluster owns the bucket.
func (p *Partition) RunOnce(ctx context.Context) (Result, error) {
	p.running.Lock()
	defer p.running.Unlock()
	marks := p.cfg.Source.Marks()
	if !marks.Leading {
		p.w, p.deleted = nil, nil
		p.publish()
		p.dropMerge()
		p.dropRewrite(nil)
		return Result{}, nil
	}
	res, err := p.run(ctx, marks)
	// Other errors, such as an unavailable bucket, do not tell whether manifests are missing.
	if err == nil || errors.Is(err, ErrManifestsLost) {
		p.whole = err == nil
	}
	p.publish()
	// The writer has loaded the manifest that won. Decide again on it; the objects just stored are
	// orphans.
	if errors.Is(err, manifest.ErrConflict) {
		return Result{More: true}, nil
	}
	return res, err
}

// run does the steps above. First it completes what an earlier run left: a manifest write whose
// reply was lost, or a manifest whose end the log has not recorded.
func (p *Partition) run(ctx context.Context, marks SourceState) (Result, error) {
	if err := p.lead(ctx, marks); err != nil {
		return Result{}, err
	}
	if err := p.announce(ctx, marks); err != nil {
		return Result{}, err
	}
	var lost error
	if p.takeRepairAll() {
		// Records that are lost for good must not stop the upload of new ones: report them at the end.
		// After any other error the check is not complete, and the next run repeats it.
		if lost = p.repairObjects(ctx, marks, 0); lost != nil && !errors.Is(lost, ErrObjectsLost) {
			p.RepairObjects()
			return Result{}, p.fenced(lost)
		}
	}
	res, err := p.advance(ctx, marks)
	if err == nil {
		err = p.commitMerge(ctx, marks)
	}
	if err == nil {
		err = p.commitRewrite(ctx, marks)
	}
	if err != nil {
		return Result{}, errors.Join(err, lost)
	}
	return res, errors.Join(p.collect(ctx), lost)
}

// lead opens the manifests for the term that this broker leads, or completes the last write of the
// same term.
func (p *Partition) lead(ctx context.Context, marks SourceState) error {
	if p.w != nil && p.epoch == marks.Epoch {
		// The reply to the last manifest write may have been lost. Find out whether it counts before
		// deciding anything. After a conflict the writer has loaded the newest manifest, and the run
		// continues with that.
		err := p.w.Settle(ctx)
		if err != nil && !errors.Is(err, manifest.ErrConflict) {
			return p.fenced(err)
		}
		p.publish()
		return nil
	}
	// The term is new. Until its writer is open, Manifest must not return the state of the old one.
	p.w, p.deleted, p.whole = nil, nil, false
	p.publish()
	// Names of objects contain the writer's name. It has to differ even if this term is opened twice.
	p.lives++
	w, err := manifest.OpenWriter(ctx, manifest.WriterConfig{
		Store: p.cfg.Store, Dir: p.cfg.Dir, Epoch: marks.Epoch, Keep: p.cfg.KeepManifests, Overwrite: p.cfg.Faults.OverwriteManifest,
		Name: fmt.Sprintf("%s.e%d.%d", p.cfg.Name, marks.Epoch, p.lives),
	})
	if err != nil {
		return err
	}
	if marks.Forgotten {
		if err := p.beginAnew(ctx, w, marks); err != nil {
			return err
		}
	}
	p.w, p.epoch = w, marks.Epoch
	p.publish()
	return nil
}

// beginAnew retires all that the manifest names. The log gave these segments up when tiering was
// switched off, and may have been compacted since. The archive starts again at the log start.
//
// Marks.Forgotten stays true until the log records a new archived end. If this leader fails before
// that, the next one does the same.
func (p *Partition) beginAnew(ctx context.Context, w *manifest.Writer, marks SourceState) error {
	next := w.Current().Clone()
	// There are no entries to retire.
	if next.First() == next.End {
		return nil
	}
	if err := manifest.CheckRoot(ctx, p.cfg.Store, p.cfg.Dir.Layout); err != nil {
		return err
	}
	clock, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	// The objects of old entries are listed in pages only.
	for len(next.Pages) > 0 {
		entries, err := manifest.ReadPage(ctx, p.cfg.Store, next.Pages[0])
		if err != nil {
			return err
		}
		next.RetirePage(entries, clock.UnixMilli())
	}
	next.BeginAnew(marks.LogStart, clock.UnixMilli())
	return w.Write(ctx, next, clock.UnixMilli())
}

// fenced drops the writer if err says that a newer leader or incarnation took over. The next run
// opens the manifests again, and decides nothing by the old state.
func (p *Partition) fenced(err error) error {
	if errors.Is(err, manifest.ErrFenced) {
		p.w = nil
		p.publish()
	}
	return err
}

// announce completes a manifest whose end the log has not recorded: the writer crashed, lost its
// leadership, or had an error between the two.
func (p *Partition) announce(ctx context.Context, marks SourceState) error {
	m := p.w.Current()
	if m.Number == 0 || m.End <= marks.Archived {
		return nil
	}
	// The log lost committed records that the bucket has. Do not record an end that the log does not
	// reach.
	if m.End > marks.HighWatermark {
		return fmt.Errorf("manifest %d of %s-%d ends at %d, the log at %d: the log lost what the bucket has",
			m.Number, p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, m.End, marks.HighWatermark)
	}
	// An object may have been lost since the manifest was written. The local disk still has the
	// records, because their end was not recorded, so store them again first.
	if err := p.repairObjects(ctx, marks, marks.Archived); err != nil {
		return p.fenced(err)
	}
	return p.announceChecked(ctx, marks)
}

// announceChecked reads the current manifest back, checks that the objects which it adds exist in
// full length, and only then commits its end in the partition's log. That entry lets every replica
// delete its local segments, so this is the last moment to find that the bucket does not have them.
func (p *Partition) announceChecked(ctx context.Context, marks SourceState) error {
	from := max(marks.Archived, marks.LogStart)
	if err := p.w.ReadBack(ctx); err != nil {
		return p.fenced(err)
	}
	m := p.w.Current()
	for i := range m.Entries {
		if e := &m.Entries[i]; e.Next() > from {
			if err := checkStored(ctx, p.cfg.Store, e); err != nil {
				return err
			}
		}
	}
	if err := p.cfg.Source.SetArchived(ctx, m.End, m.Number); err != nil {
		return fmt.Errorf("commit %d as archived: %w", m.End, err)
	}
	return nil
}

// advance uploads sealed segments and writes one manifest for them. The manifest gets the new log
// start even if nothing could be uploaded: otherwise a restore would bring deleted records back.
func (p *Partition) advance(ctx context.Context, marks SourceState) (Result, error) {
	// Most runs find nothing, and a broker has thousands of partitions. They need no copy.
	if m := p.w.Current(); m.End >= marks.Archived && !p.shrinks(m, marks.LogStart) && len(p.cfg.Source.Sealed(m.End)) == 0 {
		return Result{}, nil
	}
	next := p.w.Current().Clone()
	var res Result
	stored, failed := p.upload(ctx, marks, next, &res)
	// The manifest is incomplete. Write and delete nothing by it until an operator has decided.
	if errors.Is(failed, ErrManifestsLost) {
		return res, failed
	}
	// next may have some of the new entries. Drop them all, and write only the log start.
	if failed != nil {
		next, stored = p.w.Current().Clone(), nil
	}
	// Asking for the store's clock costs a request, so first see whether there is anything to write.
	if len(stored) == 0 && !p.shrinks(next, marks.LogStart) {
		return res, failed
	}
	clock, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return res, err
	}
	now := clock.UnixMilli()
	changed, err := p.shrink(ctx, next, marks.LogStart, now)
	if err != nil {
		return res, err
	}
	if len(stored) == 0 && !changed {
		return res, failed
	}
	if len(stored) > 0 {
		next.SetEpochs(stored[len(stored)-1].epochs)
		// Readers of the bucket need the outcome of every transaction below StableTo.
		next.StableTo = min(marks.LastStable, next.End)
	}
	// These objects are gone, so the new manifest need not list them as retired.
	next.Forget(p.deleted)
	if err := p.commit(ctx, next, marks, len(stored) > 0, now); err != nil {
		return res, err
	}
	p.deleted = nil
	return res, failed
}

// commit writes next as the current manifest. If it has new entries, it also announces their end to
// the log.
func (p *Partition) commit(ctx context.Context, next *manifest.Manifest, marks SourceState, grown bool, now int64) error {
	// Another incarnation of the cluster, such as a restored one, has its own manifests, so the
	// writer's fence does not detect it. The cluster's root does.
	if err := manifest.CheckRoot(ctx, p.cfg.Store, p.cfg.Dir.Layout); err != nil {
		return p.fenced(err)
	}
	if p.cfg.Faults.TrimBeforeChecked && grown {
		if err := p.cfg.Source.SetArchived(ctx, next.End, next.Number+1); err != nil {
			return err
		}
	}
	if err := p.w.Write(ctx, next, now); err != nil {
		return p.fenced(err)
	}
	p.publish()
	if !grown {
		return nil
	}
	return p.announceChecked(ctx, marks)
}
