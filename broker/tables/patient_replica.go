package tables

import (
	"context"
	"errors"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// A read is tried up to readAttempts times, with readPause between two.
const readAttempts, readPause = 40, 50 * time.Millisecond

// patientReplica repeats a read that a leader refuses for a moment. On a busy machine, its lease
// often ends briefly. The error would discard the work of the table's round.
type patientReplica struct{ Replica }

// Read implements translate.Source.
func (p patientReplica) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	for attempt := 1; ; attempt++ {
		res, err := p.Replica.Read(ctx, r)
		if attempt == readAttempts || !errors.Is(err, logio.ErrNotAvailable) || !p.Leadership().Leading || loop.Sleep(ctx, readPause) != nil {
			return res, err
		}
	}
}

// replica is Logs.Replica.
func (t *Tables) replica(id record.PartitionID) (Replica, bool) {
	r, ok := t.cfg.Replica(id)
	return patientReplica{r}, ok
}
