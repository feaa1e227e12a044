package manifest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testDir() manifest.Dir {
	return manifest.Dir{
		Layout: manifest.Layout{Tenant: "acme", ClusterID: [16]byte{1, 2, 3, 4}, Incarnation: 3},
		Topic:  "flights", ID: record.PartitionID{Topic: record.TopicID{0xAA, 0xBB}, Partition: 7},
	}
}

func openWriter(t *testing.T, store objstore.Store, epoch record.LeaderEpoch, name string) *manifest.Writer {
	t.Helper()
	w, err := manifest.OpenWriter(t.Context(), manifest.WriterConfig{Store: store, Dir: testDir(), Epoch: epoch, Name: name, Keep: 4})
	must(t, err)
	return w
}

// grow writes a manifest with one more entry of ten offsets.
func grow(ctx context.Context, w *manifest.Writer) error {
	next := w.Current().Clone()
	e := manifest.Entry{
		Kind: manifest.KindSegment, Key: "k", Length: 1, Base: next.End, Last: next.End + 9, MaxTimestamp: -1, MaxProducerID: -1,
	}
	if err := next.Append(e); err != nil {
		return err
	}
	return w.Write(ctx, next, 1)
}

// A writer pauses at manifest 10 while its successor writes hundreds more and deletes the old ones.
// The first writer then creates the deleted number 11. That write must not count, readers must not
// follow it, and the successor must be able to continue.
func TestSleepingWriterIsFencedAfterCollection(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	sleeper := openWriter(t, mem, 5, "a")
	for range 10 {
		must(t, grow(ctx, sleeper))
	}
	late := manifest.NewReader(mem, testDir())
	must(t, late.Load(ctx))
	awake := openWriter(t, mem, 6, "b")
	for range 100 {
		must(t, grow(ctx, awake))
		must(t, awake.Collect(ctx))
	}
	if _, err := mem.Head(ctx, testDir().Manifest(10)); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("manifest 10 should be collected: %v", err)
	}
	if err := grow(ctx, sleeper); !errors.Is(err, manifest.ErrFenced) {
		t.Fatalf("the sleeper's manifest 11 is answered with %v", err)
	}
	if _, err := mem.Head(ctx, testDir().Manifest(11)); err != nil {
		t.Fatalf("the scene needs a stray manifest 11: %v", err)
	}
	if err := sleeper.Check(ctx); !errors.Is(err, manifest.ErrFenced) {
		t.Fatalf("the sleeper may delete: %v", err)
	}
	if news, err := late.Poll(ctx); err != nil || !news || late.Current().Number != 110 {
		t.Fatalf("a reader that slept at 10 is at %d, %v", late.Current().Number, err)
	}
	for range 10 {
		must(t, grow(ctx, awake))
		must(t, awake.Collect(ctx))
	}
	if _, err := mem.Head(ctx, testDir().Manifest(11)); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("the stray manifest stays: %v", err)
	}
}

// A reader at manifest 10 polls after a fenced writer has created number 11 again. Manifest 10 is
// deleted, so the reader must not accept 11.
func TestReaderDoesNotFollowAStrayManifest(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	w := openWriter(t, mem, 5, "a")
	for range 10 {
		must(t, grow(ctx, w))
	}
	r := manifest.NewReader(mem, testDir())
	must(t, r.Load(ctx))
	stray, err := mem.Get(ctx, testDir().Manifest(10), 0, -1)
	must(t, err)
	m, err := manifest.Decode(stray)
	must(t, err)
	for range 50 {
		must(t, grow(ctx, w))
		must(t, w.Collect(ctx))
	}
	m.Number, m.Writer = 11, "ghost"
	must(t, mem.PutIfAbsent(ctx, testDir().Manifest(11), m.AppendTo(nil)))
	_, err = r.Poll(ctx)
	must(t, err)
	if r.Current().Number != 60 {
		t.Fatalf("reader is at %d by %s, want 60", r.Current().Number, r.Current().Writer)
	}
}

// The reader's own manifest is deleted with the next ones, and a late request creates it again.
func TestReaderLeavesAManifestThatWasCreatedAgain(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	w := openWriter(t, mem, 5, "a")
	must(t, grow(ctx, w))
	r := manifest.NewReader(mem, testDir())
	must(t, r.Load(ctx))
	for range 59 {
		must(t, grow(ctx, w))
		must(t, w.Collect(ctx))
	}
	must(t, mem.PutIfAbsent(ctx, testDir().Manifest(1), r.Current().AppendTo(nil)))
	for range 32 {
		_, err := r.Poll(ctx)
		must(t, err)
	}
	if r.Current().Number != 60 {
		t.Fatalf("reader is at %d, want 60", r.Current().Number)
	}
}

func TestReaderSkipsTheManifestsThatItHasMissed(t *testing.T) {
	ctx := t.Context()
	mem, gets := objstore.NewMem(time.Now), 0
	w := openWriter(t, mem, 5, "a")
	must(t, grow(ctx, w))
	r := manifest.NewReader(&objstore.Fault{Store: mem, Before: func(c objstore.Call) {
		if c.Op == objstore.OpGet {
			gets++
		}
	}}, testDir())
	must(t, r.Load(ctx))
	for range 59 {
		must(t, grow(ctx, w))
	}
	news, err := r.Poll(ctx)
	must(t, err)
	if !news || r.Current().Number != 60 || gets > 11 {
		t.Fatalf("reader is at %d after %d reads, want 60 after at most 11", r.Current().Number, gets)
	}
}

// A writer finds that its manifest number exists. Its own bytes, after a lost reply, mean success.
// Another writer's bytes mean ErrConflict for an older epoch and ErrFenced for a newer one.
func TestTakenNumberIsOwnConflictOrFence(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	lose := false
	f := &objstore.Fault{Store: mem, Rule: func(c objstore.Call) objstore.Effect {
		return objstore.Effect{LostReply: lose && c.Op == objstore.OpPutIfAbsent}
	}}
	w := openWriter(t, f, 5, "a")
	must(t, grow(ctx, w))
	lose = true
	if err := grow(ctx, w); !errors.Is(err, objstore.ErrUnavailable) {
		t.Fatal(err)
	}
	lose = false
	if err := grow(ctx, w); !errors.Is(err, manifest.ErrConflict) || w.Current().Number != 2 {
		t.Fatalf("after a lost reply: %v at %d", err, w.Current().Number)
	}
	must(t, w.ReadBack(ctx))
	next := openWriter(t, mem, 6, "b")
	must(t, grow(ctx, w)) // the former leader is faster
	if err := grow(ctx, next); !errors.Is(err, manifest.ErrConflict) || next.Current().End != 30 {
		t.Fatalf("the new leader meets the old one's manifest: %v, end %d", err, next.Current().End)
	}
	must(t, grow(ctx, next))
	if err := grow(ctx, w); !errors.Is(err, manifest.ErrFenced) {
		t.Fatalf("the old leader: %v", err)
	}
	if _, err := manifest.OpenWriter(ctx, manifest.WriterConfig{Store: mem, Dir: testDir(), Epoch: 5, Name: "c"}); !errors.Is(err, manifest.ErrFenced) {
		t.Fatalf("opening with an older epoch: %v", err)
	}
}

// Collect crashes at each store call in turn. After every crash the remaining manifests are the
// newest ones without a gap, a new writer can continue, and a paused writer stays fenced.
func TestCollectionMayDieAnywhere(t *testing.T) {
	ctx := t.Context()
	for call := int64(1); ; call++ {
		mem := objstore.NewMem(time.Now)
		sleeper := openWriter(t, mem, 5, "a")
		must(t, grow(ctx, sleeper))
		w := openWriter(t, mem, 6, "b")
		for range 9 {
			must(t, grow(ctx, w))
		}
		f := &objstore.Fault{Store: mem, After: crashAt(call)}
		died := func() (died bool) {
			g, err := manifest.OpenWriter(ctx, manifest.WriterConfig{Store: f, Dir: testDir(), Epoch: 7, Name: "c", Keep: 4})
			must(t, err)
			must(t, grow(ctx, g))
			defer func() { died = recover() != nil }()
			must(t, g.Collect(ctx))
			return false
		}
		if !died() {
			break
		}
		if err := grow(ctx, sleeper); !errors.Is(err, manifest.ErrFenced) {
			t.Fatalf("call %d: sleeper: %v", call, err)
		}
		must(t, grow(ctx, openWriter(t, mem, 8, "d")))
	}
}

// crashAt returns a hook that panics at the given store call. It starts counting when the boundary
// is written, so earlier calls succeed.
func crashAt(call int64) func(objstore.Call) {
	seen := int64(0)
	return func(c objstore.Call) {
		if c.Op == objstore.OpPut || seen > 0 {
			if seen++; seen == call {
				panic("crash")
			}
		}
	}
}

// Two processes race for an incarnation. They get different numbers, and the lower one is fenced.
func TestIncarnationsAreTakenOnce(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	l := testDir().Layout.At(0)
	a, err := manifest.TakeIncarnation(ctx, mem, l, 0, manifest.ReasonCreate, "a")
	must(t, err)
	must(t, manifest.CheckRoot(ctx, mem, a))
	b, err := manifest.TakeIncarnation(ctx, mem, l, 1, manifest.ReasonRestore, "b")
	must(t, err)
	if a.Incarnation != 1 || b.Incarnation != 2 {
		t.Fatalf("taken: %d and %d", a.Incarnation, b.Incarnation)
	}
	if err := manifest.CheckRoot(ctx, mem, a); !errors.Is(err, manifest.ErrFenced) {
		t.Fatalf("the first: %v", err)
	}
	must(t, manifest.CheckRoot(ctx, mem, b))
}

// A series is claimed once, also by a node that lost its boot count.
func TestSeriesAreClaimedOnce(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	l := testDir().Layout
	for boot := uint32(1); boot < 4; boot++ {
		s, err := manifest.ClaimSeries(ctx, mem, l, 2, 1, string(rune('a'+boot)))
		must(t, err)
		if s != (manifest.Series{Node: 2, Boot: boot}) {
			t.Fatalf("claimed %s, want boot %d", s, boot)
		}
	}
	list, err := manifest.ListSeries(ctx, mem, l)
	must(t, err)
	if len(list) != 3 {
		t.Fatalf("listed %v", list)
	}
}

// The store returns something other than a root for the next incarnation's key. This must not fence
// the broker, which would stop acking writes to tiered topics.
func TestOnlyARootFences(t *testing.T) {
	mem := objstore.NewMem(time.Now)
	l, err := manifest.TakeIncarnation(t.Context(), mem, manifest.Layout{ClusterID: [16]byte{1}}, 0, manifest.ReasonCreate, "a")
	must(t, err)
	must(t, mem.Put(t.Context(), l.Root(2), []byte("<html>We are back soon</html>")))
	if err := manifest.CheckRoot(t.Context(), mem, l); err == nil || errors.Is(err, manifest.ErrFenced) {
		t.Errorf("a page in the root's place answers %v", err)
	}
	must(t, mem.Delete(t.Context(), l.Root(2)))
	_, err = manifest.TakeIncarnation(t.Context(), mem, l, 1, manifest.ReasonRestore, "b")
	must(t, err)
	if err := manifest.CheckRoot(t.Context(), mem, l); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("a newer incarnation answers %v", err)
	}
}

// Two old leaders sleep, one at manifest 9 and one at manifest 10, while the new leader writes on
// and deletes old manifests. The first old leader wakes and creates manifest 10 again, and the
// second creates manifest 11. Neither write may count, although the manifest before the second one
// exists: readers start at the newest number and would never find its records.
func TestWritesBelowNewerManifestsAreFenced(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	first := openWriter(t, mem, 5, "a")
	for range 9 {
		must(t, grow(ctx, first))
	}
	second := openWriter(t, mem, 6, "b")
	must(t, grow(ctx, second))
	awake := openWriter(t, mem, 7, "c")
	for range 50 {
		must(t, grow(ctx, awake))
		must(t, awake.Collect(ctx))
	}
	if err := grow(ctx, first); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("the second manifest 10 returned %v, want ErrFenced", err)
	}
	if err := grow(ctx, second); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("the second manifest 11 returned %v, want ErrFenced", err)
	}
	if _, err := mem.Head(ctx, testDir().Manifest(11)); err != nil {
		t.Errorf("the stray manifest 11 is missing, so this test shows nothing: %v", err)
	}
}

// An object store returns other bytes than were written, although they decode. The manifest must
// not count.
func TestReadBackComparesBytes(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	w := openWriter(t, mem, 5, "a")
	must(t, grow(ctx, w))
	must(t, w.ReadBack(ctx))
	other := w.Current().Clone()
	other.Header, other.Number, other.Epoch, other.Writer = w.Current().Header, w.Current().Number, w.Current().Epoch, "b"
	must(t, mem.Put(ctx, testDir().Manifest(1), other.AppendTo(nil)))
	if err := w.ReadBack(ctx); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("ReadBack returned %v, want ErrFenced", err)
	}
}

// A former leader has enough old manifests to delete some. It must notice the new leader first, and
// delete nothing.
func TestFencedWriterDeletesNoManifest(t *testing.T) {
	ctx := t.Context()
	mem := objstore.NewMem(time.Now)
	former := openWriter(t, mem, 5, "a")
	for range 20 {
		must(t, grow(ctx, former))
	}
	must(t, grow(ctx, openWriter(t, mem, 6, "b")))
	if err := former.Collect(ctx); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("Collect returned %v, want ErrFenced", err)
	}
	if numbers, err := manifest.Numbers(ctx, mem, testDir().ManifestPrefix(), 0); err != nil || len(numbers) != 21 {
		t.Errorf("%d manifests are left of 21 (error: %v)", len(numbers), err)
	}
}

// A former leader wakes and creates a number that was deleted, and the store's list does not show
// the newer manifests yet. The write must not count: the manifest before it is missing.
func TestLateListDoesNotLetAFormerLeaderWrite(t *testing.T) {
	ctx := t.Context()
	late := false
	store := &objstore.Fault{Store: objstore.NewMem(time.Now), Rule: func(c objstore.Call) (e objstore.Effect) {
		if late && c.Op == objstore.OpList {
			e.StaleBy = 100
		}
		return e
	}}
	former := openWriter(t, store, 5, "a")
	for range 10 {
		must(t, grow(ctx, former))
	}
	awake := openWriter(t, store, 6, "b")
	for range 50 {
		must(t, grow(ctx, awake))
		must(t, awake.Collect(ctx))
	}
	late = true
	if err := grow(ctx, former); !errors.Is(err, manifest.ErrConflict) && !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("the former leader's manifest 11 returned %v, want ErrConflict or ErrFenced", err)
	}
}
