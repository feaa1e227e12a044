package restore

import "tidewater/internal/logio"

// began collects when transactions began, from extents with the highest epoch first. Several
// leaders may name one offset, if what the older one wrote there was replaced: the newest is right.
func began(extents []extent) map[TransactionStart]int64 {
	all := map[TransactionStart]int64{}
	for i := range extents {
		for _, o := range extents[i].Open {
			at := TransactionStart{o.ProducerID, o.FirstOffset}
			if _, ok := all[at]; !ok {
				all[at] = o.Began
			}
		}
	}
	return all
}

// DateOpen sets Began for the open transactions of the replayed log, or 0 if that is not known.
func (p *Partition) DateOpen(producers []logio.ProducerState) {
	// If the first records of a transaction were deleted before their upload, the replay sees it begin
	// later. Without its time, a restore could take it for an earlier one that was committed.
	cut := map[int64]TransactionStart{}
	for at, until := range p.openUntil {
		if !p.LacksProducers() || at.FirstOffset >= p.SnapshotAt || until <= p.SnapshotAt {
			continue
		}
		if other, ok := cut[at.ProducerID]; !ok || at.FirstOffset > other.FirstOffset {
			cut[at.ProducerID] = at
		}
	}
	for i := range producers {
		x := &producers[i]
		x.Began = p.Began[TransactionStart{x.ID, x.TxnStart}]
		// A producer has one transaction at a time, so one that was open around this record has it.
		if at, ok := cut[x.ID]; ok && x.Began == 0 && at.FirstOffset < x.TxnStart && x.TxnStart < p.openUntil[at] {
			x.Began = p.Began[at]
		}
	}
}
