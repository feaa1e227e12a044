package logtest

import (
	"context"
	"time"

	"tidewater/internal/logio"
)

// Lease is the lease of a leader whose followers answer, but may be late. The zero value holds.
type Lease struct {
	Ended     bool
	Confirmed time.Time // a majority has confirmed the leader for requests up to this time
}

// Err returns the error of a call without a context.
func (l *Lease) Err() error {
	if l.Ended {
		return logio.ErrLeaseEnded
	}
	return nil
}

// Await returns the error of a read. A read that may wait gets its confirmation.
func (l *Lease) Await(ctx context.Context) error {
	a, ok := logio.ArrivalOf(ctx)
	if l.Ended && a.Wait > 0 {
		l.Confirmed = a.At
	}
	if ok && !a.At.After(l.Confirmed) {
		return nil
	}
	return l.Err()
}
