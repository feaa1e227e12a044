package archive

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Compaction replaces segments as a merge does: another caller stores the new objects, and RunOnce
// writes the manifest. This file has the steps that touch the archive. The caller decides what
// stays (tiering/compact).
//
//	Rewritable     the newest manifest
//	BeginRewrite   names the segments to replace
//	Store          stores a new segment and reads it back          crash here: orphans
//	Submit         the next RunOnce writes the manifest            crash here: done, or not

// rewriteRetiredMax is retiredMax for compaction, which replaces all segments of a log in one pass.
// It makes a manifest of about 400 KB.
const rewriteRetiredMax = 2048

// Rewrite is one change that compaction makes to the manifest. All its fields but the outcome
// belong to the caller until Submit.
type Rewrite struct {
	// Compaction replaces that of the manifest.
	Compaction manifest.Compaction
	// LogStart is a committed log start. The new segments may lack the records below it.
	LogStart record.Offset

	p         *Partition
	base      *manifest.Manifest // that the change was decided on
	epoch     record.LeaderEpoch
	name      string
	began     time.Time // by the store's clock
	old, left []manifest.Entry
	committed atomic.Bool
}

// Rewritable returns the newest manifest and the leader's epoch, or nil if the archive must not be
// rewritten now. If wait is true, a Rewrite waits for its commit or the Limiter holds uploads back.
func (p *Partition) Rewritable() (m *manifest.Manifest, epoch record.LeaderEpoch, wait bool) {
	p.mu.Lock()
	m, epoch, submitted := p.current, p.currentEpoch, p.rewrite != nil
	p.mu.Unlock()
	marks := p.cfg.Source.Marks()
	switch {
	case m == nil || !marks.Leading || marks.Epoch != epoch:
		return nil, 0, false
	case !marks.Compacted || marks.CopyDisabled || marks.Forgotten || p.cfg.Limiter.paused():
		return nil, 0, false
	case submitted || !p.cfg.Limiter.admit():
		return nil, 0, true
	}
	return m, epoch, false
}

// RewriteRoom returns how many more objects compaction may retire, as a share of its limit.
// Objects that were deleted do not count, although an idle partition's manifest still lists them.
func (p *Partition) RewriteRoom() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return 1 - float64(p.retired)/rewriteRetiredMax
}

// BeginRewrite begins a change of m, which Rewritable has returned with epoch. old are neighbors in
// m.Entries or in one page; without any, only the Compaction changes. unique goes into the keys of
// the new objects, and must differ from call to call.
func (p *Partition) BeginRewrite(ctx context.Context, m *manifest.Manifest, epoch record.LeaderEpoch, old []manifest.Entry, unique uint64) (*Rewrite, error) {
	began, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return nil, err
	}
	name := manifest.CompactedWriter(p.cfg.Name, unique, m.Number, began)
	return &Rewrite{Compaction: m.Compaction, p: p, base: m, epoch: epoch, name: name, began: began, old: old}, nil
}

// Store stores batches as the next new segment, and reads it back. x has the state at its ends.
func (r *Rewrite) Store(ctx context.Context, batches [][]byte, x manifest.Index) error {
	b := manifest.SegmentBuilder{Dir: r.p.cfg.Dir, Base: r.old[0].Base, Limit: r.old[len(r.old)-1].Next()}
	if n := len(r.left); n > 0 {
		b.Base = r.left[n-1].Next()
	}
	for _, batch := range batches {
		if err := b.Add(batch); err != nil {
			return err
		}
	}
	entry, err := r.p.putChecked(ctx, &b, batches, r.name, x)
	if err != nil {
		return err
	}
	for _, e := range r.old {
		entry.Generation = max(entry.Generation, e.Generation+1)
	}
	r.left = append(r.left, entry)
	return nil
}

// Submit hands the change to the next RunOnce.
func (r *Rewrite) Submit() {
	r.p.mu.Lock()
	defer r.p.mu.Unlock()
	r.p.rewrite = r
}

// Committed reports whether a manifest with the change is known to count. The answer is final once
// Rewritable returns a manifest again.
func (r *Rewrite) Committed() bool { return r.committed.Load() }

// commitRewrite writes a manifest with the submitted Rewrite, if there is one. It tries once, like
// commitMerge.
func (p *Partition) commitRewrite(ctx context.Context, marks SourceState) error {
	p.mu.Lock()
	r := p.rewrite
	p.mu.Unlock()
	if r == nil {
		return nil
	}
	defer p.dropRewrite(r)
	next := p.w.Current().Clone()
	// The change rests on what this leader has read in one term, on top of one state of compaction.
	if !marks.Compacted || r.epoch != marks.Epoch || next.Number < r.base.Number || next.Compaction != r.base.Compaction {
		return nil
	}
	for i := range r.left {
		if err := checkStored(ctx, p.cfg.Store, &r.left[i]); err != nil {
			return err
		}
	}
	now, err := p.cfg.Store.Now(ctx)
	if err != nil || now.Sub(r.began) > mergeAgeMax {
		return err
	}
	if len(r.old) > 0 {
		// A restore must not begin where records are missing. advance applies the log start first.
		if next.LogStart < r.LogStart {
			return nil
		}
		if ok, err := p.replace(ctx, next, r, now.UnixMilli()); !ok {
			return err
		}
	}
	next.Compaction = r.Compaction
	next.Forget(p.deleted)
	if err := p.commit(ctx, next, marks, false, now.UnixMilli()); err != nil {
		return err
	}
	p.deleted = nil
	r.committed.Store(true)
	return nil
}

// replace puts the new segments of r into next. If the old ones are in a page, it stores a new
// page. ok is false if retention, a merge, a repair or a new page has changed the old ones since.
func (p *Partition) replace(ctx context.Context, next *manifest.Manifest, r *Rewrite, now int64) (ok bool, err error) {
	base := r.old[0].Base
	i := slices.IndexFunc(next.Pages, func(g manifest.Page) bool { return g.Base <= base && base <= g.Last })
	list := next.Entries
	if i >= 0 {
		if list, err = manifest.ReadPage(ctx, p.cfg.Store, next.Pages[i]); err != nil {
			return false, err
		}
	}
	if list, ok, err = next.Rewrite(list, r.old, r.left, now); !ok {
		return false, err
	}
	if i < 0 {
		next.Entries = list
		return true, nil
	}
	key, err := p.putPage(ctx, list)
	if err != nil {
		return false, err
	}
	next.ReplacePage(i, key, list, now)
	return true, nil
}

// dropRewrite forgets the submitted Rewrite if it is r, or if r is nil.
func (p *Partition) dropRewrite(r *Rewrite) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r == nil || p.rewrite == r {
		p.rewrite = nil
	}
}
