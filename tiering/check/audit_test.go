package check_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// cluster has two partitions. Each has pages, entries, and records that are only in tail objects.
type cluster struct {
	*archivetest.Cluster
	deleted bool // the metadata lacks the topic
	repair  bool // checks delete orphans
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{Cluster: archivetest.NewCluster(t, 2)}
	c.EntriesMax = 4
	c.Boot(c.Mem)
	for i := range 12 {
		c.write(i < 9)
	}
	return c
}

// write is a second in which both partitions get records.
func (c *cluster) write(roll bool) {
	for n, l := range c.Logs {
		c.Fill(n, 2)
		if roll {
			l.Roll()
		}
	}
	c.Step()
}

func (c *cluster) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *cluster) tiered([]byte) ([]restore.Topic, error) {
	if c.deleted {
		return nil, nil
	}
	return []restore.Topic{{Name: c.Topic, ID: c.ID, Partitions: int32(len(c.Logs))}}, nil
}

// config calls before ahead of each request, and fails the test on a write.
func (c *cluster) config(before func(objstore.Call)) check.Config {
	store := &objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
		if call.Write() {
			c.T.Errorf("an audit writes: %+v", call)
		}
		if before != nil {
			before(call)
		}
	}}
	return check.Config{Store: store, Topics: func(blob []byte) (check.Topics, error) {
		tiered, err := c.tiered(blob)
		return check.Topics{Tiered: tiered}, err
	}}
}

// check returns the findings as "problem key".
func (c *cluster) check(readAll bool, before func(objstore.Call)) (found []string, err error) {
	opts := check.CheckOptions{ReadAll: readAll, OrphanGrace: archive.OrphanGrace, Found: func(f check.Finding) error {
		found = append(found, fmt.Sprint(f.Problem, " ", f.Key))
		return nil
	}}
	if c.repair {
		opts.DeleteFrom = c.Mem
	}
	_, err = check.Check(c.T.Context(), c.config(before), opts)
	return found, err
}

func (c *cluster) finds(readAll bool, want ...string) {
	c.T.Helper()
	if got, err := c.check(readAll, nil); err != nil || !slices.Equal(got, want) {
		c.T.Errorf("read all %v: found %q, %v; want %q", readAll, got, err, want)
	}
}

func (c *cluster) manifest() *manifest.Manifest {
	r := manifest.NewReader(c.Mem, c.Dir(0))
	c.must(r.Load(c.T.Context()))
	return r.Current()
}

// paged returns the oldest entry of partition 0, which is in a page.
func (c *cluster) paged() manifest.Entry {
	entries, err := manifest.ReadPage(c.T.Context(), c.Mem, c.manifest().Pages[0])
	c.must(err)
	return entries[0]
}

func (c *cluster) list(prefix string) []objstore.Info {
	page, err := c.Mem.List(c.T.Context(), prefix, "", 0)
	c.must(err)
	return page.Objects
}

// tail returns the key of the tail object that is back objects before the newest.
func (c *cluster) tail(back int) string {
	keys := slices.DeleteFunc(c.list(c.Layout.TailsPrefix()), func(o objstore.Info) bool { return strings.Contains(o.Key, "/manifest/") })
	return keys[len(keys)-1-back].Key
}

// The next methods change the bucket, and return the finding that this causes.

func (c *cluster) remove(key string) string {
	c.must(c.Mem.Delete(c.T.Context(), key))
	return "missing " + key
}

func (c *cluster) change(key string, edit func([]byte) []byte) string {
	body, err := c.Mem.Get(c.T.Context(), key, 0, -1)
	c.must(err)
	c.must(c.Mem.Put(c.T.Context(), key, edit(body)))
	return "damaged " + key
}

func (c *cluster) stray(key string) string {
	c.must(c.Mem.Put(c.T.Context(), key, []byte("stray")))
	return "orphaned " + key
}

func flipLast(p []byte) []byte  { p[len(p)-1] ^= 1; return p }
func flipFirst(p []byte) []byte { p[0] ^= 1; return p }
func cutShort(p []byte) []byte  { return p[:len(p)-1] }

func (c *cluster) restore() {
	_, err := restore.Run(c.T.Context(), restore.Config{Store: c.Mem, Topics: c.tiered, Writer: "test", Now: c.Now})
	c.must(err)
}

// Check names each kind of object that is missing or damaged, and nothing else.
func TestCheckNamesWhatIsMissingOrDamaged(t *testing.T) {
	lost := func(c *cluster, n int) string { return "missing " + c.Dir(n).ManifestPrefix() }
	for name, x := range map[string]struct {
		needsReadAll bool
		harm         func(c *cluster) []string
	}{
		"nothing":           {false, func(*cluster) []string { return nil }},
		"segment":           {false, func(c *cluster) []string { return []string{c.remove(c.manifest().Entries[0].Key)} }},
		"segment in a page": {false, func(c *cluster) []string { return []string{c.remove(c.paged().Key)} }},
		"index":             {false, func(c *cluster) []string { return []string{c.remove(c.paged().Index)} }},
		"page":              {false, func(c *cluster) []string { return []string{c.remove(c.manifest().Pages[0].Key)} }},
		"short segment":     {false, func(c *cluster) []string { return []string{c.change(c.paged().Key, cutShort)} }},
		"bit in a segment":  {true, func(c *cluster) []string { return []string{c.change(c.paged().Key, flipLast)} }},
		"bit in a header":   {true, func(c *cluster) []string { return []string{c.change(c.paged().Key, flipFirst)} }},
		"bit in an index":   {true, func(c *cluster) []string { return []string{c.change(c.paged().Index, flipLast)} }},
		"bit in a page":     {false, func(c *cluster) []string { return []string{c.change(c.manifest().Pages[0].Key, flipLast)} }},
		"bit in a manifest": {false, func(c *cluster) []string { return []string{c.change(c.Dir(0).Manifest(c.manifest().Number), flipLast)} }},
		"bit in a tail":     {false, func(c *cluster) []string { return []string{c.change(c.tail(0), flipLast), lost(c, 1)} }},
		"tail":              {false, func(c *cluster) []string { return []string{c.remove(c.tail(1)), lost(c, 0), lost(c, 1)} }},
		"newest tail":       {false, func(c *cluster) []string { c.remove(c.tail(0)); return []string{lost(c, 0), lost(c, 1)} }},
		"all manifests": {false, func(c *cluster) []string {
			// Tail objects must not cover the partition, and its segments must not count as orphans.
			for range 4 {
				c.Clock = c.Clock.Add(archive.OrphanGrace)
				c.write(true)
			}
			for _, o := range c.list(c.Dir(0).ManifestPrefix()) {
				c.remove(o.Key)
			}
			return []string{lost(c, 0)}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			want := x.harm(c)
			c.finds(true, want...)
			if x.needsReadAll {
				want = nil
			}
			c.finds(false, want...)
		})
	}
}

// An object is an orphan only after the grace period: before that its manifest may still come.
func TestCheckFindsOldOrphans(t *testing.T) {
	c := newCluster(t)
	object := c.stray(c.Dir(1).Segment(manifest.Range{Writer: "crashed"}))
	gone := manifest.Dir{Layout: c.Layout, Topic: "gone", ID: record.PartitionID{Topic: record.TopicID{9}}}
	c.stray(gone.Manifest(1))
	c.finds(false)
	c.Clock = c.Clock.Add(archive.OrphanGrace)
	c.finds(false, object, "orphaned "+strings.TrimSuffix(gone.Prefix(), "0/"))
	c.must(archive.MarkDeleted(t.Context(), c.Mem, c.Layout, gone.Topic, gone.ID.Topic))
	c.finds(false, object)
}

// Between any two requests of a check, the cluster may write, trim, restart, and delete objects
// whose grace period is over. The check reports nothing.
func TestCheckReportsNothingWhileTheClusterWorks(t *testing.T) {
	for seed := range uint64(25) {
		c, random := newCluster(t), rand.New(rand.NewPCG(seed, 0))
		c.repair = true
		for range 3 {
			found, err := c.check(seed%2 == 0, func(objstore.Call) {
				if random.IntN(20) > 0 {
					return
				}
				if random.IntN(8) == 0 {
					c.Boot(c.Mem)
				}
				for range 1 + random.IntN(12) {
					l := c.Logs[random.IntN(len(c.Logs))]
					if m := l.Marks(); random.IntN(3) == 0 {
						l.Trim(m.LogStart + record.Offset(random.Int64N(int64(m.HighWatermark-m.LogStart)+1)))
					}
					c.Clock = c.Clock.Add(archive.OrphanGrace)
					c.write(random.IntN(4) > 0)
				}
			})
			if err != nil || len(found) > 0 {
				t.Fatalf("seed %d: found %q, %v", seed, found, err)
			}
		}
	}
}

// A topic is deleted, and its objects are removed in part or in full, before any request of a
// check. The check reports nothing.
func TestCheckReportsNothingOfADeletedTopic(t *testing.T) {
	for at, reached := int64(1), true; reached; at++ {
		for _, all := range []bool{false, true} {
			c := newCluster(t)
			c.Clock, reached = c.Clock.Add(archive.OrphanGrace), false
			found, err := c.check(true, func(call objstore.Call) {
				if call.Seq != at {
					return
				}
				c.deleted, reached = true, true
				c.must(archive.MarkDeleted(t.Context(), c.Mem, c.Layout, c.Topic, c.ID))
				c.remove(c.paged().Key)
				if all {
					_, err := (&archive.Reaper{Store: c.Mem, Layout: c.Layout}).Run(t.Context(), 0)
					c.must(err)
				}
			})
			if err != nil || len(found) > 0 {
				t.Fatalf("deleted before request %d: found %q, %v", at, found, err)
			}
		}
	}
}

// A restored cluster uses the objects of earlier incarnations: they are checked, and are no
// orphans.
func TestCheckFollowsRestores(t *testing.T) {
	c := newCluster(t)
	orphan := c.stray(c.Dir(1).Segment(manifest.Range{Writer: "crashed"}))
	c.restore()
	c.restore()
	// A restore that died has taken an incarnation, too.
	_, err := manifest.TakeIncarnation(t.Context(), c.Mem, c.Layout, 3, manifest.ReasonRestore, "died")
	c.must(err)
	c.Clock = c.Clock.Add(archive.OrphanGrace)
	c.finds(true, orphan)
	c.finds(true, c.remove(c.paged().Key), orphan)
}

// A cluster that is restored during a check may delete what the old manifests name.
func TestCheckEndsIfTheClusterIsRestored(t *testing.T) {
	c := newCluster(t)
	key := c.paged().Key
	found, err := c.check(true, func(call objstore.Call) {
		if call.Op == objstore.OpGet && call.Key == key {
			c.restore()
			c.remove(key)
		}
	})
	if !errors.Is(err, check.ErrRestored) || len(found) > 0 {
		t.Errorf("found %q, %v", found, err)
	}
}

// A store that fails at any request ends the check with an error, and causes no finding.
func TestCheckBlamesNoObjectForAFailingStore(t *testing.T) {
	c := newCluster(t)
	for at, failed := int64(1), true; failed; at++ {
		cfg := c.config(nil)
		failed = false
		cfg.Store.(*objstore.Fault).Rule = func(call objstore.Call) objstore.Effect {
			if call.Seq != at {
				return objstore.Effect{}
			}
			failed = true
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		_, err := check.Check(t.Context(), cfg, check.CheckOptions{ReadAll: true, OrphanGrace: archive.OrphanGrace, Found: func(f check.Finding) error {
			return fmt.Errorf("found %+v", f)
		}})
		if failed != errors.Is(err, objstore.ErrUnavailable) || !failed && err != nil {
			t.Fatalf("request %d fails: %v", at, err)
		}
	}
}

// repairs checks that a check with repair deletes exactly these keys.
func (c *cluster) repairs(want ...string) error {
	c.T.Helper()
	before := c.list("")
	c.repair = true
	_, err := c.check(false, nil)
	c.repair = false
	after := c.list("")
	var got []string
	for _, o := range before {
		if !slices.Contains(after, o) {
			got = append(got, o.Key)
		}
	}
	if !slices.Equal(got, want) {
		c.T.Errorf("the repair deletes %q, want %q", got, want)
	}
	return err
}

// A leader repeats the request for a manifest for two days. Its objects look like orphans
// meanwhile, and a repair must leave them alone.
func TestRepairSparesTheObjectsOfAPendingManifest(t *testing.T) {
	c, down := newCluster(t), true
	c.Boot(&objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
		if down && call.Write() && strings.HasPrefix(call.Key, c.Dir(0).ManifestPrefix()) {
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}})
	down = false
	c.Step()
	down = true
	c.Logs[0].Roll()
	if err := c.Set.RunOnce(t.Context()); !errors.Is(err, objstore.ErrUnavailable) {
		t.Fatalf("the upload ends with %v", err)
	}
	c.Clock = c.Clock.Add(2 * archive.OrphanGrace)
	if found, err := c.check(false, nil); err != nil || len(found) == 0 {
		t.Fatalf("the objects do not look like orphans: %v", err)
	}
	c.must(c.repairs())
	down = false
	c.Step()
	c.finds(true)
}

// A repair deletes an orphan that a later manifest has passed. It deletes nothing while the
// partition has a defect, once a restore has begun, or in an earlier incarnation.
func TestRepairDeletesOnlyProvenOrphans(t *testing.T) {
	c := newCluster(t)
	key := c.Dir(0).Segment(manifest.Range{Writer: "crashed"})
	passed := func() {
		c.stray(key)
		c.Clock = c.Clock.Add(archive.OrphanGrace)
		c.write(true)
	}
	passed()
	c.must(c.repairs(key))
	c.finds(true)

	passed()
	index := c.paged().Index
	body, err := c.Mem.Get(t.Context(), index, 0, -1)
	c.must(err)
	c.remove(index)
	c.must(c.repairs())
	c.must(c.Mem.Put(t.Context(), index, body))

	_, err = manifest.TakeIncarnation(t.Context(), c.Mem, c.Layout, 1, manifest.ReasonRestore, "runs")
	c.must(err)
	if err := c.repairs(); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("a repair during a restore ends with %v", err)
	}
	c.restore()
	c.must(c.repairs())
	c.finds(true, "orphaned "+key)
}

// inventory returns the number of objects by "topic kind", and checks that each object counts once.
func (c *cluster) inventory() map[string]int64 {
	c.T.Helper()
	cfg := c.config(nil)
	cfg.Tables = func(context.Context, manifest.Layout, []byte) (map[string]record.TopicID, error) {
		return map[string]record.TopicID{c.Layout.Warehouse() + "/topics/flights-1/": c.ID}, nil
	}
	rows, err := check.Inventory(c.T.Context(), cfg, check.Prices{})
	c.must(err)
	got := map[string]int64{}
	var objects, bytes int64
	for _, r := range rows {
		got[r.Topic+" "+string(r.Kind)] = r.Objects
		objects, bytes = objects+r.Objects, bytes+r.Bytes
	}
	for _, o := range c.list("") {
		objects, bytes = objects-1, bytes-o.Size
	}
	if objects != 0 || bytes != 0 {
		c.T.Errorf("the rows differ from the bucket by %d objects and %d bytes", objects, bytes)
	}
	return got
}

// Objects move between the rows of the inventory as they are retired, restored and deleted.
func TestInventorySortsObjectsByTopicAndKind(t *testing.T) {
	c := newCluster(t)
	wants := func(when string, want map[string]int) {
		t.Helper()
		got := c.inventory()
		for row, n := range want {
			if got[row] != int64(n) {
				t.Errorf("%s: %q has %d objects, want %d; all: %v", when, row, got[row], n, got)
			}
		}
	}
	for _, key := range []string{"/topics/flights-1/data/a.parquet", "/topics/flights-10/data/b.parquet", "/catalog/topics.namespace/1", "-notes"} {
		c.stray(c.Layout.Warehouse() + key)
	}
	c.Logs[0].Trim(c.manifest().Pages[0].Last + 1)
	c.Clock = c.Clock.Add(time.Minute)
	c.Step()
	retired := len(c.manifest().Retired)
	logs := len(c.list(c.Dir(0).Prefix())) + len(c.list(c.Dir(1).Prefix()))
	wants("after a trim", map[string]int{"flights log": logs - retired, "flights deleting": retired,
		"flights table": 1, " table": 1, " other": 1, " unused": 0})
	got := c.inventory()
	if tails := len(c.list(c.Layout.TailsPrefix())); retired == 0 || got[" deleting"] == 0 || got[" tails"] == 0 ||
		got[" deleting"]+got[" tails"] != int64(tails) {
		t.Errorf("%d retired keys, %d objects of tails; rows: %v", retired, tails, got)
	}
	manifests := len(c.list(c.Dir(0).ManifestPrefix())) + len(c.list(c.Dir(1).ManifestPrefix()))
	c.restore()
	wants("after a restore", map[string]int{"flights unused": manifests, "flights deleting": retired, " tails": 0})
	c.must(archive.MarkDeleted(t.Context(), c.Mem, c.Layout.At(2), c.Topic, c.ID))
	wants("after the topic is deleted", map[string]int{"flights log": 0, "flights unused": manifests})
}

// manyObjects is a bucket whose list consists of count generated segments of 1 KiB.
type manyObjects struct {
	objstore.Store
	folder     string
	count      int
	beforeLast func()
}

func (m *manyObjects) List(ctx context.Context, prefix, after string, max int) (objstore.Page, error) {
	if strings.Count(prefix, "/") != 2 {
		return m.Store.List(ctx, prefix, after, max)
	}
	last, _ := strconv.Atoi(strings.TrimPrefix(after, m.folder))
	page := objstore.Page{More: last+1000 < m.count}
	for i := range 1000 {
		page.Objects = append(page.Objects, objstore.Info{Key: m.folder + strconv.Itoa(last+i+1), Size: 1 << 10})
	}
	if !page.More {
		m.beforeLast()
	}
	return page, nil
}

// The inventory of a million objects holds none of them, and prices them by size and number.
func TestInventoryOfAMillionObjectsNeedsLittleMemory(t *testing.T) {
	heap := func() int64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return int64(s.HeapAlloc)
	}
	c := newCluster(t)
	cfg, before, grown := c.config(nil), heap(), int64(math.MaxInt64)
	cfg.Store = &manyObjects{Store: c.Mem, folder: c.Dir(0).Prefix(), count: 1_000_000, beforeLast: func() { grown = heap() - before }}
	prices, err := check.ReadPrices(strings.NewReader("per-gib-month: 1073.741824\nper-1000-objects-month: 0.5\nobject-bytes-min: 2000\n"))
	c.must(err)
	rows, err := check.Inventory(t.Context(), cfg, prices)
	c.must(err)
	if len(rows) != 1 || rows[0].Objects != 1e6 || rows[0].Bytes != 1024e6 || math.Abs(prices.Monthly(rows[0])-2500) > 1e-6 {
		t.Errorf("rows %+v", rows)
	}
	if grown > 4<<20 {
		t.Errorf("the heap grows by %d bytes", grown)
	}
}

// A file with a typing error must not make storage look free.
func TestWrongPricesAreRefused(t *testing.T) {
	for _, text := range []string{"", "currency: USD", "per-gb-month: 1", "per-gib-month: -1", "per-gib-month: .nan", "per-gib-month: 1\nobject-bytes-min: -1",
		"per-gib-month: 1\nper-1000-puts: -1", "per-gib-month: 1\ncurrency: !!binary /w=="} {
		if p, err := check.ReadPrices(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), "per-gib-month: 0.023") {
			t.Errorf("%q is read as %+v, %v", text, p, err)
		}
	}
}

// The objects of promotes and restores are metadata, also after their incarnation was replaced.
func TestInventoryCountsObjectsOfPromotesAsMetadata(t *testing.T) {
	c := newCluster(t)
	c.restore()
	c.restore()
	before := c.inventory()
	for _, key := range []string{"handover/0000000000000001", "handover-answers/0000000000000001/1", "fork", "losses", "aborted"} {
		c.stray(c.Layout.Prefix() + key)
	}
	if got := c.inventory(); got[" other"] != 0 || got[" metadata"] != before[" metadata"]+5 {
		t.Errorf("the rows are %v, and were %v", got, before)
	}
}

// A store that refuses deletes does not end a repair: each orphan is reported as not deleted.
func TestRepairContinuesIfDeletesAreRefused(t *testing.T) {
	c := newCluster(t)
	for n := range 2 {
		c.stray(c.Dir(n).Segment(manifest.Range{Writer: "crashed"}))
	}
	c.Clock = c.Clock.Add(archive.OrphanGrace)
	c.write(true)
	immutable := &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
		if call.Write() {
			return objstore.Effect{Err: objstore.ErrDeleteRefused}
		}
		return objstore.Effect{}
	}}
	s, err := check.Check(t.Context(), c.config(nil),
		check.CheckOptions{OrphanGrace: archive.OrphanGrace, DeleteFrom: immutable, Found: func(f check.Finding) error {
			if f.Deleted || !strings.Contains(f.Detail, "not deleted") {
				t.Errorf("found %+v", f)
			}
			return nil
		}})
	if err != nil || s.Orphaned != 2 || s.Deleted != 0 {
		t.Errorf("the summary is %+v, %v", s, err)
	}
}
