package commit

import (
	"context"
	"testing"

	"tidewater/iceberg/icebergtest"
	"tidewater/internal/objstore"
)

// A small commit takes at most 7 requests to the store. That includes its share of merging
// manifests, expiring snapshots and deleting old metadata. The table has every row once, although
// the committer has not read what it wrote.
func TestSmallCommitTakesSevenRequests(t *testing.T) {
	const warmUp, commits = 130, 240 // the table has all its snapshots after the warm-up
	w := newWorld(t, 1, false)
	w.real, w.topic.PartitionSpec = true, "(day(kafka_timestamp))"
	c := w.committer()
	requests, all := map[objstore.Op]int{}, 0
	for i := range warmUp + commits {
		if i == warmUp {
			w.store.Before = func(call objstore.Call) { requests[call.Op]++; all++ }
		}
		w.parts[0].Append(icebergtest.Rec{Time: w.clock.UnixMilli(), Value: []byte("v")})
		if _, err := c.RunOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	w.store.Before = nil
	t.Logf("%.2f requests for each commit; in all %v", float64(all)/commits, requests)
	if all > 7*commits {
		t.Errorf("%d commits took %d requests", commits, all)
	}
	w.equal("the table", w.rows(ident()), want(0, upTo(warmUp+commits)...))
}
