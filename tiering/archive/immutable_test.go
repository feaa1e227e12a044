package archive_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/testrace"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// refuseDeletes makes the bucket immutable. It returns the number of refused deletes so far.
func (w *world) refuseDeletes() (f *objstore.Fault, refused *int) {
	refused = new(0)
	f = &objstore.Fault{Store: w.mem, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op != objstore.OpDelete {
			return objstore.Effect{}
		}
		*refused++
		return objstore.Effect{Err: objstore.ErrDeleteRefused}
	}}
	w.store = f
	return f, refused
}

// Retention goes on in a bucket that refuses deletes: manifests do not grow, few boundaries pile
// up, and a scrub succeeds. Once deletes are allowed, a scrub removes what stayed.
func TestRetentionInAnImmutableBucket(t *testing.T) {
	w := newWorld(t)
	_, refused := w.refuseDeletes()
	p := w.partition(w.log)
	for range 300 {
		w.log.Trim(w.log.Marks().HighWatermark)
		w.fill(w.log, 1)
		w.log.Roll()
		w.clock = w.clock.Add(11 * time.Minute)
		w.run(p)
	}
	if !bytes.Equal(w.cold(), w.log.Bytes(897, 900)) {
		t.Fatal("the bucket does not return the last batch alone")
	}
	r := manifest.NewReader(w.mem, w.dir)
	w.must(r.Load(t.Context()))
	bounds, err := w.mem.List(t.Context(), w.dir.ManifestPrefix()+"boundary", "", 0)
	w.must(err)
	if retired := len(r.Current().Retired); *refused == 0 || retired > 8 || len(bounds.Objects) > 4 {
		t.Fatalf("%d refused deletes, %d retired keys, %d boundaries", *refused, retired, len(bounds.Objects))
	}
	report, err := archive.Scrub(t.Context(), w.store, w.dir, time.Hour, true)
	w.must(err)
	if len(report.Orphans) == 0 || report.Deleted > 0 || len(report.Missing) > 0 {
		t.Fatalf("scrub: %d orphans, %d deleted, missing %v", len(report.Orphans), report.Deleted, report.Missing)
	}
	w.store = w.mem
	w.run(w.partition(w.log))
	_, err = archive.Scrub(t.Context(), w.mem, w.dir, time.Hour, true)
	w.must(err)
	if n := count(t, w, ".segment"); n > 64 || !bytes.Equal(w.cold(), w.log.Bytes(897, 900)) {
		t.Fatalf("%d segments are left after deletes were allowed, or the last one is gone", n)
	}
}

// Readers get the same tail objects from a bucket that refuses deletes as from one that deletes,
// and a restore does not list the whole history.
func TestReadersSkipTheTailsThatAnImmutableBucketKeeps(t *testing.T) {
	testrace.SkipSlow(t)
	var read [2][]*manifest.Tail
	for i := range read {
		w := newWorld(t)
		if i == 1 {
			w.refuseDeletes()
		}
		p := w.partition(w.log)
		w.run(p)
		tails := w.tails(1, archive.Faults{}, archive.HostedPartition{Source: w.log, Archive: p})
		for n := range 6050 {
			if n%100 == 0 {
				w.log.Roll()
				w.run(p)
			}
			w.fill(w.log, 1)
			w.clock = w.clock.Add(time.Second)
			w.must(tails.RunOnce(t.Context()))
		}
		read[i] = w.readAll()
		before := w.mem.Stats().Lists
		quiet, err := restore.Quiet(t.Context(), w.mem, w.dir.Layout)
		if lists := w.mem.Stats().Lists - before; err != nil || quiet != 0 || lists > 4 {
			t.Fatalf("the cluster is quiet for %s after %d lists: %v", quiet, lists, err)
		}
	}
	if len(read[0]) != len(read[1]) || read[0][0].Number != read[1][0].Number {
		t.Fatalf("read %d objects from %d, want %d from %d", len(read[1]), read[1][0].Number, len(read[0]), read[0][0].Number)
	}
}

// The housekeeper reports no error in a bucket that refuses deletes, and tries dead series and
// deleted topics once an hour. It removes them once deletes are allowed.
func TestHousekeeperInAnImmutableBucket(t *testing.T) {
	w := newWorld(t)
	f, _ := w.refuseDeletes()
	p := w.partition(w.log)
	w.run(p)
	dead := w.tails(1, archive.Faults{}, archive.HostedPartition{Source: w.log, Archive: p})
	for range 250 {
		w.fill(w.log, 1)
		w.must(dead.RunOnce(t.Context()))
	}
	w.log.Roll()
	w.run(p)
	w.tails(1, archive.Faults{}) // the node's next start
	w.must(archive.MarkDeleted(t.Context(), w.mem, w.dir.Layout, w.dir.Topic, w.dir.ID.Topic))
	k := w.keeper(1, 4, []manifest.Series{{Node: 1, Boot: 2}}, new([]manifest.Class))
	minutes := func(n int) {
		for range n {
			w.fill(w.log, 1) // for a new cut
			w.clock = w.clock.Add(time.Minute)
			w.must(k.RunOnce(t.Context()))
			w.must(k.Reap(t.Context(), nil))
		}
	}
	minutes(25 * 60)
	tries := 0
	f.Before = func(c objstore.Call) {
		if c.Op == objstore.OpDelete && !strings.Contains(c.Key, "/cut/") {
			tries++
		}
	}
	minutes(120)
	if tries != 4 {
		t.Fatalf("%d deletes in two hours, want two each for the series and the topic", tries)
	}
	if cut, err := manifest.NewestCut(t.Context(), w.mem, w.dir.Layout); err != nil || cut.Number != 27*60 {
		t.Fatalf("newest cut is %+v: %v", cut, err)
	}
	f.Rule = nil
	minutes(65)
	for _, prefix := range []string{w.dir.Prefix(), w.dir.Layout.TailsPrefix()} {
		if page, err := w.mem.List(t.Context(), prefix, "", 0); err != nil || len(page.Objects) > 0 {
			t.Fatalf("%d objects are left in %s: %v", len(page.Objects), prefix, err)
		}
	}
}
