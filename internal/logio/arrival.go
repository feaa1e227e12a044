package logio

import (
	"context"
	"errors"
	"time"
)

// ConfirmationWait is how long a client's request waits for a leader without a lease. It is below
// the ten seconds after which some clients give a request up.
const ConfirmationWait = 8 * time.Second

// Arrival is when a request came. Its reads must show what was acknowledged before that time, and
// need not show more. So a leader whose lease has ended can still serve them, once a majority has
// confirmed it after At.
type Arrival struct {
	At   time.Time     // of time.Now
	Wait time.Duration // how long after At a read may wait for that confirmation
}

type arrivalKey struct{}

// WithArrival returns a context for the calls of Read, Find and AwaitOffsets of one request.
func WithArrival(ctx context.Context, a Arrival) context.Context {
	return context.WithValue(ctx, arrivalKey{}, a)
}

// ArrivalOf returns the argument of WithArrival. Without one, reads need a lease.
func ArrivalOf(ctx context.Context) (a Arrival, ok bool) {
	a, ok = ctx.Value(arrivalKey{}).(Arrival)
	return a, ok
}

// OffsetReader is the part of a log that AwaitOffsets uses.
type OffsetReader interface {
	Offsets() (Offsets, error)
	Read(ctx context.Context, r ReadRequest) (ReadResult, error)
}

// AwaitOffsets is log.Offsets for a request with an Arrival. It waits only if the lease has ended.
func AwaitOffsets(ctx context.Context, log OffsetReader) (Offsets, error) {
	o, err := log.Offsets()
	if !errors.Is(err, ErrLeaseEnded) {
		return o, err
	}
	// A read of no bytes waits for the confirmation, and returns only the offsets.
	res, err := log.Read(ctx, ReadRequest{Offset: o.HighWatermark, CurrentEpoch: -1})
	if err != nil && !errors.Is(err, ErrOffsetOutOfRange) { // retention may have passed the offset meanwhile
		return o, err
	}
	return res.Offsets, nil
}
