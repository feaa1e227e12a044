package objstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

func TestS3TellsARefusedDeleteFromBadCredentials(t *testing.T) {
	for code, want := range map[string]bool{"AccessDenied": true, "ExpiredToken": false, "InvalidAccessKeyId": false} {
		s := openFake(t, &fakeS3{meddle: func(_ int, w http.ResponseWriter, r *http.Request) (bool, bool) {
			refuse(w, r, http.StatusForbidden, code)
			return true, false
		}})
		if err := s.Delete(t.Context(), "k"); errors.Is(err, objstore.ErrDeleteRefused) != want || !errors.Is(err, objstore.ErrDenied) {
			t.Errorf("%s: %v", code, err)
		}
	}
}

// The gate sends one delete per pause while they are refused, and reports each change once.
func TestDeleteGateRemembersARefusal(t *testing.T) {
	now, answer, sent := time.Now(), objstore.ErrDeleteRefused, 0
	var changes []error
	g := &objstore.DeleteGate{
		Store: &objstore.Fault{Store: objstore.NewMem(time.Now), Rule: func(c objstore.Call) objstore.Effect {
			if c.Op != objstore.OpDelete {
				return objstore.Effect{}
			}
			sent++
			return objstore.Effect{Err: answer}
		}},
		Clock: func() time.Time { return now }, Changed: func(err error) { changes = append(changes, err) },
	}
	must(t, objstore.Probe(t.Context(), g, "x"))
	for range 5 {
		now = now.Add(objstore.RefusedPause / 2)
		if err := g.Delete(t.Context(), "k"); !errors.Is(err, objstore.ErrDeleteRefused) {
			t.Fatal(err)
		}
	}
	if sent != 3 || len(changes) != 1 {
		t.Fatalf("%d deletes were sent, want 3; changes: %v", sent, changes)
	}
	now, answer = now.Add(objstore.RefusedPause), nil
	must(t, g.Delete(t.Context(), "k"))
	must(t, g.Delete(t.Context(), "k"))
	if sent != 5 || len(changes) != 2 || changes[1] != nil {
		t.Fatalf("%d deletes were sent, want 5; changes: %v", sent, changes)
	}
}

func TestSkipAheadEndsJustBelowTheNewestNumber(t *testing.T) {
	key := func(n uint64) string { return fmt.Sprintf("p/%016d", n) }
	for _, newest := range []uint64{2, 501, 502, 1501, 1502, 31_536_000, 1e16 - 1} {
		m := objstore.NewMem(time.Now)
		for _, k := range []string{key(1), key(newest), "p/boundary", "q"} {
			must(t, m.Put(t.Context(), k, nil))
		}
		near, err := objstore.SkipAhead(t.Context(), m, "p/", key, 1)
		if lists := m.Stats().Lists; err != nil || near >= newest || newest-near >= 1000 || lists > 100 {
			t.Errorf("newest is %d: got %d after %d lists: %v", newest, near, lists, err)
		}
	}
}
