package cleaner

import (
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Tiered is what the leader's log contributes to the compaction of its segments in the bucket.
type Tiered struct {
	Rules    Rules
	LogStart record.Offset
	// End is the offset below which the records are in the bucket and no longer on the leader's
	// disk, and all their transactions have ended.
	End record.Offset
	// Aborted has every aborted transaction with records in [LogStart, End).
	Aborted []logio.AbortedTxn
}

// Fit returns how many segments from the first on may become one, whether or not they are
// compacted.
func (r *Rules) Fit(segments []Segment) int {
	clean := make([]Segment, len(segments))
	for i, s := range segments {
		s.CleanTo, s.CleanMs = s.Next, 1
		clean[i] = s
	}
	return r.fit(clean)
}
