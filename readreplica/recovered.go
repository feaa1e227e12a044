package readreplica

import (
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Leader epochs never fall along a log. When a leader begins its epoch at an offset, records
// above it of lower epochs are not part of the log. After an election there are none, since an
// elected leader has everything that was committed. After 'tidewater partition unsafe-recover'
// there can be some: tail objects of the lost leader, whose records were given up.

// begins records that epoch begins at or below offset at, and removes the batches of earlier epochs
// above that offset.
func (p *Partition) begins(epoch record.LeaderEpoch, at record.Offset) {
	// Epochs never fall, so only the first chunk or batch after the offset can show an earlier one.
	if i := chunkAfter(p.spooled, at); i < len(p.spooled) && p.spooled[i].epoch < epoch {
		// Drop the whole chunk and everything after it. The new leader's tail begins at the end of the
		// manifest, so it supplies the valid batches again.
		p.cut(0, max(p.spooled[i].base, p.archived))
		p.unspool(i, len(p.spooled))
		return
	}
	if i := batchAfter(p.run, at); i < len(p.run) && record.Batch(p.run[i].batch).Epoch() < epoch {
		p.cut(i, max(p.run[i].base, p.archived))
	}
}

// cut removes the batches from index i on from the run, which then ends at end.
func (p *Partition) cut(i int, end record.Offset) {
	for _, b := range p.run[i:] {
		p.bytes -= b.memoryBytes()
	}
	p.end = end
	p.run = slices.Clone(p.run[:i])
	p.epochs = slices.DeleteFunc(p.epochs, func(e logio.EpochStart) bool { return e.Start >= p.end })
	// Markers may have been among the removed batches. The new leader's tails restore the last stable
	// offset.
	p.stable, p.endings = 0, nil
}

// stated applies what an extent shows about the start of its leader's epoch, and of the epochs of
// its batches.
func (p *Partition) stated(x *manifest.Extent, batches [][]byte) {
	// A leader's high watermark is never below the beginning of its epoch.
	switch {
	case x.Epoch > p.newest.Epoch:
		p.newest = logio.EpochStart{Epoch: x.Epoch, Start: x.HighWatermark}
	case x.Epoch == p.newest.Epoch:
		p.newest.Start = min(p.newest.Start, x.HighWatermark)
	}
	if len(p.run)+len(p.spooled) == 0 {
		return
	}
	// The high watermark is only an upper bound of the epoch's start. The first batch of each epoch in
	// the extent may show a lower one.
	p.begins(x.Epoch, x.HighWatermark)
	epoch := record.LeaderEpoch(-1)
	for _, raw := range batches {
		if b := record.Batch(raw); b.Epoch() > epoch {
			epoch = b.Epoch()
			p.begins(epoch, b.BaseOffset())
		}
	}
}

// lost reports whether a batch is not part of the log, because a later epoch begins below its end.
func (p *Partition) lost(b record.Batch) bool {
	later := func(e logio.EpochStart) bool { return e.Epoch > b.Epoch() && e.Start < b.NextOffset() }
	return later(p.newest) || slices.ContainsFunc(p.epochs, later)
}
