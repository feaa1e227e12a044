package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/objstore"
)

func TestLoadedMetadataAreRefusedInAFullPool(t *testing.T) {
	m := newMemoryBudget(nil, slog.Default())
	p := &reservation{memoryBudget: m}
	m.steps.Join(&p.steps, fair.Client{})
	if first, second := p.tryReserve(m.steps.Max()), p.tryReserve(1<<20); first != nil || !errors.Is(second, catalog.ErrUnavailable) {
		t.Errorf("got %v and %v", first, second)
	}
}

func TestLargeBodyNeedsFreeMemory(t *testing.T) {
	for _, c := range []struct {
		bodyBytes, resident int64
		want                error
	}{{1 << 20, memory.CoveredMin, nil}, {15 << 20, 600 << 20, nil}, {15 << 20, 800 << 20, catalog.ErrUnavailable}} {
		pools := memory.New(memory.CoveredMin, nil)
		pools.Measure(func() int64 { return c.resident }, func() {})
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(`"`+strings.Repeat("x", int(c.bodyBytes))+`"`))
		r, leave := newMemoryBudget(pools, slog.Default()).enter(httptest.NewRecorder(), r, nil)
		if err := decode(r, new(string)); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
		leave()
	}
}

func TestRequestsWithABodyTakeTurnsByClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemoryBudget(nil, slog.Default())
		post := func(from string, want error) *reservation {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("{}"))
			r.RemoteAddr = from + ":1"
			r, leave := m.enter(httptest.NewRecorder(), r, nil)
			t.Cleanup(leave)
			if err := decode(r, new(struct{})); !errors.Is(err, want) {
				t.Fatalf("%s: got %v, want %v", from, err, want)
			}
			return reservationOf(r.Context())
		}
		var last *reservation
		for range turnsPerCore * runtime.GOMAXPROCS(0) {
			last = post("10.0.0.1", nil)
		}
		post("10.0.0.1", ErrTooManyRequests)
		post("10.0.0.2", nil)
		last.answer(io.Discard, nil)
		post("10.0.0.1", nil)
	})
}

func TestRequirementsHaveALimit(t *testing.T) {
	if _, err := applyChecked(t.Context(), nil, nil, tableChange{Requirements: make([]table.Requirement, updatesMax+1)}); !errors.Is(err, catalog.ErrInvalid) {
		t.Errorf("got %v", err)
	}
}

func TestUnreadListingsAreCounted(t *testing.T) {
	m := newMemoryBudget(nil, slog.Default())
	hold := func(method string, bytes int64) error {
		p := &reservation{memoryBudget: m}
		m.steps.Join(&p.steps, fair.Client{})
		m.beyond.Join(&p.beyond, fair.Client{})
		return p.holdAnswer(bytes, method)
	}
	if err := errors.Join(hold(http.MethodGet, 2*m.steps.Max()), hold(http.MethodGet, budgetStep), hold(http.MethodPost, 1<<20)); err != nil {
		t.Errorf("the first listing, a small one and a change: %v", err)
	}
	if err := hold(http.MethodGet, 1<<20); !errors.Is(err, catalog.ErrUnavailable) {
		t.Errorf("a listing in a full pool: %v", err)
	}
}

func TestOnlyASmallerUserOrASlowClientEndsARequestBeyondTheRoom(t *testing.T) {
	const large, small = "10.0.0.1", "10.0.0.2"
	for _, c := range []struct {
		holder, waiter          string
		commits, trickles, ends bool
	}{
		{holder: large, waiter: small, ends: true},
		{holder: large, waiter: small, commits: true},
		{holder: large, waiter: large},
		{holder: small, waiter: large},
		{holder: small, waiter: large, trickles: true, ends: true},
		{holder: large, waiter: large, trickles: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMemoryBudget(nil, slog.New(slog.DiscardHandler))
			enter := func(from string) *reservation {
				r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
				r.RemoteAddr = from + ":1"
				r, leave := m.enter(httptest.NewRecorder(), r, nil)
				context.AfterFunc(r.Context(), leave)
				return reservationOf(r.Context())
			}
			enter(large).steps.Add(m.steps.Max())
			holder := enter(c.holder)
			if err := holder.load("t", 1<<20); err != nil {
				t.Fatal(err)
			}
			if c.commits {
				defer holder.protect()()
			}
			if c.trickles { // each step of the client is in time
				holder.since.Store(time.Now().Add(budgetWait).UnixNano())
			}
			if err := enter(c.waiter).load("u", 1<<20); (err == nil) != c.ends || (holder.ctx.Err() != nil) != c.ends {
				t.Errorf("%+v: the waiter gets %v, and the holder %v", c, err, holder.ctx.Err())
			}
		})
	}
}

// Each requirement and update can take as long as a copy of the table's schema.
func TestAbandonedCommitStops(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	_, checked := applyChecked(ctx, nil, nil, tableChange{Requirements: make([]table.Requirement, 1)})
	if applied := applyAll(ctx, nil, make([]table.Update, 1)); !errors.Is(checked, context.Canceled) || !errors.Is(applied, context.Canceled) {
		t.Errorf("the requirements: %v; the updates: %v", checked, applied)
	}
}

func TestUserLeavesRoomForALargeTable(t *testing.T) {
	m := newMemoryBudget(nil, slog.Default())
	takeAll := func(user string) int64 {
		var s fair.Share
		for m.steps.Join(&s, fair.Client{User: user}); s.TryTake(budgetStep); {
		}
		return s.Used()
	}
	for range 100 {
		takeAll("eve")
	}
	if got := takeAll("bob"); got < m.steps.Max()/5 {
		t.Errorf("another user at the same address gets %d bytes", got)
	}
}

func TestWaitingLoadKeepsNoEvictedTable(t *testing.T) {
	for name, load := range map[string]func(*Server, *http.Request, catalog.Ident) (*entry, error){
		"exists": func(s *Server, r *http.Request, ident catalog.Ident) (*entry, error) {
			return s.allowed(r, ident, Describe)
		},
		"load": (*Server).freshened,
	} {
		synctest.Test(t, func(t *testing.T) {
			s, ident := serverWithLargeTable(t)
			enter := func() (*http.Request, func()) {
				ctx := context.WithValue(t.Context(), clientKey{}, openAccess{})
				return s.memoryBudget.enter(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil), nil)
			}
			full, free := enter()
			reservationOf(full.Context()).steps.Add(s.memoryBudget.steps.Max())
			reservationOf(full.Context()).beyond.Add(1)
			go func() {
				r, leave := enter()
				defer leave()
				if e, err := load(s, r, ident); err != nil || e.metadata == nil {
					t.Errorf("%s: after the wait: %v", name, err)
				}
			}()
			synctest.Wait()
			evicted := weak.Make(s.cache.entries[s.tableSeries(ident).dir])
			s.cache.keep("another table", &entry{bytes: s.cache.memoryMax})
			if runtime.GC(); evicted.Value() != nil {
				t.Errorf("%s: the waiting request keeps the table", name)
			}
			free()
			synctest.Wait()
		})
	}
}

// serverWithLargeTable has a table in its cache that needs more than a request's first step.
func serverWithLargeTable(t *testing.T) (*Server, catalog.Ident) {
	s, err := New(Config{Store: objstore.NewMem(time.Now), Root: "s3://lake", Freshen: func(context.Context, Load) (string, error) { return "", nil }})
	if err != nil {
		t.Fatal(err)
	}
	ident := catalog.Ident{Namespace: []string{"n"}, Name: "t"}
	if err = s.createNamespace(t.Context(), ident.Namespace, nil); err == nil {
		_, err = s.CreateTable(t.Context(), catalog.CreateRequest{Ident: ident, Properties: iceberg.Properties{"a": strings.Repeat("x", 1<<20)},
			Schema: iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "a", Type: iceberg.PrimitiveTypes.String})})
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, ident
}
