package objstore

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// A store answers a few requests very late, and a second request for the same thing is then
// usually fast. A hedger sends that second request without giving up the first (Dean and Barroso,
// "The Tail at Scale"). It hedges all reads, and the writes of callers that use HedgeWrites.
const (
	// A request is late after lateFactor times the usual time, but never before lateMin.
	lateFactor, lateMin = 4, 250 * time.Millisecond
	// lateBytes is the size of a body that doubles these times.
	lateBytes = 8 << 20
	// usualWeight is about how many requests the usual time averages.
	usualWeight = 32
	// One request in hedgeEvery may be hedged, and hedgeBurst in a row. So a store that is slow for
	// all requests gets at most 5 % more of them.
	hedgeEvery, hedgeBurst = 20, 10
)

type hedgeWritesKey struct{}

// HedgeWrites returns a context in which PutIfAbsent may send its request twice, with the same key
// and bytes. The slower request is canceled before the call returns, but the store may still carry
// it out later, even after a delete. So use it only for an immutable object that readers would
// ignore after its deletion, and that a cleanup would delete again.
func HedgeWrites(ctx context.Context) context.Context {
	return context.WithValue(ctx, hedgeWritesKey{}, true)
}

// hedger decides which requests of one kind are sent twice. It is safe for concurrent use.
type hedger struct {
	mu    sync.Mutex
	usual time.Duration // moving average, for a request without a body
	owed  int           // requests that have to follow until all hedges are paid for
}

// begin counts a request, and returns after what time it is late.
func (h *hedger) begin() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.owed = max(h.owed-1, 0)
	return max(lateMin, lateFactor*h.usual)
}

// observe adds the time of a request to the average.
func (h *hedger) observe(took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.usual += (took - h.usual) / usualWeight
}

// admit reports whether a late request may be hedged.
func (h *hedger) admit() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.owed+hedgeEvery > hedgeBurst*hedgeEvery {
		return false
	}
	h.owed += hedgeEvery
	return true
}

// attempt is one of the two requests of a race.
type attempt struct {
	response *http.Response // nil for a write
	err      error
	cancel   context.CancelFunc
}

// answered reports whether the other request could have no better result.
func (a *attempt) answered() bool {
	return errors.Is(a.err, ErrExists) || a.err == nil && (a.response == nil || a.response.StatusCode < http.StatusInternalServerError)
}

// race calls send, and calls it a second time if the first call is late. It returns the first
// answer, or else the last failure, when both calls have ended. The caller cancels the winner when
// it has read the response.
func (h *hedger) race(ctx context.Context, bodyBytes int, send func(context.Context) (*http.Response, error)) (winner *attempt, hedged bool) {
	ended := make(chan *attempt, 2)
	start := func() *attempt {
		own, cancel := context.WithCancel(ctx)
		a := &attempt{cancel: cancel}
		go func() {
			a.response, a.err = send(own)
			ended <- a
		}()
		return a
	}
	scale := 1 + float64(bodyBytes)/lateBytes
	began, limit, first := time.Now(), h.begin(), start()
	late := time.NewTimer(time.Duration(float64(limit) * scale))
	defer late.Stop()
	select {
	case <-ended:
		h.observe(time.Duration(float64(time.Since(began)) / scale))
		return first, false
	case <-late.C:
		// A request that hangs counts only up to the limit, so that it hardly moves the average.
		h.observe(limit)
	}
	if !h.admit() {
		return <-ended, false
	}
	noteRetry(ctx)
	loser := start()
	if winner = <-ended; winner == loser {
		loser = first
	}
	// After a failure, the other request may still succeed.
	if !winner.answered() {
		winner, loser = loser, winner
	}
	loser.cancel()
	<-ended
	if loser.response != nil {
		_ = loser.response.Body.Close() // nothing reads it
	}
	return winner, true
}

// hedgingTransport hedges reads until the header of a response arrives. Only one body is read, so
// a hedge needs no second buffer.
type hedgingTransport struct {
	http.RoundTripper
	objects, lists hedger
}

// RoundTrip implements http.RoundTripper.
func (t *hedgingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return t.RoundTripper.RoundTrip(r)
	}
	h := &t.objects
	if r.URL.Query().Has("prefix") {
		h = &t.lists
	}
	winner, _ := h.race(r.Context(), 0, func(ctx context.Context) (*http.Response, error) {
		return t.RoundTripper.RoundTrip(r.WithContext(ctx))
	})
	if winner.err != nil {
		winner.cancel()
		return nil, winner.err
	}
	winner.response.Body = cancelingBody{winner.response.Body, winner.cancel}
	return winner.response, nil
}

// cancelingBody releases the context of its request when it is closed.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

// Close implements io.Closer.
func (b cancelingBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}

// hedgedPut returns a conditional write that is hedged if its context allows that.
func (h *hedger) hedgedPut(size int, put func(context.Context) error) conditionalPut {
	return func(ctx context.Context) (bool, error) {
		if ctx.Value(hedgeWritesKey{}) == nil {
			return false, put(ctx)
		}
		winner, hedged := h.race(ctx, size, func(ctx context.Context) (*http.Response, error) { return nil, put(ctx) })
		winner.cancel()
		return hedged, winner.err
	}
}
