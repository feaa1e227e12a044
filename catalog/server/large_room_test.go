package server_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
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
