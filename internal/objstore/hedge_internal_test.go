package objstore

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/loop"
)

// scriptedTransport answers request n, from 1, after a delay and with a status.
type scriptedTransport struct {
	sent   atomic.Int64
	script func(n int64) (time.Duration, int)
}

func (s *scriptedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	delay, status := s.script(s.sent.Add(1))
	if err := loop.Sleep(r.Context(), delay); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader("body")), Request: r}, nil
}

func roundTrip(t *testing.T, through http.RoundTripper, method string) time.Duration {
	t.Helper()
	began := time.Now()
	resp, err := through.RoundTrip(httptest.NewRequest(method, "/bucket/key", nil))
	if err != nil || resp.StatusCode != http.StatusOK || resp.Request.Context().Err() != nil {
		t.Fatalf("%s: %v, %v", method, resp, err)
	}
	resp.Body.Close()
	return time.Since(began)
}

func TestLateReadIsHedged(t *testing.T) {
	for _, c := range []struct {
		method       string
		secondStatus int
		want         time.Duration
	}{{"GET", 200, lateMin}, {"HEAD", 200, lateMin}, {"GET", 503, time.Minute}, {"DELETE", 200, time.Minute}, {"PUT", 200, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			store := &scriptedTransport{script: func(n int64) (time.Duration, int) {
				if n == 1 {
					return time.Minute, http.StatusOK
				}
				return 0, c.secondStatus
			}}
			if took := roundTrip(t, &hedgingTransport{RoundTripper: store}, c.method); took != c.want {
				t.Errorf("%+v: took %s", c, took)
			}
		})
	}
}

func TestHedgesAreABoundedShareOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &scriptedTransport{script: func(n int64) (time.Duration, int) {
			if n%6 == 0 {
				return time.Hour, http.StatusOK
			}
			return 0, http.StatusOK
		}}
		through := &hedgingTransport{RoundTripper: store}
		for range 1000 {
			roundTrip(t, through, http.MethodGet)
		}
		if n := store.sent.Load(); n < 1050 || n > 1060 {
			t.Errorf("1,000 reads made %d requests", n)
		}
	})
}

// The first request creates the object, and its reply hangs. The second one finds the object.
func TestHedgedWriteRecognizesItsOwnObject(t *testing.T) {
	for _, c := range []struct {
		allowed, sameBytes bool
		requests           int64
		want               error
	}{{true, true, 2, nil}, {true, false, 2, ErrExists}, {false, true, 1, nil}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, s := t.Context(), &retrier{cfg: Config{}.withDefaults()}
			if c.allowed {
				ctx = HedgeWrites(ctx)
			}
			var sent, running atomic.Int64
			err := s.create(ctx, "key", 0, s.writes.hedgedPut(0, func(ctx context.Context) error {
				running.Add(1)
				defer running.Add(-1)
				if sent.Add(1) == 1 {
					return loop.Sleep(ctx, 5*time.Second)
				}
				return ErrExists
			}), func(context.Context) (bool, error) { return c.sameBytes, nil })
			if !errors.Is(err, c.want) || sent.Load() != c.requests || running.Load() != 0 {
				t.Errorf("%+v: %d requests, of which %d still run: %v", c, sent.Load(), running.Load(), err)
			}
		})
	}
}
