package partition

import (
	"fmt"
	"slices"
	"sort"

	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// epochsMax limits a partition's leader-epoch history, so that it fits into a mark. The oldest
// epochs are removed first. A client that asks for one of them gets the start of the oldest known
// epoch, as after retention.
const epochsMax = 4096

// epochHistory has the leader epochs of a log, each with the offset of its first record. Epochs and
// offsets are strictly increasing.
type epochHistory []logio.EpochStart

// add stores that a batch of epoch begins at start. Only the first batch of an epoch adds a line,
// so a term without records has none.
func (h *epochHistory) add(epoch record.LeaderEpoch, start record.Offset) {
	if n := len(*h); n > 0 && (*h)[n-1].Epoch >= epoch {
		return
	}
	if len(*h) >= epochsMax {
		*h = slices.Delete(*h, 0, len(*h)-epochsMax+1)
	}
	*h = append(*h, logio.EpochStart{Epoch: epoch, Start: start})
}

// cutBack removes epochs whose first record is at or above next.
func (h *epochHistory) cutBack(next record.Offset) {
	n := len(*h)
	for n > 0 && (*h)[n-1].Start >= next {
		n--
	}
	*h = (*h)[:n]
}

// before returns the history of the offsets below end.
func (h epochHistory) before(end record.Offset) epochHistory {
	c := slices.Clone(h)
	c.cutBack(end)
	return c
}

// at returns the epoch of the record at o, -1 if unknown.
func (h epochHistory) at(o record.Offset) record.LeaderEpoch {
	for i := len(h) - 1; i >= 0; i-- {
		if h[i].Start <= o {
			return h[i].Epoch
		}
	}
	return -1
}

// check compares the leader epochs of batches, which their CRCs do not cover, with the history. The
// batches are in order. It returns how many at the front are right.
func (h epochHistory) check(batches [][]byte) (sound int, err error) {
	if len(batches) == 0 {
		return 0, nil
	}
	first := record.Batch(batches[0]).BaseOffset()
	i := sort.Search(len(h), func(i int) bool { return h[i].Start > first }) - 1
	for n, raw := range batches {
		b := record.Batch(raw)
		for i+1 < len(h) && h[i+1].Start <= b.BaseOffset() {
			i++
		}
		if i >= 0 && b.Epoch() != h[i].Epoch {
			return n, fmt.Errorf("%w: batch at offset %d has leader epoch %d, expected %d", segment.ErrCorrupt, b.BaseOffset(), b.Epoch(), h[i].Epoch)
		}
	}
	return len(batches), nil
}

// endOf answers Kafka's OffsetForLeaderEpoch: the largest epoch of the log up to the one asked for,
// and where it ends. logEnd is the end of the newest epoch. An epoch before all known ones ends
// where the oldest known one begins, or at logEnd if there is none: a consumer that gets "unknown"
// instead would assume that the log was truncated. An epoch above current is unknown.
func (h epochHistory) endOf(asked, current record.LeaderEpoch, logEnd record.Offset) logio.EpochEnd {
	unknown := logio.EpochEnd{Epoch: -1, End: -1}
	if asked < 0 || asked > current {
		return unknown
	}
	if len(h) == 0 {
		return logio.EpochEnd{Epoch: asked, End: logEnd}
	}
	i := len(h) - 1
	for i >= 0 && h[i].Epoch > asked {
		i--
	}
	switch {
	case i < 0:
		return logio.EpochEnd{Epoch: asked, End: h[0].Start}
	case i == len(h)-1:
		return logio.EpochEnd{Epoch: h[i].Epoch, End: logEnd}
	}
	return logio.EpochEnd{Epoch: h[i].Epoch, End: h[i+1].Start}
}
