package compact_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
	"tidewater/tiering/archive"
	"tidewater/tiering/compact"
	"tidewater/tiering/manifest"
)

// Old values and aborted records go at once, tombstones after delete.retention.ms, and the markers
// of commits after a day. The marker of an abort stays.
func TestRecordsGoInTime(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1", "b", "1", "c", "1")
	w.upload()
	w.put(1, "a", "2")
	w.put(2, "c", "aborted")
	w.finish(1, true)
	w.finish(2, false)
	w.put(0, "b", "")
	w.upload()
	w.compactAfter(0)
	w.wantContents("at once", "c=1", "a=2", "commit", "abort", "b=")
	w.compactAfter(retention + readersLag - time.Millisecond)
	w.wantContents("just before the tombstone expires", "c=1", "a=2", "commit", "abort", "b=")
	w.boot() // the time is in the manifest
	w.compactAfter(time.Millisecond)
	w.wantContents("after delete.retention.ms", "c=1", "a=2", "commit", "abort")
	w.compactAfter(24 * time.Hour)
	w.wantContents("after a day", "c=1", "a=2", "abort")
	number, read := w.manifest().Number, w.counters.Read.Load()
	w.compactAfter(48 * time.Hour)
	if w.manifest().Number != number || w.counters.Read.Load() != read {
		t.Error("compaction goes on in an idle log")
	}
}

// The time of a tombstone begins when the last replica has removed the old value from its disk.
func TestTombstoneWaitsForAllDisks(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1", "a", "", "b", "1")
	w.upload()
	w.followerStart = 0
	w.compactAfter(0)
	w.compactAfter(time.Hour)
	w.followerStart = w.end()
	w.compactAfter(time.Hour)
	w.wantContents("when the follower has trimmed", "a=", "b=1")
	w.compactAfter(time.Minute)
	w.wantContents("later", "b=1")
}

// A value stays until the bucket has the marker that commits its successor: a restore may abort
// that.
func TestValueWaitsForTheMarkerInTheBucket(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "0", "a", "1")
	w.put(1, "a", "2")
	w.upload()
	w.finish(1, true)
	w.compactAfter(0)
	w.wantContents("without the marker", "a=1", "a=2")
	w.upload()
	w.compactAfter(0)
	w.wantContents("with the marker", "a=2", "commit")
}

// While a marker stays, so does a header with the epoch of the batches before it.
func TestMarkerKeepsTheEpochOfItsBatches(t *testing.T) {
	w := newWorld(t, 1)
	w.put(1, "a", "1")
	w.put(1, "a", "2")
	w.finish(1, true)
	w.put(0, "a", "3")
	w.upload()
	headers := func() int {
		return len(slices.DeleteFunc(w.stored(w.Mem, w.Dir(0)), func(b []byte) bool {
			return record.Batch(b).Control() || record.Batch(b).ProducerID() != 1
		}))
	}
	if w.compactAfter(0); headers() != 1 {
		t.Errorf("%d headers stay with the marker, want 1", headers())
	}
	if w.compactAfter(25 * time.Hour); headers() != 0 {
		t.Errorf("%d headers stay without the marker", headers())
	}
}

// Each of these keeps a log as it is, and compaction runs when it ends.
func TestWhatHoldsCompactionBack(t *testing.T) {
	for name, hold := range map[string]func(w *world, on bool){
		"min.compaction.lag.ms": func(w *world, on bool) {
			if w.rules.MinLag = time.Hour; !on {
				w.Clock = w.Clock.Add(time.Hour)
			}
		},
		"dirty ratio, until max.compaction.lag.ms": func(w *world, on bool) {
			if w.rules.DirtyRatio, w.rules.MaxLag = 1, time.Hour; !on {
				w.Clock = w.Clock.Add(time.Hour + time.Second)
			}
		},
		"cleanup.policy=delete":   func(w *world, on bool) { w.log.Compacted = !on },
		"remote.log.copy.disable": func(w *world, on bool) { w.log.CopyDisabled = on },
		"another leader":          func(w *world, on bool) { w.log.Lead(6, !on) },
	} {
		w := newWorld(t, 1)
		w.put(0, "a", "1", "a", "2")
		w.upload()
		hold(w, true)
		w.compactAfter(0)
		w.wantContents(name, "a=1", "a=2")
		hold(w, false)
		w.compactAfter(0)
		w.wantContents("after "+name, "a=2")
	}
}

// stepToSubmit steps the compactor until it waits for the archive.
func (w *world) stepToSubmit(c *compact.Compactor) {
	w.t.Helper()
	for status := compact.Working; status != compact.Waiting; {
		var err error
		if status, err = c.Step(w.t.Context()); err != nil || status == compact.Idle {
			w.t.Fatalf("compaction ends before it has stored a segment: %v", err)
		}
	}
}

// Stored segments replace nothing if their reason has gone before the commit.
func TestOutdatedRewriteIsDropped(t *testing.T) {
	for name, meanwhile := range map[string]func(*world){
		"the policy changes": func(w *world) { w.log.Compacted = false },
		"the term changes":   func(w *world) { w.log.Lead(7, true) },
		"an hour passes":     func(w *world) { w.Clock = w.Clock.Add(time.Hour) },
	} {
		w := newWorld(t, 1)
		w.put(0, "a", "1", "a", "2")
		w.upload()
		w.stepToSubmit(w.compactor)
		meanwhile(w)
		w.must(w.Set.RunOnce(t.Context()))
		w.wantContents(name, "a=1", "a=2")
	}
}

// A leader that was replaced cannot commit its segments.
func TestFormerLeaderIsFenced(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1", "a", "2")
	w.upload()
	w.stepToSubmit(w.compactor)
	former := w.archive()
	w.log = w.log.Clone()
	w.Logs[0] = w.log
	w.log.Lead(9, true)
	w.boot()
	w.put(0, "a", "3")
	w.upload()
	if _, err := former.RunOnce(t.Context()); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("the former leader gets %v", err)
	}
	w.wantContents("afterwards", "a=1", "a=2", "a=3")
}

// If the keys do not fit into memory, further passes finish the work. Large segments become several
// objects, and the outer ones have the producer state.
func TestMoreKeysThanFit(t *testing.T) {
	const keys = 2000 // the smallest map holds 768
	w := newWorld(t, 1)
	for i := 0; i < 2*keys; i += 2 {
		w.put(0, fmt.Sprint(i%keys), fmt.Sprint(i), fmt.Sprint((i+1)%keys), fmt.Sprint(i))
	}
	w.upload()
	w.compactAfter(0)
	w.must(w.checkStored(w.Mem, w.Dir(0)))
	if n, passes := len(w.contents()), w.counters.Passes.Load(); n != keys || passes < 5 {
		t.Errorf("%d records are left after %d passes, want %d after at least 5", n, passes, keys)
	}
	m := w.manifest()
	x, err := manifest.ReadIndex(t.Context(), w.Mem, &m.Entries[len(m.Entries)-1])
	if w.must(err); len(x.ProducersAtEnd) == 0 {
		t.Error("the last segment has lost the state of producers")
	}
}

// A topic with few keys that is written for long has few objects.
func TestSmallSegmentsAreJoined(t *testing.T) {
	w := newWorld(t, 1)
	w.EntriesMax = 0
	w.boot()
	for i := range 200 {
		w.put(0, fmt.Sprint(i%3), fmt.Sprint(i))
		w.upload()
		w.compactAfter(time.Minute)
	}
	w.wantContents("at the end", "2=197", "0=198", "1=199")
	if n := len(w.manifest().Entries); n > 10 {
		t.Errorf("200 segments became %d", n)
	}
}

// A pass stops when too many objects wait for deletion. It continues when they are gone, although
// nothing is written to the topic any more.
func TestPassWaitsForDeletions(t *testing.T) {
	const segments = 1200
	w := newWorld(t, 1)
	w.EntriesMax = 0
	w.boot()
	for i := range segments {
		w.put(0, "a", fmt.Sprint(i))
		w.log.Roll()
	}
	w.upload()
	w.compactAfter(0)
	if n := len(w.contents()); n == 1 || n == segments {
		t.Fatalf("%d records are left when the pass stops", n)
	}
	for range 10 {
		w.compactAfter(time.Minute)
	}
	w.wantContents("after the deletions", fmt.Sprint("a=", segments-1))
}

// With compact,delete or DeleteRecords, the log start moves between the steps of a pass.
func TestLogStartMovesDuringCompaction(t *testing.T) {
	for seed := range uint64(5) {
		w := newWorld(t, seed)
		for range 60 {
			w.write()
			w.write()
			w.upload()
			for range w.rng.IntN(8) {
				_, err := w.compactor.Step(t.Context())
				w.must(err)
			}
			if w.rng.IntN(4) == 0 {
				w.log.Trim(record.Offset(w.rng.Int64N(int64(w.end()))))
			}
			w.must(w.checkStored(w.Mem, w.Dir(0)))
		}
	}
}

// An archive that begins again has the records as they were written, so its compaction does, too.
func TestForgottenArchiveIsCompactedAgain(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1", "a", "2")
	w.upload()
	w.compactAfter(0)
	w.log.Trim(w.end())
	w.put(0, "a", "3", "a", "4")
	w.log.Roll()
	w.must(w.Set.RunOnce(t.Context()))
	w.log.Forget()
	w.boot()
	w.must(w.Set.RunOnce(t.Context()))
	if c := w.manifest().Compaction; c != (manifest.Compaction{}) {
		t.Errorf("the new archive counts as compacted: %+v", c)
	}
	w.upload()
	w.compactAfter(0)
	w.wantContents("at the end", "a=4")
}

// Damage stops compaction before it removes a value for a key that was misread.
func TestDamageStopsCompaction(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1", "a", "2")
	w.upload()
	w.put(0, "b", "1")
	w.upload()
	before := w.manifest()
	e := before.Entries[1]
	body, err := w.Mem.Get(t.Context(), e.Key, 0, -1)
	w.must(err)
	body = slices.Clone(body)
	body[len(body)-4] ^= 'a' ^ 'b'
	w.must(w.Mem.Put(t.Context(), e.Key, body))
	if err := w.tryCompact(); !errors.Is(err, manifest.ErrCorrupt) || !strings.Contains(err.Error(), e.Key) || !strings.Contains(err.Error(), "bucket check") {
		t.Errorf("got %v", err)
	}
	if w.manifest().Number != before.Number {
		t.Error("a manifest was written")
	}
}

// A lost object that was compacted is not replaced by the records as they were written.
func TestRepairDoesNotUndoCompaction(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "b", "1")
	w.put(0, "a", "1", "a", "2")
	w.log.Roll()
	w.must(w.Set.RunOnce(t.Context()))
	untrimmed := w.log.Clone()
	w.upload()
	w.compactAfter(0)
	w.must(w.Mem.Delete(t.Context(), w.manifest().Entries[0].Key))
	w.Logs[0] = untrimmed
	untrimmed.Lead(9, true)
	untrimmed.Trim(1) // so the new object would have other bounds, and no checksum to compare
	w.boot()
	w.archive().RepairObjects()
	if err := w.Set.RunOnce(t.Context()); !errors.Is(err, archive.ErrObjectsLost) {
		t.Errorf("got %v, want %v", err, archive.ErrObjectsLost)
	}
}

// A reader does not serve old values from its cache after compaction has removed their tombstones.
func TestCacheDoesNotOutliveTombstones(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1")
	w.upload()
	w.put(0, "a", "")
	w.upload()
	r := w.reader(w.Mem, w.Dir(0))
	first := func() int32 {
		res, err := r.Read(t.Context(), logio.ReadRequest{MinOne: true})
		w.must(err)
		return record.Batch(res.Batches[0]).RecordCount()
	}
	if first() != 1 {
		t.Fatal("the value is missing before compaction")
	}
	w.compactAfter(0)
	w.compactAfter(time.Minute)
	w.wantContents("after delete.retention.ms")
	if first() != 0 {
		t.Error("the reader returns the deleted value")
	}
}

// The broker dies, or a reply is lost, at each call to the store in turn: in a pass over pages and
// entries, the expiry of tombstones and markers, joins, and the deletion of old objects. The bucket
// has the newest values at that moment, and the next life finishes the work.
func TestCompactionSurvivesAFaultAtEveryCall(t *testing.T) {
	testrace.SkipSlow(t)
	for _, fault := range []string{"crash before", "crash after", "lost reply"} {
		call := 1
		for compactWithFault(t, fault, call) {
			call++
		}
		t.Logf("%s: %d calls", fault, call-1)
	}
}

// compactWithFault reports whether the run has reached the call with the fault.
func compactWithFault(t *testing.T, fault string, call int) (hit bool) {
	w := newWorld(t, 1)
	left := -1
	due := func(kind string) bool {
		if kind == fault {
			left--
		}
		return kind == fault && left == 0
	}
	crash := func(kind string) func(objstore.Call) {
		return func(objstore.Call) {
			if due(kind) {
				panic("crash")
			}
		}
	}
	w.store = &objstore.Fault{Store: w.Mem, Before: crash("crash before"), After: crash("crash after"),
		Rule: func(objstore.Call) objstore.Effect { return objstore.Effect{LostReply: due("lost reply")} }}
	w.boot()
	for i := range 8 {
		w.put(int64(i%3), "a", fmt.Sprint(i), fmt.Sprint("k", i/2), []string{"value", ""}[i%2])
		w.finish(int64(i%3), i != 7)
		w.upload()
	}
	if len(w.manifest().Pages) == 0 {
		t.Fatal("the manifest has no page")
	}
	pauses := []time.Duration{0, time.Minute, 25 * time.Hour, time.Hour}
	left = call
	for _, pause := range pauses {
		w.Clock = w.Clock.Add(pause)
		if dies(func() { _ = w.tryCompact() }) {
			w.boot()
		}
		if err := w.checkStored(w.Mem, w.Dir(0)); err != nil {
			t.Fatalf("%s call %d: %v", fault, call, err)
		}
	}
	hit, left = left <= 0, -1
	for _, pause := range pauses {
		w.compactAfter(pause)
	}
	report, err := archive.Scrub(t.Context(), w.Mem, w.Dir(0), time.Minute, true)
	if err != nil || len(report.Missing) > 0 || !hit && len(report.Orphans) > 0 {
		t.Fatalf("%s call %d: scrub finds %+v, %v", fault, call, report, err)
	}
	w.wantContents(fmt.Sprint(fault, " call ", call), "a=6", "k3=value", "abort")
	return hit
}

func dies(fn func()) (died bool) {
	defer func() {
		if r := recover(); r == "crash" {
			died = true
		} else if r != nil {
			panic(r)
		}
	}()
	fn()
	return false
}
