package archive_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive"
)

// roundTrips counts requests, and how many of them would be in a row if atOnce had no limit.
type roundTrips struct {
	calls  []objstore.Call
	inARow int
}

func (w *world) countRoundTrips() *roundTrips {
	r := &roundTrips{}
	w.store = &objstore.Fault{Store: w.mem, Before: func(c objstore.Call) { r.calls, r.inARow = append(r.calls, c), r.inARow+1 }}
	return r
}

func (r *roundTrips) atOnce(ctx context.Context, n int, do func(context.Context, int) error) error {
	began, longest := r.inARow, r.inARow
	for i := range n {
		r.inARow = began
		if err := do(ctx, i); err != nil {
			return err
		}
		longest = max(longest, r.inARow)
	}
	r.inARow = longest
	return nil
}

func TestNewLeaderOpensAllManifestsAtOnce(t *testing.T) {
	w := newWorld(t)
	w.trickle(w.partition(w.log), 2)
	trips := w.countRoundTrips()
	var set archive.Set
	for i := range int32(500) {
		set.Add(archive.HostedPartition{Source: w.log, Archive: w.partition(w.log, func(c *archive.Config) { c.Dir.ID.Partition = i })})
	}
	for range 2 {
		w.must(set.OpenNew(t.Context(), trips.atOnce))
	}
	for _, p := range set.List() {
		if _, _, known := p.Archive.Manifest(); !known || p.Archive.Settled() {
			t.Fatalf("%s: known is %t, settled is %t", p.Archive.Dir().ID, known, p.Archive.Settled())
		}
	}
	if trips.inARow != 2 || len(trips.calls) != 501 {
		t.Errorf("%d requests, %d in a row", len(trips.calls), trips.inARow)
	}
}

// A partition that may not open its manifests yet keeps no worker from the others.
func TestPostponedPartitionDelaysNoOther(t *testing.T) {
	w := newWorld(t)
	var set archive.Set
	allowed := []bool{false, true}
	for i := range int32(2) {
		set.Add(archive.HostedPartition{Source: w.log, Archive: w.partition(w.log, func(c *archive.Config) {
			c.Dir.ID.Partition, c.MayOpen = i, func() bool { return allowed[i] }
		})})
	}
	for range 2 {
		w.must(set.OpenNew(t.Context(), nil))
		w.must(set.RunWith(t.Context(), 1))
		for i, p := range set.List() {
			if _, _, known := p.Archive.Manifest(); known != allowed[i] {
				t.Errorf("partition %d: allowed is %t, but known is %t", i, allowed[i], known)
			}
		}
		allowed[0] = true
	}
}

func TestRetiredObjectsCostNoRequestsWhileTheyWait(t *testing.T) {
	w := newWorld(t)
	trips := w.countRoundTrips()
	p := w.partition(w.log, func(c *archive.Config) {
		c.Grace, c.Deletes, c.Now = 30*time.Minute, trips.atOnce, func() time.Time { return w.clock }
	})
	w.trickle(p, 20)
	end, _ := w.log.Archived()
	w.log.Trim(end)
	w.run(p)
	*trips = roundTrips{}
	for range 29 {
		w.clock = w.clock.Add(time.Minute)
		w.run(p)
	}
	if len(trips.calls) > 0 {
		t.Errorf("requests during the grace period: %v", trips.calls)
	}
	w.clock = w.clock.Add(2 * time.Minute)
	w.run(p)
	if left := count(t, w, ".segment"); left > 0 || trips.inARow > 8 {
		t.Errorf("%d segments are left after %d requests in a row", left, trips.inARow)
	}
}

// deleteCounter counts the keys of deletes. Each costs a request in S3.
type deleteCounter struct {
	objstore.Store
	times map[string]int
}

func (d deleteCounter) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		d.times[key]++
	}
	return d.Store.Delete(ctx, keys...)
}

func TestReaperDeletesEachObjectOnce(t *testing.T) {
	w := newWorld(t)
	w.trickle(w.partition(w.log, func(c *archive.Config) { c.EntriesMax = 6 }), 20)
	w.must(archive.MarkDeleted(t.Context(), w.mem, w.dir.Layout, w.dir.Topic, w.dir.ID.Topic))
	store := deleteCounter{w.mem, map[string]int{}}
	_, err := (&archive.Reaper{Store: store, Layout: w.dir.Layout, AtOnce: new(roundTrips).atOnce}).Run(t.Context(), 0)
	w.must(err)
	for key, n := range store.times {
		if n > 1 {
			t.Errorf("%s was deleted %d times", key, n)
		}
	}
	if left := count(t, w, w.dir.Topic); left > 0 {
		t.Errorf("%d objects are left", left)
	}
}

func TestScrubWithoutOrphansReadsNoOldManifest(t *testing.T) {
	w := newWorld(t)
	w.trickle(w.partition(w.log), 20)
	w.clock = w.clock.Add(48 * time.Hour)
	trips := w.countRoundTrips()
	_, err := archive.Scrub(t.Context(), w.store, w.dir, time.Hour, true)
	w.must(err)
	read := map[string]bool{}
	for _, c := range trips.calls {
		if c.Op == objstore.OpGet && strings.Contains(c.Key, "/manifest/") {
			read[c.Key] = true
		}
	}
	if len(read) != 1 || trips.inARow > 7 {
		t.Errorf("%d manifests were read, in %d requests", len(read), trips.inARow)
	}
}
