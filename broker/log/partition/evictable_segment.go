package partition

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// EvictableSegment is a local segment that this disk does not need: the bucket has its records.
type EvictableSegment struct {
	Next   record.Offset // exclusive end
	Bytes  int64         // on the disk
	Newest int64         // greatest timestamp, ms since the Unix epoch
}

// Spares returns the segments that FreeBefore may delete, oldest first.
func (p *Partition) Spares() []EvictableSegment {
	end := p.spareEnd()
	var out []EvictableSegment
	for _, in := range p.segmentInfos() {
		if !in.Sealed || in.Next > end {
			break
		}
		out = append(out, EvictableSegment{Next: in.Next, Bytes: in.DiskBytes(), Newest: in.MaxTimestamp})
	}
	return out
}

// spareEnd returns the exclusive end of what this disk does not need, 0 if it needs everything.
func (p *Partition) spareEnd() record.Offset {
	if p.fenced() != nil {
		return 0 // the bucket belongs to another incarnation, which may delete what this one needs
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.settings.Tiered || p.remote == nil || p.cfg.BrokerState {
		return 0
	}
	// Archived is committed only after the manifest that names the segments was read back. What is not
	// in the stable state yet stays, and so does what another replica is copying.
	end := min(p.offsets().Archived, p.stable.next)
	if at, ok := p.pinned(); ok {
		end = min(end, at)
	}
	return end
}

// FreeBefore deletes local segments that end at or before an offset, whatever local retention says,
// and returns the bytes that their files used. The partition's log says what was archived, but the
// bucket may have lost some of it since. So FreeBefore first asks the bucket for each object: a
// segment that it lacks may be the last copy.
func (p *Partition) FreeBefore(ctx context.Context, before record.Offset) (freed int64, err error) {
	before = min(before, p.spareEnd())
	infos := p.segmentInfos()
	if len(infos) == 0 || infos[0].Next > before {
		return 0, nil
	}
	held, lacks := p.CheckBucket(ctx, infos[0].Base, before)
	if held > infos[0].Base {
		freed, err = p.FreeChecked(held)
	}
	return freed, errors.Join(lacks, err)
}

// CheckBucket asks the bucket for each object with records of [from, to), which Spares must have
// covered. It skips records that are deleted or not on this disk. It returns the exclusive end up
// to which the bucket has them, and an error unless that is to.
func (p *Partition) CheckBucket(ctx context.Context, from, to record.Offset) (record.Offset, error) {
	p.mu.Lock()
	from = max(from, p.localStart, p.marks.logStart)
	p.mu.Unlock()
	if from >= to {
		return to, nil
	}
	held, err := p.bucket().Holds(ctx, from, to)
	if err == nil {
		p.recordCheck(from, held, to)
	}
	switch {
	case err != nil:
		return from, fmt.Errorf("%w: ask the bucket for segments of %s: %w", logio.ErrStorage, p.Name(), err)
	case held < to:
		return held, fmt.Errorf("%w: the bucket lacks records of %s from offset %d on, which its manifest names; the local segments are kept",
			logio.ErrStorage, p.Name(), held)
	}
	return to, nil
}

// recordCheck records that the bucket has [from, held) of [from, to), for local retention.
func (p *Partition) recordCheck(from, held, to record.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at := p.bucketLacks; at != nil && from <= max(*at, p.localStart, p.marks.logStart) && *at < held {
		p.bucketLacks = nil // the object is back, or its records are deleted
	}
	if held < to && (p.bucketLacks == nil || held < *p.bucketLacks) {
		p.bucketLacks = &held
	}
}

// FreeChecked is FreeBefore for an offset that CheckBucket has returned. It does not ask the
// bucket. It frees nothing while another step uses the segments.
func (p *Partition) FreeChecked(before record.Offset) (freed int64, err error) {
	if !p.begin() {
		return 0, nil
	}
	// Since the check, another replica may have begun to copy, or the cluster may have been fenced.
	infos, target := p.segmentInfos(), min(before, p.spareEnd())
	for _, in := range infos {
		if in.Sealed && in.Next <= target {
			freed += in.DiskBytes()
		}
	}
	if err = errors.Join(p.removeBefore(infos, target), p.end()); err != nil {
		return 0, fmt.Errorf("free disk space of %s: %w", p.Name(), err)
	}
	return freed, nil
}
