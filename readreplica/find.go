package readreplica

import (
	"context"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/remote"
)

// Find implements kafka.Partition.
func (p *Partition) Find(ctx context.Context, ts int64, iso logio.Isolation) (logio.FoundOffset, error) {
	o, err := p.Offsets()
	if err != nil {
		return logio.FoundOffset{}, err
	}
	at := func(x record.Offset) (logio.FoundOffset, error) {
		return logio.FoundOffset{Offset: x, Timestamp: -1, Epoch: p.epochOf(x)}, nil
	}
	switch ts {
	case logio.TimeLatest:
		return at(o.End(iso))
	case logio.TimeEarliest:
		return at(o.LogStart)
	case logio.TimeEarliestLocal:
		return at(o.LocalLogStart)
	case logio.TimeLatestTiered:
		if o.Archived <= o.LogStart {
			return logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}, nil
		}
		return at(o.Archived - 1)
	case logio.TimeMaxTimestamp:
		return p.findMax(ctx, o, iso)
	}
	// Search the tails first. A new manifest moves records from there into segments at any moment, so
	// the opposite order could miss them in both.
	found := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	err = p.eachTail(ctx, o.End(iso), func(newest int64) bool { return found.Offset < 0 && newest >= ts }, func(batches []record.Batch) error {
		for _, b := range batches {
			if found.Offset >= 0 {
				break
			}
			var err error
			if found, err = remote.FindInBatches(ctx, b, o.LogStart, ts); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return logio.FoundOffset{}, err
	}
	// The segments have the lower offsets, so their match comes first.
	if first, err := p.src.Find(ctx, o.LogStart, ts); err != nil {
		return logio.FoundOffset{}, err
	} else if first.Offset >= 0 {
		found = first
	}
	// The first match is not visible at this isolation level yet.
	if found.Offset >= o.End(iso) {
		return logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}, nil
	}
	return found, nil
}

// findMax compares the newest record of the bucket's segments with those in
// the spool and in memory.
func (p *Partition) findMax(ctx context.Context, o logio.Offsets, iso logio.Isolation) (logio.FoundOffset, error) {
	end := o.End(iso)
	at, ms, epoch := record.Offset(-1), int64(-1), record.LeaderEpoch(-1)
	err := p.eachTail(ctx, end, func(newest int64) bool { return newest > ms }, func(batches []record.Batch) error {
		a, m, e, err := record.Newest(ctx, batches, o.LogStart, end)
		if m > ms {
			at, ms, epoch = a, m, e
		}
		return err
	})
	if err != nil {
		return logio.FoundOffset{}, err
	}
	// Pass the best timestamp of the tails, so that segments with only older records are not read.
	// The tails had all that follows the segments known now, so the search needs no newer manifest.
	found, err := p.src.FindMax(ctx, o.LogStart, min(end, p.src.End()), ms)
	if err != nil {
		return found, err
	}
	// If the timestamps are equal, the lower offset wins.
	if ms > found.Timestamp || ms == found.Timestamp && at < found.Offset {
		return logio.FoundOffset{Offset: at, Timestamp: ms, Epoch: epoch}, nil
	}
	return found, nil
}

// eachTail calls fn with the read-only batches that may not be in a segment yet, oldest first, up
// to end. It takes one piece at a time: a chunk of the spool, or as much from memory. So a search
// that waits keeps little, however long the tail is. wanted gets the greatest timestamp that a
// piece claims.
//
// It skips what a manifest covers in the meantime, so the caller must search the segments next.
func (p *Partition) eachTail(ctx context.Context, end record.Offset, wanted func(newest int64) bool, fn func([]record.Batch) error) error {
	for at := record.Offset(0); at < end && ctx.Err() == nil; {
		piece, run := p.pieceAfter(at)
		var err error
		switch {
		case piece.next <= at:
			_, err = p.Offsets() // a closed partition has dropped its tail
			return err
		case !wanted(piece.maxTimestamp):
		case piece.file == nil:
			err = fn(batchesOf(run)) // run is not used again, so a slow fn does not keep all of p.run
		default:
			err = piece.use(ctx, func(run []cachedBatch) error { return fn(batchesOf(run)) })
		}
		if piece.file != nil {
			piece.file.drop()
		}
		if err != nil {
			return err
		}
		at = piece.next
	}
	return ctx.Err()
}

// pieceAfter returns the first piece of the tail that ends after an offset, or a zero chunk. If the
// piece has a file, the caller must drop that. Otherwise run has its batches.
func (p *Partition) pieceAfter(at record.Offset) (piece chunk, run []cachedBatch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := chunkAfter(p.spooled, at); i < len(p.spooled) {
		p.spooled[i].file.hold(1)
		return p.spooled[i], nil
	}
	run, piece.maxTimestamp = p.run[batchAfter(p.run, at):], -1
	n := 0
	for ; n < len(run) && piece.length < chunkBytes; n++ {
		piece.add(run[n])
	}
	return piece, run[:n] // appends to p.run leave this part alone, and other changes copy it
}

func batchesOf(run []cachedBatch) []record.Batch {
	all := make([]record.Batch, len(run))
	for i, b := range run {
		all[i] = b.batch
	}
	return all
}

// epochOf returns the leader epoch of an offset, -1 if unknown.
func (p *Partition) epochOf(o record.Offset) record.LeaderEpoch {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := record.LeaderEpoch(-1)
	for _, h := range p.epochs {
		if h.Start <= o {
			e = h.Epoch
		}
	}
	return e
}

// EpochEnd implements kafka.Partition. It answers as the source's leaders do.
func (p *Partition) EpochEnd(epoch record.LeaderEpoch) (logio.EpochEnd, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return logio.EpochEnd{}, logio.ErrClosed
	}
	o := p.offsets()
	// An epoch newer than the current one is unknown. The current one ends at the high watermark.
	if epoch >= o.Epoch {
		if epoch > o.Epoch {
			return logio.EpochEnd{Epoch: -1, End: -1}, nil
		}
		return logio.EpochEnd{Epoch: o.Epoch, End: o.HighWatermark}, nil
	}
	// An older epoch ends where the next higher one begins. Without a higher one in the history, it
	// reaches to the high watermark.
	i := slices.IndexFunc(p.epochs, func(h logio.EpochStart) bool { return h.Epoch > epoch })
	switch {
	case len(p.epochs) == 0:
		return logio.EpochEnd{Epoch: epoch, End: o.HighWatermark}, nil
	case i == 0:
		return logio.EpochEnd{Epoch: epoch, End: p.epochs[0].Start}, nil
	case i > 0:
		return logio.EpochEnd{Epoch: p.epochs[i-1].Epoch, End: p.epochs[i].Start}, nil
	}
	return logio.EpochEnd{Epoch: p.epochs[len(p.epochs)-1].Epoch, End: o.HighWatermark}, nil
}

// Wrote reports whether the log has, or has had, records of a leader epoch.
func (p *Partition) Wrote(epoch record.LeaderEpoch) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.epochs, func(h logio.EpochStart) bool { return h.Epoch == epoch })
}
