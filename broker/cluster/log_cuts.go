package cluster

import (
	"slices"

	"tidewater/internal/record"
)

// LogCut says where a partition's log ended after a loss: a restore from the bucket, or a recovery
// from a lost majority. Records that clients got before it at End or above are lost, and other
// records have their offsets since.
type LogCut struct {
	_ struct{} `cbor:",toarray"` // a partition may have several, so their fields have no keys
	// Epoch is the last leader epoch that may have existed before the loss.
	Epoch record.LeaderEpoch
	End   record.Offset
}

// logCutsMax bounds the losses that a partition remembers, the newest of them. A client would
// have to sleep through more of them to be missed.
const logCutsMax = 8

// restoredEpochGap is what the leader epochs of a restored partition skip. The bucket may lack the
// last epochs of the lost cluster, since an election alone writes nothing there. With the gap no
// epoch of the new cluster is one that clients know from the lost one.
const restoredEpochGap = 1000

// addCut adds the cut of the newest loss.
func addCut(cuts []LogCut, c LogCut) []LogCut {
	// An earlier cut at the same offset or above says nothing that the new one does not say: whoever is
	// affected by the earlier one has an older epoch, too. So both numbers of the list rise strictly.
	kept := slices.Clone(cuts)
	for len(kept) > 0 && kept[len(kept)-1].End >= c.End {
		kept = kept[:len(kept)-1]
	}
	kept = append(kept, c)
	return kept[max(0, len(kept)-logCutsMax):]
}

// LostFrom returns the offset from which records of a leader epoch are lost; ok is false if nothing
// was lost after that epoch, or the epoch is not known (0 or less).
func (p *Partition) LostFrom(epoch record.LeaderEpoch) (end record.Offset, ok bool) {
	for _, c := range p.Cuts {
		if epoch > 0 && epoch <= c.Epoch {
			return c.End, true
		}
	}
	return 0, false
}
