package archive

import (
	"context"
	"errors"

	"tidewater/tiering/manifest"
)

// Discard deletes the objects of a partition whose tiering was switched off (KIP-950). It uploads
// nothing, and takes the place of RunOnce. It begins when the log has recorded that it no longer
// reads from the bucket (SourceState.Forgotten):
//
//	retire     write a manifest without entries    a restore can still revive the segments
//	collect    delete them a grace period later
//
// If tiering is switched on again, the archive continues from that manifest. The caller must not
// run that archive at the same time as Discard, which would retire its uploads.
func (p *Partition) Discard(ctx context.Context) error {
	marks := p.cfg.Source.Marks()
	if !marks.Leading || !marks.Forgotten {
		p.w, p.deleted = nil, nil
		return nil
	}
	// A new writer retires all entries (beginAnew).
	err := p.lead(ctx, marks)
	if err == nil {
		err = p.collect(ctx)
	}
	if err == nil && len(p.deleted) > 0 {
		err = p.forgetDeleted(ctx, marks)
	}
	if errors.Is(err, manifest.ErrConflict) {
		p.w = nil // the manifest that won may have entries
		return nil
	}
	return err
}

// forgetDeleted writes a manifest that no longer lists the deleted objects as retired.
func (p *Partition) forgetDeleted(ctx context.Context, marks SourceState) error {
	now, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	next := p.w.Current().Clone()
	next.Forget(p.deleted)
	if err := p.commit(ctx, next, marks, false, now.UnixMilli()); err != nil {
		return err
	}
	p.deleted = nil
	return nil
}
