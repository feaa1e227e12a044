package partition

import (
	"math/rand/v2"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Watchers are added, removed and called in any order. Each is called once at most, never after its
// removal, and the others stay.
func TestWatchersStayUntilCalledOrRemoved(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var w watchers
	here := map[*watcher]bool{}
	var all []*watcher
	for range 5000 {
		switch rnd.IntN(10) {
		case 0:
			end := record.Offset(rnd.IntN(100))
			for _, x := range w.passed(logio.Offsets{HighWatermark: end}) {
				if !here[x] || x.after >= end {
					t.Fatalf("watcher of offset %d is called at %d, present %v", x.after, end, here[x])
				}
				delete(here, x)
			}
		case 1, 2, 3, 4:
			if len(all) > 0 {
				x := all[rnd.IntN(len(all))] // perhaps removed before
				w.remove(x)
				delete(here, x)
			}
		default:
			x := &watcher{iso: logio.ReadUncommitted, after: record.Offset(rnd.IntN(100))}
			w.add(x)
			here[x], all = true, append(all, x)
		}
		if len(w) != len(here) {
			t.Fatalf("%d watchers, want %d", len(w), len(here))
		}
		for i, x := range w {
			if !here[x] || x.at != i {
				t.Fatalf("watcher %d has place %d, present %v", i, x.at, here[x])
			}
		}
	}
}
