package server_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/server"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

func TestOnlyLargeTablesWaitForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, small := mem(), catalog.Ident{Namespace: ident.Namespace, Name: "small"}
		cached, made := setup(t, store)
		catalogtest.Create(t, cached, small)
		if err := set(t, cached, made.Metadata, strings.Repeat("x", 600<<10)); err != nil {
			t.Fatal(err)
		}
		fresh, done := open(t, store, nil), make(chan error, 6)
		releaseCached, releaseFresh := cached.FillLargeRoom(), fresh.FillLargeRoom()
		go func() { done <- set(t, cached, made.Metadata, "short") }()
		for range cap(done) - 1 { // more than can read at a time
			go func() { _, err := fresh.LoadTable(t.Context(), ident); done <- err }()
		}
		synctest.Wait()
		if _, err := fresh.LoadTable(t.Context(), small); err != nil || len(done) > 0 {
			t.Errorf("%d large calls have ended, and a small load gets %v", len(done), err)
		}
		if _, err := fresh.LoadTable(fair.WithClient(t.Context(), fair.Client{User: "bob"}), ident); err != nil {
			t.Errorf("another user's load of a medium table: %v", err)
		}
		releaseFresh()
		synctest.Wait()
		releaseCached()
		for range cap(done) {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}

func TestLoadWaitsForATurnToDecode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := mem()
		setup(t, store)
		s := open(t, store, nil)
		release := s.FillDecoding()
		expect(t, s, http.StatusServiceUnavailable, "GET "+tablesOfN+"/t", "")
		release()
		expect(t, s, http.StatusOK, "GET "+tablesOfN+"/t", "")
	})
}

func TestLargeMetadataNeedFreeMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, small := mem(), catalog.Ident{Namespace: ident.Namespace, Name: "small"}
		pools, resident := memory.New(memory.CoveredMin, nil), int64(0)
		pools.Measure(func() int64 { return resident }, func() {})
		measured := func(cfg *server.Config) { cfg.Memory = pools }
		first, made := setup(t, store)
		catalogtest.Create(t, first, small)
		cached, fresh := open(t, store, measured), open(t, store, measured)
		if err := set(t, cached, made.Metadata, strings.Repeat("x", 5<<20)); err != nil {
			t.Fatal(err)
		}
		resident = memory.CoveredMin
		if err := set(t, cached, made.Metadata, "short"); !errors.Is(err, catalog.ErrUnavailable) {
			t.Errorf("a commit without free memory: %v", err)
		}
		if _, err := fresh.LoadTable(t.Context(), ident); !errors.Is(err, catalog.ErrUnavailable) {
			t.Errorf("a load without free memory: %v", err)
		}
		expect(t, fresh, http.StatusServiceUnavailable, "GET "+tablesOfN+"/t", "")
		expect(t, fresh, http.StatusOK, "GET "+tablesOfN+"/small", "")
		// A refusal between the two pointers of a rename would leave the table without a name.
		away := catalog.Ident{Namespace: ident.Namespace, Name: "away"}
		if err := errors.Join(cached.RenameTable(t.Context(), ident, away, uuid.Nil), cached.RenameTable(t.Context(), away, ident, uuid.Nil)); err != nil {
			t.Errorf("renames of a loaded table: %v", err)
		}
		// The room suffices for one step at a time, so a claim that is not released would fail the next.
		resident = memory.CoveredMin/100*88 - 30<<20
		time.Sleep(time.Second)
		expect(t, fresh, http.StatusOK, "GET "+tablesOfN+"/t", "")
		if err := set(t, cached, made.Metadata, "short"); err != nil {
			t.Error(err)
		}
	})
}
