package server

import (
	"strings"
	"testing"
)

// The table of a fenced cluster stops, because the new cluster has taken it over. Shows that the
// status names only the fence, and what to do about it.
func TestFencedClusterReportsOnlyTheFence(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 1, withTable())
	old.fill("t", 0, 0, 3)
	until(t, "the table has the records", func() error { return old.agrees("t", 3) })
	old.untilInBucket()
	// These records wait for their commit until the restore has taken the table.
	w.way.all(cut)
	old.fill("t", 0, 3, 5)
	next := w.replicaConfig()
	next.Replica = false
	if _, err := Restore(t.Context(), next, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	w.way.all(pass)
	until(t, "the cluster is fenced, and its table fails", func() error {
		return unless(old.bucket.Fenced() && len(old.tables.Problems()) > 0, "not yet")
	})
	all, _ := old.problems().Cluster(t.Context())
	if len(all) != 1 || !strings.Contains(all[0].Cause, "is fenced") || !strings.Contains(all[0].Remedy, "replica failback") {
		t.Errorf("the status lists %+v", all)
	}
	if failing := old.values("tables_failing")[""]; failing != 0 {
		t.Errorf("tables_failing is %v, which raises an alert that needs no remedy", failing)
	}
}
