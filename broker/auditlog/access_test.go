package auditlog

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func reading(principal, folder string) Access {
	return Access{Actor: Actor{Principal: principal, Interface: Catalog}, Table: "n.t", Folder: folder, Method: "remote-signing"}
}

// A thousand signatures from a hundred workers have one event in an hour. Another user, folder or
// right has its own.
func TestRepeatedAccessHasOneEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.writeTakes = time.Millisecond
		record := func(a Access, want int) {
			t.Helper()
			var running sync.WaitGroup
			for worker := range byte(100) {
				running.Go(func() {
					own := a
					own.Address = netip.AddrFrom4([4]byte{10, 0, 0, worker})
					for range 10 {
						if err := w.RecordAccess(t.Context(), own); err != nil {
							t.Error(err)
						}
					}
				})
			}
			running.Wait()
			if found, _ := w.events(Filter{Action: actionAccess}); len(found) != want {
				t.Errorf("%d events after %+v, want %d", len(found), a, want)
			}
		}
		writing := reading("User:a", "t")
		writing.Write = true
		record(reading("User:a", "t"), 1)
		record(writing, 2)
		record(reading("User:a", "u"), 3)
		record(reading("", "t"), 4)
		time.Sleep(accessEvery - time.Minute)
		record(writing, 4)
		time.Sleep(time.Minute)
		record(writing, 5)
	})
}

// A user who names new folders without end spends its own budget, and then gets no new access.
// Refusals are counted.
func TestFloodOfAccessesIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.budgets.bytesPerDay = BytesPerDayMin
		granted, err := 0, error(nil)
		for ; granted < 2000; granted++ {
			if err = w.RecordAccess(t.Context(), reading("User:a", fmt.Sprint(granted))); err != nil {
				break
			}
		}
		if found, _ := w.events(Filter{}); !errors.As(err, new(*ThrottledError)) || len(found) != granted {
			t.Fatalf("%d events for %d accesses, and then %v", len(found), granted, err)
		}
		if err := errors.Join(w.RecordAccess(t.Context(), reading("User:a", "0")), w.RecordAccess(t.Context(), reading("User:b", "0"))); err != nil {
			t.Errorf("an access with an event, and another user: %v", err)
		}
		for range 1000 {
			w.AccessDenied(reading("User:c", ""))
		}
		w.Flush()
		if found, requests := w.events(Filter{Outcome: Denied}); len(found) != refusalsPerClientMax+1 || requests != 1000 {
			t.Errorf("%d events for %d refusals", len(found), requests)
		}
	})
}
