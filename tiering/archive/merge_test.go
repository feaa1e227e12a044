package archive_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// wide are the limits of a topic with default settings.
var wide = archive.MergeLimits{Bytes: 128 << 20, Span: 7 * 24 * time.Hour}

// trickle archives segments of one batch, a quarter of an hour apart.
func (w *world) trickle(p *archive.Partition, segments int) {
	w.t.Helper()
	for range segments {
		w.clock = w.clock.Add(15 * time.Minute)
		w.fill(w.log, 1)
		w.log.Roll()
		w.run(p)
	}
}

// merge prepares and commits merges until none is left.
func (w *world) merge(p *archive.Partition, limits archive.MergeLimits) {
	w.t.Helper()
	for {
		prepared, err := p.PrepareMerge(w.t.Context(), limits)
		w.must(err)
		if !prepared {
			return
		}
		w.run(p)
	}
}

func (w *world) entries() []manifest.Entry {
	w.t.Helper()
	r := manifest.NewReader(w.mem, w.dir)
	w.must(r.Load(w.t.Context()))
	return r.Current().Entries
}

// A slow partition that is written for a month has a few objects a week, and the same bytes. Each
// index has the state of producers at the ends of its segment.
func TestSlowPartitionLeavesFewObjects(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	const segments = 30 * 24 * 4
	for range segments {
		w.trickle(p, 1)
		w.merge(p, wide)
	}
	w.wantCold(w.log, 3*segments)
	for _, e := range w.entries() {
		x, err := manifest.ReadIndex(t.Context(), w.mem, &e)
		w.must(err)
		if !bytes.Equal(x.ProducersAtBase, archivetest.Snapshot(e.Base)) || !bytes.Equal(x.ProducersAtEnd, archivetest.Snapshot(e.Next())) {
			t.Errorf("%s has the state of other offsets", e.Index)
		}
		if span := time.Duration(e.Last-e.Base) / 3 * 15 * time.Minute; span > wide.Span {
			t.Errorf("%s has the records of %v", e.Key, span)
		}
	}
	w.clock = w.clock.Add(time.Hour)
	w.run(p)
	rep, err := archive.Scrub(t.Context(), w.mem, w.dir, 0, false)
	w.must(err)
	t.Logf("%d segments became %d; the partition has %d objects", segments, len(w.entries()), rep.Objects)
	// Up to 64 of the objects are manifests.
	if rep.Objects > 120 || len(rep.Orphans) != 0 || len(rep.Missing) != 0 {
		t.Errorf("scrub finds %+v", rep)
	}
}

// A merged segment stays within the limits, and has no deleted records.
func TestMergesKeepTheirLimits(t *testing.T) {
	for name, c := range map[string]struct {
		limits   archive.MergeLimits
		segments int
		logStart record.Offset
		want     []record.Offset // bases of the entries
	}{
		"too few":       {wide, 3, 0, []record.Offset{0, 3, 6}},
		"enough":        {wide, 17, 0, []record.Offset{0, 3}},
		"span":          {archive.MergeLimits{Bytes: wide.Bytes, Span: time.Hour}, 12, 0, []record.Offset{0, 3, 15, 27, 30, 33}},
		"no span":       {archive.MergeLimits{Bytes: wide.Bytes, Segments: 2}, 3, 0, []record.Offset{0, 3, 6}},
		"full segments": {archive.MergeLimits{Bytes: 150, Span: wide.Span, Segments: 2}, 3, 0, []record.Offset{0, 3, 6}},
		"deleted":       {wide, 18, 4, []record.Offset{3, 6}},
	} {
		w := newWorld(t)
		p := w.partition(w.log)
		w.trickle(p, c.segments)
		w.log.Trim(c.logStart)
		w.merge(p, c.limits)
		var got []record.Offset
		for _, e := range w.entries() {
			got = append(got, e.Base)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: segments begin at %v, want %v", name, got, c.want)
		}
	}
}

// While an operator has paused uploads, nothing is merged.
func TestPauseStopsMerges(t *testing.T) {
	w := newWorld(t)
	var limits archive.Limits
	p := w.partition(w.log, func(c *archive.Config) {
		c.Limiter = &archive.Limiter{Limits: func() archive.Limits { return limits }, Now: w.now}
	})
	w.trickle(p, 17)
	for _, limits.Paused = range []bool{true, false} {
		if prepared, err := p.PrepareMerge(t.Context(), wide); err != nil || prepared == limits.Paused {
			t.Errorf("paused %t: prepared %t, %v", limits.Paused, prepared, err)
		}
	}
}

// A reader with a manifest from before the merge reads on, also after the old objects are deleted.
func TestReaderOutlivesAMerge(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.trickle(p, 17)
	cache, err := remote.OpenCache(remote.CacheConfig{})
	w.must(err)
	reader := remote.New(remote.Config{Store: w.mem, Dir: w.dir, Cache: cache})
	read := func(at record.Offset) {
		t.Helper()
		got, err := reader.Read(t.Context(), logio.ReadRequest{Offset: at, MinOne: true})
		if err != nil || !bytes.Equal(slices.Concat(got.Batches...), w.log.Bytes(at, at+3)) {
			t.Fatalf("read at offset %d: %d batches, %v", at, len(got.Batches), err)
		}
	}
	read(0)
	old := w.entries()[10].Key
	w.merge(p, wide)
	read(15)
	w.clock = w.clock.Add(time.Hour)
	w.run(p)
	if _, err := w.mem.Head(t.Context(), old); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("after the grace period %s gives %v", old, err)
	}
	read(30)
}

// A merge is dropped if its segments have changed, or if a scrub may take its objects for orphans.
func TestOutdatedMergeIsDropped(t *testing.T) {
	for name, meanwhile := range map[string]func(*world){
		"records are deleted": func(w *world) { w.log.Trim(6) },
		"an hour passes":      func(w *world) { w.clock = w.clock.Add(time.Hour) },
	} {
		w := newWorld(t)
		p := w.partition(w.log)
		w.trickle(p, 17)
		if prepared, err := p.PrepareMerge(t.Context(), wide); !prepared {
			t.Fatal("no merge:", err)
		}
		meanwhile(w)
		w.run(p)
		if n := len(w.entries()); n < 14 {
			t.Errorf("%s: the merge was committed; %d entries are left", name, n)
		}
	}
}

// A damaged or missing segment is reported once. It stays as it is, and later ones are merged.
func TestMergePassesDamage(t *testing.T) {
	for want, damage := range map[error]func(*world, string) error{
		objstore.ErrNotFound: func(w *world, key string) error { return w.mem.Delete(t.Context(), key) },
		manifest.ErrCorrupt: func(w *world, key string) error {
			body, err := w.mem.Get(t.Context(), key, 0, -1)
			w.must(err)
			body = slices.Clone(body)
			body[w.entries()[2].Position+15] ^= 1 // the epoch, which the batch's own checksum does not cover
			return w.mem.Put(t.Context(), key, body)
		},
	} {
		w := newWorld(t)
		p := w.partition(w.log)
		w.trickle(p, 20)
		bad := w.entries()[2]
		w.must(damage(w, bad.Key))
		if _, err := p.PrepareMerge(t.Context(), wide); !errors.Is(err, want) || !strings.Contains(err.Error(), bad.Key) {
			t.Errorf("got %v, want %v for %s", err, want, bad.Key)
		}
		w.merge(p, wide)
		if got := w.entries(); len(got) != 4 || got[2] != bad {
			t.Errorf("%d entries are left, want the first three and a merged one", len(got))
		}
	}
}

// If the manifest that names a merged segment is lost after the small ones were deleted, a scrub
// keeps the merged segment: it is the only copy.
func TestScrubKeepsAMergedSegmentWhoseManifestIsLost(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.trickle(p, 17)
	w.merge(p, wide)
	merged := w.entries()[1]
	w.clock = w.clock.Add(2 * archive.OrphanGrace)
	w.run(p)
	number, _, _ := p.Manifest()
	w.must(w.mem.Delete(t.Context(), w.dir.Manifest(number)))
	rep, err := archive.Scrub(t.Context(), w.mem, w.dir, archive.OrphanGrace, true)
	w.must(err)
	if _, err := w.mem.Head(t.Context(), merged.Key); err != nil || len(rep.Missing) == 0 {
		t.Errorf("the merged segment: %v; missing: %v", err, rep.Missing)
	}
}

// A reader with a frozen manifest can find out that its offsets were merged since.
func TestMergedSince(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.trickle(p, 18)
	frozen := w.clock
	w.merge(p, wide)
	for _, c := range []struct {
		at, want record.Offset
		since    time.Time
	}{{0, 0, frozen}, {7, 54, frozen}, {7, 7, frozen.Add(time.Hour)}, {54, 54, frozen}} {
		if got, err := archive.MergedSince(t.Context(), w.mem, w.dir, c.at, c.since); err != nil || got != c.want {
			t.Errorf("offset %d since %v: got %d, %v; want %d", c.at, c.since, got, err, c.want)
		}
	}
}

// garbling is a store that confirms a write of one kind of object, and keeps other bytes.
type garbling struct {
	*objstore.Mem
	suffix *string
}

func (g garbling) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if *g.suffix != "" && strings.HasSuffix(key, *g.suffix) {
		body = slices.Clone(body)
		body[len(body)-1] ^= 1
	}
	return g.Mem.PutIfAbsent(ctx, key, body)
}

func (g garbling) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	all, err := body.ReadAll(ctx)
	if err != nil {
		return err
	}
	return g.PutIfAbsent(ctx, key, all)
}

// The small segments stay if the store has not kept the merged one as it was sent.
func TestMergeIsReadBack(t *testing.T) {
	for _, kind := range []string{".segment", ".index"} {
		w := newWorld(t)
		suffix := ""
		w.store = garbling{w.mem, &suffix}
		p := w.partition(w.log)
		w.trickle(p, 17)
		suffix = kind
		if _, err := p.PrepareMerge(t.Context(), wide); !errors.Is(err, manifest.ErrCorrupt) {
			t.Errorf("%s: got %v, want %v", kind, err, manifest.ErrCorrupt)
		}
		w.run(p)
		w.wantCold(w.log, 51)
	}
}

// The broker dies, or a reply is lost, at each call of a merge in turn, up to the deletion of the
// old objects. The bucket has the log's bytes at that moment, and the merge is completed later.
func TestMergeSurvivesAFaultAtEveryCall(t *testing.T) {
	for _, fault := range []string{"crash before", "crash after", "lost reply"} {
		for call, hit := 1, true; hit; call++ {
			w := newWorld(t)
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
			w.store = &objstore.Fault{Store: w.mem, Before: crash("crash before"), After: crash("crash after"),
				Rule: func(objstore.Call) objstore.Effect { return objstore.Effect{LostReply: due("lost reply")} }}
			p := w.partition(w.log)
			w.trickle(p, 17)
			left = call
			if dies(func() {
				p.PrepareMerge(t.Context(), wide)
				p.RunOnce(t.Context())
				w.clock = w.clock.Add(time.Hour)
				p.RunOnce(t.Context())
			}) {
				p = w.partition(w.log)
			}
			hit, left = left <= 0, -1
			w.wantCold(w.log, 51)
			w.run(p)
			w.merge(p, wide)
			w.clock = w.clock.Add(time.Hour)
			w.run(p)
			_, err := archive.Scrub(t.Context(), w.mem, w.dir, time.Minute, true)
			w.must(err)
			w.wantCold(w.log, 51)
			if n := len(w.entries()); n != 2 {
				t.Fatalf("%s call %d: %d entries, want 2", fault, call, n)
			}
			if !hit {
				t.Logf("%s: %d calls", fault, call-1)
			}
		}
	}
}

// The restore points of an earlier incarnation name its segments. They are merged only when the
// restore window has passed.
func TestInheritedSegmentsAreSpared(t *testing.T) {
	w := newWorld(t)
	w.trickle(w.partition(w.log), 20)
	old := manifest.NewReader(w.mem, w.dir)
	w.must(old.Load(t.Context()))
	w.dir.Layout = w.dir.Layout.At(w.dir.Layout.Incarnation + 1)
	next, err := manifest.OpenWriter(t.Context(), manifest.WriterConfig{Store: w.mem, Dir: w.dir, Epoch: old.Current().Epoch, Name: "restore2"})
	w.must(err)
	w.must(next.Write(t.Context(), old.Current().Clone(), w.clock.UnixMilli()))

	p, spare := w.partition(w.log), wide
	spare.SpareInherited = true
	w.trickle(p, 16)
	w.merge(p, spare)
	if got := w.entries(); len(got) != 21 || !slices.Equal(got[:20], old.Current().Entries) {
		t.Fatalf("20 inherited segments and 16 new ones became %d", len(got))
	}
	w.merge(p, wide)
	if got := w.entries(); len(got) > 3 {
		t.Errorf("%d segments are left after the window", len(got))
	}
}
