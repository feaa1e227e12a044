package icebergtest

import (
	"context"

	"tidewater/catalog/tablefs"
	"tidewater/internal/objstore"
)

// RoundTrips counts the longest chain of requests that wait for each other. It is for one
// goroutine.
type RoundTrips struct{ N int }

// Request counts one request. It is an objstore.Fault.Before.
func (r *RoundTrips) Request(objstore.Call) { r.N++ }

// Concurrent is a parallel.Func. It makes the calls in order, and counts as if tablefs.RequestsMax
// of them ran at a time.
func (r *RoundTrips) Concurrent(ctx context.Context, n int, do func(context.Context, int) error) error {
	start, end := r.N, r.N
	for i := range n {
		if i%tablefs.RequestsMax == 0 {
			start = end
		}
		r.N = start
		if err := do(ctx, i); err != nil {
			return err
		}
		end = max(end, r.N)
	}
	r.N = end
	return nil
}

// Of returns the round trips of an operation.
func (r *RoundTrips) Of(operation func()) int {
	before := r.N
	operation()
	return r.N - before
}
