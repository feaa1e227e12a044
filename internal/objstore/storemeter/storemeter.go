// Package storemeter measures the calls to an object store: requests, bytes, errors, latency and an
// estimate of their cost, by operation. It also adds each call to the trace of its context.
//
// A broker wraps each client of a bucket with one Meter, below everything that paces or withholds
// calls. The wrapper changes no call and no result. There are no goroutines, and nothing survives a
// restart.
package storemeter

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tidewater/internal/objstore"
	"tidewater/internal/observe/tracing"
)

// operation is a kind of call, as stores bill them. A streamed upload is a kind of its own: its
// time includes reading the body, and the pauses in favor of clients.
type operation int

const (
	opPut operation = iota
	opPutStream
	opGet
	opHead
	opList
	opDelete
	operations
)

var operationNames = [operations]string{"put", "put_stream", "get", "head", "list", "delete"}

// failure is why a call failed.
type failure int

const (
	unavailable failure = iota
	denied
	other
	failures
)

var failureNames = [failures]string{"unavailable", "denied", "other"}

// counters count the calls of one operation.
type counters struct {
	requests, retries, bytes atomic.Int64
	errors                   [failures]atomic.Int64
}

// Meter counts the calls of all stores that it has wrapped. It is safe for concurrent use.
type Meter struct {
	// Seconds is the latency of calls. It is registered in addition to Metrics.
	Seconds *prometheus.HistogramVec

	of       [operations]counters
	accounts accounts
}

// New returns a Meter without any call.
func New() *Meter {
	return &Meter{Seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "tidewater_bucket_request_seconds", Buckets: prometheus.ExponentialBuckets(0.002, 2, 16), // to 65 s
		Help: "Time of a call to the store, with its retries, by operation. put_stream includes the pauses of a paced upload.",
	}, []string{"operation"})}
}

// Around returns a store that counts the calls to s.
func (m *Meter) Around(s objstore.Store) objstore.Store { return store{s, m} }

// call is a call that has begun.
type call struct {
	meter *Meter
	op    operation
	key   string
	began time.Time
	// requests is how many requests the call takes if it succeeds at once.
	requests int
}

func (m *Meter) begin(ctx context.Context, op operation, key string) (context.Context, call) {
	m.of[op].requests.Add(1)
	return objstore.CountRetries(ctx, &m.of[op].retries), call{meter: m, op: op, key: key, began: time.Now(), requests: 1}
}

// end counts the result of a call that was to transfer this many bytes.
func (c call) end(ctx context.Context, bytes int64, err error) {
	counts := &c.meter.of[c.op]
	took := time.Since(c.began)
	if work := tracing.IterationOf(ctx); work != nil {
		work.Add(c.step(bytes, err))
	}
	switch {
	case err == nil:
		counts.requests.Add(int64(c.requests - 1))
		counts.bytes.Add(bytes)
		took /= time.Duration(c.requests)
		c.meter.accounts.add(c.key, requestsOf(c.op, float64(c.requests), float64(bytes)))
	case expected(err):
		c.meter.accounts.add(c.key, requestsOf(c.op, 1, 0))
	case errors.Is(ctx.Err(), context.Canceled):
		return // the caller has left, which says nothing about the store
	case errors.Is(err, objstore.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		counts.errors[unavailable].Add(1)
	case errors.Is(err, objstore.ErrDenied):
		counts.errors[denied].Add(1)
	default:
		counts.errors[other].Add(1)
	}
	c.meter.Seconds.WithLabelValues(operationNames[c.op]).Observe(took.Seconds())
}

// expected reports whether an error is an answer that callers expect, and no failure.
func expected(err error) bool {
	return errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrExists)
}

// step describes the call for a trace.
func (c call) step(bytes int64, err error) tracing.Step {
	if expected(err) {
		err = nil
	}
	return tracing.Step{
		Name: "bucket " + operationNames[c.op], Key: c.key, Began: c.began, Ended: time.Now(),
		Bytes: bytes, Write: c.op == opPut || c.op == opPutStream, Err: err,
	}
}

// store does not embed the Store, so that a new method of the interface cannot go uncounted.
type store struct {
	below objstore.Store
	meter *Meter
}

// Put implements objstore.Store.
func (s store) Put(ctx context.Context, key string, body []byte) error {
	ctx, c := s.meter.begin(ctx, opPut, key)
	err := s.below.Put(ctx, key, body)
	c.end(ctx, int64(len(body)), err)
	return err
}

// PutIfAbsent implements objstore.Store.
func (s store) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	ctx, c := s.meter.begin(ctx, opPut, key)
	err := s.below.PutIfAbsent(ctx, key, body)
	c.end(ctx, int64(len(body)), err)
	return err
}

// PutStreamIfAbsent implements objstore.Store.
func (s store) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	ctx, c := s.meter.begin(ctx, opPutStream, key)
	err := s.below.PutStreamIfAbsent(ctx, key, body)
	c.end(ctx, body.Size, err)
	return err
}

// Get implements objstore.Store.
func (s store) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	ctx, c := s.meter.begin(ctx, opGet, key)
	body, err := s.below.Get(ctx, key, offset, length)
	c.end(ctx, int64(len(body)), err)
	return body, err
}

// Head implements objstore.Store.
func (s store) Head(ctx context.Context, key string) (objstore.Info, error) {
	ctx, c := s.meter.begin(ctx, opHead, key)
	info, err := s.below.Head(ctx, key)
	c.end(ctx, 0, err)
	return info, err
}

// List implements objstore.Store.
func (s store) List(ctx context.Context, prefix, after string, max int) (objstore.Page, error) {
	ctx, c := s.meter.begin(ctx, opList, prefix)
	page, err := s.below.List(ctx, prefix, after, max)
	c.end(ctx, 0, err)
	return page, err
}

// Delete implements objstore.Store. Stores get one request for each key. A call that fails counts
// as one request, since its error does not say how far it came.
func (s store) Delete(ctx context.Context, keys ...string) error {
	if len(keys) == 0 {
		return s.below.Delete(ctx)
	}
	ctx, c := s.meter.begin(ctx, opDelete, keys[0])
	c.requests = len(keys)
	err := s.below.Delete(ctx, keys...)
	c.end(ctx, 0, err)
	return err
}

// Now implements objstore.Store. Stores answer it with a HEAD request.
func (s store) Now(ctx context.Context) (time.Time, error) {
	ctx, c := s.meter.begin(ctx, opHead, "")
	now, err := s.below.Now(ctx)
	c.end(ctx, 0, err)
	return now, err
}
