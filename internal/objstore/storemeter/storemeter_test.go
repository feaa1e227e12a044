package storemeter

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

// scrape returns the metrics as text, with 2 GiB in the bucket.
func scrape(m *Meter, prices *Prices) string {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m.Metrics(prices, func() int64 { return 2 << 30 }), m.Seconds)
	answer := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(answer, httptest.NewRequest("GET", "/", nil))
	return answer.Body.String()
}

func wantLines(t *testing.T, text string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(text, "\ntidewater_bucket_"+line+"\n") {
			t.Errorf("no line %s", line)
		}
	}
}

func TestMeteredStoreConforms(t *testing.T) {
	objstoretest.Run(t, func(*testing.T) objstore.Store { return New().Around(objstore.NewMem(time.Now)) })
}

func TestCallsAreCountedAndPriced(t *testing.T) {
	m, ctx := New(), t.Context()
	s := m.Around(objstore.NewMem(time.Now))
	_, missing := s.Get(ctx, "a", 0, -1)
	err := errors.Join(s.Put(ctx, "a", make([]byte, 1024)), s.PutStreamIfAbsent(ctx, "b", objstoretest.StreamOf(t, make([]byte, 50))))
	exists := s.PutIfAbsent(ctx, "a", make([]byte, 7))
	_, got := s.Get(ctx, "a", 0, -1)
	_, listed := s.List(ctx, "", "", 10)
	_, now := s.Now(ctx)
	if err := errors.Join(err, got, listed, now, s.Delete(ctx, "a", "b", "c"), s.Delete(ctx)); err != nil || missing == nil || exists == nil {
		t.Fatal(err, missing, exists)
	}
	prices := &Prices{Currency: "EUR", PerGiBMonth: 3,
		RequestPrices: RequestPrices{Per1000Puts: 1000, Per1000Gets: 2000, Per1000Lists: 5000, Per1000Deletes: 7000, PerGiBRead: 100 << 20}}
	text := scrape(m, prices)
	for _, w := range []struct {
		op             string
		requests, cost int
	}{{"put", 2, 2}, {"put_stream", 1, 1}, {"get", 2, 104}, {"head", 1, 2}, {"list", 1, 5}, {"delete", 3, 21}} {
		wantLines(t, text, fmt.Sprintf(`requests_total{operation=%q} %d`, w.op, w.requests),
			fmt.Sprintf(`request_cost_total{currency="EUR",operation=%q} %d`, w.op, w.cost),
			fmt.Sprintf(`request_errors_total{error="other",operation=%q} 0`, w.op))
	}
	wantLines(t, text, `transferred_bytes_total{operation="put"} 1024`, `transferred_bytes_total{operation="put_stream"} 50`,
		`transferred_bytes_total{operation="get"} 1024`, `request_seconds_count{operation="get"} 2`, `segments_monthly_cost{currency="EUR"} 6`)
	if strings.Contains(scrape(m, nil), "cost") {
		t.Error("there is a cost without prices")
	}
}

// Shows that the retries inside a client are counted, that errors are told apart, and that a call
// whose caller left is no error.
func TestRetriesAndErrorsAreCounted(t *testing.T) {
	var status, requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(int(status.Load()))
	}))
	defer server.Close()
	cfg, err := objstore.Parse("s3://logs?region=us-east-1&endpoint=" + server.URL)
	if err != nil {
		t.Fatal(err)
	}
	cfg.AccessKey, cfg.SecretKey, cfg.Attempts = "a", "b", 2
	client, err := objstore.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	m := New()
	s := m.Around(client)
	for _, code := range []int64{http.StatusServiceUnavailable, http.StatusForbidden} {
		status.Store(code)
		if _, err := s.Head(t.Context(), "a"); err == nil {
			t.Fatalf("no error for status %d", code)
		}
	}
	left, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.Get(left, "a", 0, -1); err == nil || requests.Load() != 3 {
		t.Fatalf("%d requests reached the store, want 3; %v", requests.Load(), err)
	}
	wantLines(t, scrape(m, nil), `requests_total{operation="head"} 3`, `request_retries_total{operation="head"} 1`,
		`request_errors_total{error="unavailable",operation="head"} 1`, `request_errors_total{error="denied",operation="head"} 1`,
		`request_errors_total{error="unavailable",operation="get"} 0`)
}
