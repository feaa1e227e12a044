package partition

import (
	"slices"

	"tidewater/internal/cleaner"
	"tidewater/internal/record"
)

// A tiered topic is compacted in the bucket only (tiering/compact). Its local segments stay as
// they were written, until local retention removes them.

// Compacted reports whether the topic is compacted in the bucket.
func (p *Partition) Compacted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settings.CompactedInBucket()
}

// ForTieredCompaction returns what compaction in the bucket needs of the leader's log.
func (p *Partition) ForTieredCompaction() cleaner.Tiered {
	p.mu.Lock()
	txns := &p.live.producers.txns
	t := cleaner.Tiered{
		Rules: compactionRules(&p.settings), LogStart: p.marks.logStart, Aborted: slices.Clone(txns.aborted),
		End: min(p.localStart, p.marks.archived, txns.firstUndecided(p.highWatermark)),
	}
	p.mu.Unlock()
	if p.cfg.Pin != nil {
		if at, ok := p.cfg.Pin(); ok {
			t.End = min(t.End, at)
		}
	}
	return t
}

// Trimmed returns the offset below which this replica has no record on its disk, 0 if that is not
// known. A tombstone in the bucket must stay while any replica can serve an older value of its key.
func (p *Partition) Trimmed() record.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped != nil || p.closed || p.prepared != nil {
		return 0
	}
	return p.localStart
}

// DecidedBefore returns the offset below which every transaction has its marker before the end of a
// producer snapshot.
func DecidedBefore(snapshot []byte) (record.Offset, error) {
	_, next, s, err := decodeSnapshot(snapshot)
	if err != nil {
		return 0, err
	}
	return s.txns.firstUndecided(next), nil
}
