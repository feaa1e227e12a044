package translate

import (
	"context"
	"errors"

	"tidewater/internal/record"
)

// A round looks through about lookaheadBytes of values for further columns. Each of its ranges gets
// a share, but at least rangeLookaheadMin.
const lookaheadBytes, rangeLookaheadMin = 16 << 20, 64 << 10

var errLookedEnough = errors.New("enough values were read")

// lookahead finds the columns of the records after the one at which a range has ended for lack of
// columns. Otherwise a topic whose every record has a new field would need two commits for each.
func (r *round) lookahead(ctx context.Context, a *Range) error {
	look := r.rows.Lookahead()
	if look == nil {
		return nil
	}
	left := max(lookaheadBytes/len(r.request.Ranges), rangeLookaheadMin)
	err := SomeRecords(ctx, a.Source, r.done.To, a.To, func(rec *record.Record) error {
		look(rec)
		// A record counts at least as much as the work for a row of many columns.
		if left -= max(len(rec.Value), 128); left < 0 || r.cfg.Overdue != nil && r.cfg.Overdue() {
			return errLookedEnough
		}
		return nil
	})
	if errors.Is(err, errLookedEnough) {
		return nil
	}
	return err
}
