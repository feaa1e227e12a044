package archive

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Repair of lost segment objects. A lifecycle rule or a person can delete an object that the
// manifest names. As long as the local disk has the records, the archive stores them again under
// new keys.

// ErrObjectsLost: the manifest names segment objects that the bucket lacks, and the log does not
// have their records either.
var ErrObjectsLost = errors.New("the bucket lost segment objects")

// RepairObjects makes the next run check all objects that the manifest names, and store lost ones
// again. The broker calls it when Scrub finds that some are missing.
func (p *Partition) RepairObjects() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.repairAll = true
}

// takeRepairAll returns and clears the request of RepairObjects.
func (p *Partition) takeRepairAll() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.repairAll
	p.repairAll = false
	return all
}

// repairObjects checks the objects of the entries that end above from, and stores lost ones again
// from the log. They get new keys, and a new manifest names them. A reader with an older manifest
// that does not find the old key loads the newest manifest. Records below the log start are not
// needed.
//
// Entries that were moved to pages are not checked: they are too old to be on the disk.
func (p *Partition) repairObjects(ctx context.Context, marks SourceState, from record.Offset) error {
	next := p.w.Current().Clone()
	from = max(from, marks.LogStart)
	stored, now := 0, int64(0)
	var lost []error
	for i := 0; i < len(next.Entries) && stored < segmentsPerRunMax; i++ {
		e := next.Entries[i]
		if e.Next() <= from {
			continue
		}
		missing := checkStored(ctx, p.cfg.Store, &e)
		if missing == nil {
			continue
		}
		// The store did not answer. That does not mean that the object is lost.
		if !errors.Is(missing, objstore.ErrNotFound) && !errors.Is(missing, manifest.ErrCorrupt) {
			return missing
		}
		again, err := p.storeAgain(ctx, marks, &e)
		if err == nil {
			err = keepsCompaction(next, &e, again)
		}
		if err != nil && p.temporary(ctx, marks, err) {
			return err
		}
		if err != nil {
			// Repair the others, and report all losses together at the end.
			lost = append(lost, p.objectLost(&e, err))
			continue
		}
		clock, err := p.cfg.Store.Now(ctx)
		if err != nil {
			return err
		}
		now = clock.UnixMilli()
		// If the first records of the entry were deleted, the new entries begin later. Replace accepts that
		// gap only below the manifest's log start.
		next.LogStart = max(next.LogStart, marks.LogStart)
		if err := next.Replace(i, again, now); err != nil {
			return fmt.Errorf("archive %s-%d: %w", p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
		}
		i += len(again) - 1
		stored += len(again)
	}
	if stored > 0 {
		// The loop stopped at its limit, so there may be more lost objects.
		if stored >= segmentsPerRunMax {
			p.RepairObjects()
		}
		if err := p.commit(ctx, next, marks, false, now); err != nil {
			return err
		}
	}
	return errors.Join(lost...)
}

// temporary reports whether an error says nothing about the records, so that the next run may find
// them. Any other error counts as a log without the records.
func (p *Partition) temporary(ctx context.Context, marks SourceState, err error) bool {
	deleted := p.cfg.Source.Marks().LogStart > marks.LogStart // records were deleted while this run read them
	return deleted || ctx.Err() != nil || errors.Is(err, logio.ErrClosed) || errors.Is(err, objstore.ErrUnavailable)
}

// storeAgain stores the records of a lost object again, from the log start on. This may take
// several objects.
func (p *Partition) storeAgain(ctx context.Context, marks SourceState, e *manifest.Entry) ([]manifest.Entry, error) {
	// The same offsets must have the same bytes. If they differ, the log is not the one that was
	// archived, and must not replace it.
	if e.Base >= marks.LogStart {
		// Most lost objects are older than the disk's records. They must not cost a request, or a part of
		// the upload limit.
		_, release, err := borrow(ctx, p.cfg.Source, e.Base, e.Next(), 1, nil)
		if err != nil {
			return nil, err
		}
		release()
		u, err := p.storeExtent(ctx, logio.Extent{Base: e.Base, Next: e.Next(), Bytes: e.Length, CRC: e.CRC, Epoch: e.LastEpoch})
		if errors.Is(err, objstore.ErrChanged) {
			err = fmt.Errorf("%w: the log's records are not those of the lost object: %w", record.ErrCorrupt, err)
		}
		return []manifest.Entry{u.entry}, err
	}
	var again []manifest.Entry
	least, from := e.Base, marks.LogStart
	for from < e.Next() {
		u, err := p.storeHeld(ctx, least, from, e.Next())
		if err != nil {
			return nil, err
		}
		// Only an object with the same bounds has a checksum to compare.
		if n := &u.entry; n.Base == e.Base && n.Last == e.Last && n.CRC != e.CRC {
			return nil, fmt.Errorf("%w: CRC-32C of the log's records is %08x, the lost object had %08x", record.ErrCorrupt, n.CRC, e.CRC)
		}
		again = append(again, u.entry)
		from = u.entry.Next()
		least = from
	}
	return again, nil
}

// keepsCompaction refuses to replace a compacted segment by anything but its own bytes. A disk may
// have old values whose tombstones compaction has removed, or is about to remove.
func keepsCompaction(m *manifest.Manifest, e *manifest.Entry, again []manifest.Entry) error {
	if e.Generation == 0 && e.Base >= m.Compaction.CleanTo {
		return nil
	}
	if len(again) != 1 || again[0].Base != e.Base { // storeAgain has compared the checksums otherwise
		return errors.New("the object was compacted")
	}
	again[0].Generation = e.Generation
	return nil
}

// objectLost reports that the object of e is lost and that err keeps the log from replacing it.
func (p *Partition) objectLost(e *manifest.Entry, err error) error {
	return fmt.Errorf("%w: %s has offsets %d to %d of %s-%d, and this leader's disk does not have them: %w; another replica may have them, "+
		"and uploads them within six hours after it became leader; otherwise bring the object back, or give these records up with kafka-delete-records",
		ErrObjectsLost, e.Key, e.Base, e.Last, p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
}
