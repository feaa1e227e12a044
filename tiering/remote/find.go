package remote

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// none is the result of a search that found nothing.
func none() logio.FoundOffset { return logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1} }

// Find returns the first record from an offset on that is not older than ts (milliseconds since the
// Unix epoch), according to the newest manifest; offset -1 if there is none. The log may begin
// later than the manifest says.
func (p *Partition) Find(ctx context.Context, from record.Offset, ts int64) (logio.FoundOffset, error) {
	m, err := p.known(ctx, 0)
	if err != nil {
		return none(), err
	}
	found, err := p.find(ctx, m, from, ts)
	// The object may have been deleted, and newer ones added, since this manifest.
	if errors.Is(err, objstore.ErrNotFound) || err == nil && found.Offset < 0 {
		if _, err := p.Refresh(ctx); err != nil {
			return none(), err
		}
		// Another caller may have loaded the newer manifest. Without one, the first result stands.
		if newest := p.Manifest(); newest != nil && newest != m {
			found, err = p.find(ctx, newest, from, ts)
		}
	}
	return found, storageError(err)
}

func (p *Partition) find(ctx context.Context, m *manifest.Manifest, from record.Offset, ts int64) (found logio.FoundOffset, err error) {
	from = max(from, m.Start())
	found = none()
	err = p.walk(ctx, m, func(g manifest.Page) bool { return g.MaxTimestamp < ts }, func(e *manifest.Entry) (bool, error) {
		if e.MaxTimestamp < ts || e.Next() <= from {
			return true, nil
		}
		// The entry's MaxTimestamp may belong to a record before from. If nothing matches here, the walk
		// continues with the next entry.
		found, err = p.findIn(ctx, e, from, ts)
		return found.Offset < 0, err
	})
	return found, err
}

// findIn searches one entry, from the first block that may have ts.
func (p *Partition) findIn(ctx context.Context, e *manifest.Entry, start record.Offset, ts int64) (logio.FoundOffset, error) {
	x, err := p.indexOf(ctx, e)
	if err != nil {
		return none(), err
	}
	x = x.small // the record is usually in the first block that may have it
	done := -1  // the last chunk that was searched
	for i, b := range x.blocks {
		c := x.chunkOfBlock(i)
		if b.MaxTimestamp < ts || c <= done {
			continue
		}
		done = c
		// The whole chunk is searched, so its other blocks need no second look.
		body, release, err := p.searchedChunk(ctx, e, x, c)
		if err != nil {
			return none(), err
		}
		found, err := FindInBatches(ctx, body, start, ts)
		release()
		if err != nil {
			return none(), fmt.Errorf("read %s: %w", e.Key, err)
		}
		if found.Offset >= 0 {
			return found, nil
		}
	}
	return none(), nil
}

// FindInBatches returns the first record in whole batches that is neither older than ts nor before
// start; offset -1 if there is none.
func FindInBatches(ctx context.Context, p []byte, start record.Offset, ts int64) (logio.FoundOffset, error) {
	var r record.Reader
	for b, err := range record.Batches(p) {
		if err != nil {
			return none(), err
		}
		if b.MaxTimestamp() < ts || b.NextOffset() <= start || b.Control() {
			continue
		}
		for rec := range r.Heads(ctx, b) {
			if rec.Timestamp >= ts && rec.Offset >= start {
				return logio.FoundOffset{Offset: rec.Offset, Timestamp: rec.Timestamp, Epoch: b.Epoch()}, nil
			}
		}
	}
	return none(), ctx.Err()
}

// Keep applies the retention of a topic to the bucket. It returns the base offset of the oldest
// segment that stays, or the end of the log if none does. Segments are removed from the oldest on
// if their newest timestamp is below olderThan (milliseconds; negative removes none), or if the
// later ones have at least bytesMax bytes without them (negative is no limit). log has the
// partition's offsets. A result above its log start comes from the newest manifest.
func (p *Partition) Keep(ctx context.Context, log logio.Offsets, olderThan, bytesMax int64) (record.Offset, error) {
	// Retention asks every few seconds, and nearly always has nothing to remove. A manifest that
	// matches the log shows that without a request. If compaction has changed it since, a removal
	// is only late.
	if m := p.Manifest(); m != nil && m.End == log.Archived && m.Start() >= log.LogStart && p.polledWithin(keptManifestAgeMax) {
		if keep, err := p.keepIn(ctx, m, olderThan, bytesMax); err == nil && keep <= log.LogStart {
			return keep, nil
		}
	}
	if _, err := p.Refresh(ctx); err != nil {
		return 0, err
	}
	m, err := p.known(ctx, 0)
	if err != nil {
		return 0, err
	}
	return p.keepIn(ctx, m, olderThan, bytesMax)
}

// keepIn is Keep for one manifest.
func (p *Partition) keepIn(ctx context.Context, m *manifest.Manifest, olderThan, bytesMax int64) (record.Offset, error) {
	keep, total := m.End, m.Bytes()
	err := p.walk(ctx, m, nil, func(e *manifest.Entry) (bool, error) {
		old := olderThan >= 0 && e.MaxTimestamp < olderThan
		spare := bytesMax >= 0 && total-e.Length >= bytesMax
		if !old && !spare {
			keep = e.Base
			return false, nil
		}
		total -= e.Length
		return true, nil
	})
	return keep, storageError(err)
}
