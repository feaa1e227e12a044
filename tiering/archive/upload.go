package archive

import (
	"context"
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Upload of sealed segments: read from the log, check, store as new objects. Nothing refers to the
// objects until Partition.commit writes a manifest that names them. A crash before that leaves
// orphans, which Scrub deletes; the next run uploads the same records under new names.

// upload is a stored segment that no manifest names yet.
type upload struct {
	entry  manifest.Entry
	epochs []logio.EpochStart
}

// checkStored checks that an entry's objects exist, the segment with its full length. The store
// confirmed the uploads, but a lifecycle rule, a person or a faulty store may have removed or cut
// an object since.
func checkStored(ctx context.Context, store objstore.Store, e *manifest.Entry) error {
	info, err := store.Head(ctx, e.Key)
	if err != nil {
		return fmt.Errorf("check stored segment: %w", err)
	}
	if want := e.Position + e.Length; info.Size < want {
		return fmt.Errorf("check stored segment %s: %w: %d bytes, %d were sent", e.Key, manifest.ErrCorrupt, info.Size, want)
	}
	if e.Index == "" {
		return nil
	}
	if _, err := store.Head(ctx, e.Index); err != nil {
		return fmt.Errorf("check stored index: %w", err)
	}
	return nil
}

// upload stores what is sealed above next.End and appends it to next. Batches that were wholly
// deleted before their upload are left out. It stops at segmentsPerRunMax objects and sets
// res.More. It also stops where the topic or the Limiter holds the upload back.
//
// What is already in the bucket, the local disk and the log start decide what is uploaded:
//
//	bucket      ├─── entries ───┤ next.End
//	local disk        ├── sealed ──┼── sealed ──┼── active
//	to upload                   ├──┼────────────┤
//	            (from the log start on, if that is higher than next.End)
//
// Below the log start nothing is missed. Any other gap between the entries and the local disk means
// that manifests were lost: the disk drops segments only after a manifest named them.
func (p *Partition) upload(ctx context.Context, marks SourceState, next *manifest.Manifest, res *Result) ([]upload, error) {
	var stored []upload
	for _, s := range p.cfg.Source.Sealed(next.End) {
		// least is the first offset of this segment that the bucket lacks, from the first one that can
		// still be read.
		least := max(s.Base, next.End)
		// An empty manifest may end inside a batch (manifest.Append). The bucket has nothing of it.
		if next.First() == next.End && next.End <= marks.LogStart {
			least = s.Base
		}
		from := max(least, marks.LogStart)
		// The segment was sealed after the marks were read. The next run uploads it.
		if s.Next > marks.HighWatermark {
			break
		}
		// Readable records are missing between the entries and this segment.
		if least > max(next.End, marks.LogStart) {
			return nil, p.manifestsLost(next, least)
		}
		// A segment longer than ObjectBytesMax becomes several objects. One that was wholly deleted becomes
		// none.
		limit := p.uploadEnd(marks, s)
		for from < limit {
			// A failure makes orphans of all objects of its run. So a suspect segment gets a run for each.
			if len(stored) == segmentsPerRunMax || len(stored) > 0 && from < p.suspectEnd {
				res.More = true
				return stored, nil
			}
			// What the log has recorded as archived is never held back. It may leave the disk at
			// any time, and until a manifest names it again, Scrub takes its old objects for
			// orphans.
			if from >= marks.Archived && !p.cfg.Limiter.admit() {
				res.Limited = true
				return stored, nil
			}
			u, err := p.storeNext(ctx, s, least, from, limit)
			if err != nil {
				return nil, err
			}
			// Append accepts a gap only below the manifest's log start, so the log start comes first.
			if u.entry.Base > next.End && marks.LogStart > next.LogStart {
				next.LogStart = marks.LogStart
			}
			if err := next.Append(u.entry); err != nil {
				return nil, fmt.Errorf("archive %s-%d: %w", p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
			}
			stored = append(stored, u)
			res.Segments++
			res.Bytes += u.entry.Length
			from = u.entry.Next()
			least = from
		}
		// The rest of this segment is held back, and later ones would leave a gap.
		if from < s.Next {
			break
		}
	}
	// The log has recorded that everything below Archived is in the bucket, but the manifest ends
	// lower, and the local disk does not have the rest either. Without this check the next upload would
	// leave a gap.
	if max(next.End, marks.LogStart) < marks.Archived {
		return nil, p.manifestsLost(next, marks.Archived)
	}
	return stored, nil
}

// uploadEnd returns the exclusive end of what the topic wants uploaded of a segment now.
func (p *Partition) uploadEnd(marks SourceState, s Segment) record.Offset {
	switch {
	case marks.CopyDisabled:
		p.mu.Lock()
		defer p.mu.Unlock()
		return min(s.Next, max(marks.Archived, p.coverEnd))
	case s.Delayed:
		return min(s.Next, marks.Archived)
	}
	return s.Next
}

// cover has the records below end uploaded although the topic's copy is disabled. Tail objects have
// them already. Until a segment has them too, these objects and all later ones of the series stay.
func (p *Partition) cover(end record.Offset) {
	p.mu.Lock()
	p.coverEnd = max(p.coverEnd, end)
	p.mu.Unlock()
	if len(p.cfg.Source.Sealed(end-1)) == 0 {
		p.cfg.Source.Seal()
	}
}

// manifestsLost reports that records between the end of m and offset next are neither in m nor on
// the disk.
func (p *Partition) manifestsLost(m *manifest.Manifest, next record.Offset) error {
	return fmt.Errorf("%w: those under %s end at offset %d, and what was archived up to %d is not on the disk any more; "+
		"bring them back, or give these records up with kafka-delete-records",
		ErrManifestsLost, p.cfg.Dir.ManifestPrefix(), m.End, next)
}

// storeHeld reads [from, limit), or as much of it as may stay in memory, checks it, and stores
// object and index. The key and the header of an object depend on all its batches, but are sent
// before them. So without an extent, the batches wait in memory until the last one is read.
//
// from is the log start if that is inside the segment, and DeleteRecords may have moved that into
// the middle of a batch. Batches are stored whole, so the object then begins before from, but never
// below least: those offsets are in the bucket already.
func (p *Partition) storeHeld(ctx context.Context, least, from, limit record.Offset) (upload, error) {
	b := manifest.SegmentBuilder{Dir: p.cfg.Dir, Base: from, Limit: limit}
	var held [][]byte
	var ahead logio.ReadAhead
	for most := min(p.cfg.HeldBytesMax(), p.cfg.ObjectBytesMax); b.Next() < limit && b.Len() < most; {
		batches, release, err := borrow(ctx, p.cfg.Source, b.Next(), limit, int(min(readBytes, most-b.Len())), &ahead)
		if err != nil {
			return upload{}, err
		}
		for _, batch := range batches {
			if base := record.Batch(batch).BaseOffset(); b.Len() == 0 && base >= least && base < from {
				b.Base = base
			}
			// Add checks the batch's CRC, that it follows the one before, and that it ends at limit or
			// below.
			if err := b.Add(batch); err != nil {
				release()
				return upload{}, fmt.Errorf("archive %s-%d: %w", p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
			}
		}
		// Hold a copy: the buffer of a read takes several times the memory of its batches.
		held = append(held, slices.Concat(batches...))
		release()
	}
	h, err := p.history(ctx, b.Base, b.Next())
	if err != nil {
		return upload{}, err
	}
	// Both names are new, so an object never has two contents.
	header, index, entry := b.Finish(p.w.NextName(), h.index())
	p.cfg.Limiter.charge(entry.Length)
	if err := manifest.PutNewStream(ctx, p.cfg.Store, entry.Key, heldBody(header, held, &entry)); err != nil {
		return upload{}, err
	}
	return upload{entry: entry, epochs: h.Epochs}, manifest.PutNew(ctx, p.cfg.Store, entry.Index, index)
}

// history returns the producer state and the epochs for the index of an object. With them, a
// restore does not replay the whole log.
func (p *Partition) history(ctx context.Context, base, end record.Offset) (History, error) {
	h, err := p.cfg.Source.History(ctx, base, end)
	if err != nil {
		return h, fmt.Errorf("read state at offsets %d and %d: %w", base, end, err)
	}
	return h, nil
}
