package commit

import (
	"context"
	"path"
	"testing"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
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

// A search for orphans in a table that has none reads a few of its snapshots. A merge reads each
// small file once.
func TestUpkeepOfAQuietTableTakesFewRequests(t *testing.T) {
	const commits = 90
	w := newWorld(t, 1, false)
	c := w.committer()
	gets := map[string]int{}
	w.store.Before = func(call objstore.Call) {
		if call.Op == objstore.OpGet {
			gets[path.Ext(call.Key)]++
		}
	}
	for range commits {
		w.parts[0].AppendValues("v")
		w.drain(c)
		w.merge(c)
	}
	if merged := c.Status().Merges.Files; merged == 0 || int64(gets[".parquet"]) != merged {
		t.Errorf("%d files were merged with %d reads", merged, gets[".parquet"])
	}
	clear(gets)
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	report, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobClean, Now: true})
	if err != nil || report.Files != 0 || gets[".avro"] > commits/2 {
		t.Errorf("%+v after %d reads: %v", report, gets[".avro"], err)
	}
}
