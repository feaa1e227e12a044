package cluster

import (
	"errors"
	"testing"
)

// A leader that is cut off stays Ready for a while, although the others may have replaced it.
// Callers remove data that a fresh view lacks, so it must not return one.
func TestCutOffLeaderHasNoFreshView(t *testing.T) {
	inCluster(t, 3, func(w *world) {
		w.until("all vote", func() bool { return len(w.voters()) == 3 })
		leader := w.leader()
		if _, err := leader.c.Fresh(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
		w.mu.Lock()
		for addr := range w.nodes {
			w.cut[[2]string{leader.addr, addr}] = true
		}
		w.mu.Unlock()
		if _, err := leader.c.Fresh(w.t.Context()); !errors.Is(err, ErrNotController) {
			w.t.Errorf("got %v, want ErrNotController", err)
		}
	})
}
