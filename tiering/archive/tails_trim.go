package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// seriesTrim retires the tail objects of one series, oldest first: those whose
// batches are all covered by manifests are listed as retired in a tail manifest
// and deleted a grace period later.
type seriesTrim struct {
	store  objstore.Store
	layout manifest.Layout
	grace  time.Duration
	cur    manifest.TailManifest // Number 0: none written yet
	// live are the objects from cur.First on whose extents are known.
	live []liveTail
	// beyond are the objects after the gap that a crash has left in a dead series.
	beyond []manifest.TailObject
	// uncovered has the partitions with batches in live objects that no known manifest covers.
	uncovered map[record.PartitionID]*uncoveredTail
	// abandoned is the last object with batches of a deleted topic that no segment has.
	abandoned uint64
	// pending was sent and its outcome is not known: it is sent again as it is.
	pending *manifest.TailManifest
	// expired is true from the end of cur's grace period until its retired objects are deleted.
	expired bool
	// oldest is the oldest tail manifest that may still exist.
	oldest uint64
	// damaged is when an object was found that cannot be decoded; zero: none was. It and
	// those after it are not live.
	damaged time.Time
	// refused is when the bucket refused to delete the rest of a dead series.
	refused time.Time
}

type liveTail struct {
	number uint64
	bytes  int
}

// uncoveredTail lists the objects that one partition still needs, oldest first. It is never empty.
type uncoveredTail struct {
	dir  manifest.Dir
	ends []tailEnd
}

// tailEnd says where the batches of a partition end in an object. It is small, because there may be
// millions.
type tailEnd struct {
	number uint64
	end    record.Offset
}

func (u *uncoveredTail) first() uint64 { return u.ends[0].number }

func newSeriesTrim(store objstore.Store, l manifest.Layout, s manifest.Series, grace time.Duration) *seriesTrim {
	return &seriesTrim{
		store: store, layout: l, grace: grace, oldest: 1, uncovered: map[record.PartitionID]*uncoveredTail{},
		cur: manifest.TailManifest{Header: l.Header(), Series: s, First: 1, End: 1, RetiredFrom: 1},
	}
}

// add notes a stored object.
func (t *seriesTrim) add(n uint64, bytes int, extents []manifest.Extent) {
	t.live = append(t.live, liveTail{number: n, bytes: bytes})
	for _, x := range extents {
		if x.Length == 0 {
			continue
		}
		u := t.uncovered[x.Partition]
		if u == nil {
			u = &uncoveredTail{dir: manifest.Dir{Layout: t.layout, Topic: x.Topic, ID: x.Partition}}
			t.uncovered[x.Partition] = u
		}
		u.ends = append(u.ends, tailEnd{number: n, end: x.Next})
	}
}

// meanBytes returns the mean size of the live objects.
func (t *seriesTrim) meanBytes() int {
	sum := 0
	for _, l := range t.live {
		sum += l.bytes
	}
	return sum / max(len(t.live), 1)
}

// oldestFirst returns the uncovered partitions, sorted by the first object that they need.
func (t *seriesTrim) oldestFirst() []*uncoveredTail {
	return slices.SortedFunc(maps.Values(t.uncovered), func(a, b *uncoveredTail) int {
		return cmp.Or(cmp.Compare(a.first(), b.first()), a.dir.ID.Compare(b.dir.ID))
	})
}

// dropWhile removes the oldest objects from the list of a partition as long as done accepts them.
func (t *seriesTrim) dropWhile(u *uncoveredTail, done func(tailEnd) bool) {
	n := slices.IndexFunc(u.ends, func(e tailEnd) bool { return !done(e) })
	if n < 0 {
		delete(t.uncovered, u.dir.ID)
	} else if n > 0 {
		u.ends = slices.Clone(u.ends[n:]) // the copy frees the rest
	}
}

// cover notes that segments have the records of a partition below end.
func (t *seriesTrim) cover(u *uncoveredTail, end record.Offset) {
	if end == forGood {
		t.abandoned = max(t.abandoned, u.ends[len(u.ends)-1].number)
	}
	t.dropWhile(u, func(e tailEnd) bool { return e.end <= end })
}

// dropRetired forgets the objects that the current tail manifest has retired.
func (t *seriesTrim) dropRetired() {
	t.live = slices.DeleteFunc(t.live, func(l liveTail) bool { return l.number < t.cur.First })
	for _, u := range t.oldestFirst() {
		t.dropWhile(u, func(e tailEnd) bool { return e.number < t.cur.First })
	}
}

// runOnce retires and deletes what it can. archived answers for partitions
// whose end is known here; end is the first number not yet written; dead
// series give up their newest object, too.
func (t *seriesTrim) runOnce(ctx context.Context, archived func(record.PartitionID) (record.Offset, bool), end uint64, dead bool) error {
	for _, u := range t.oldestFirst() {
		if end, ok := archived(u.dir.ID); ok {
			t.cover(u, end)
		}
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	clock, err := t.store.Now(ctx)
	if err != nil {
		return err
	}
	now := clock.UnixMilli()
	if t.cur.RetiredFrom < t.cur.First {
		if now-t.cur.RetiredSince < t.grace.Milliseconds() {
			return nil
		}
		t.expired = true
		if err := t.deleteExpired(ctx); err != nil || t.expired {
			return err
		}
	}
	n, err := t.covered(ctx, archived, dead)
	if err != nil || n == 0 {
		return err
	}
	next := t.cur
	next.Number++
	next.First = t.live[n-1].number + 1
	next.End = max(end, next.First)
	next.RetiredSince, next.Closed = now, dead
	// A broker is saving the records of a deleted topic from these objects (restore.SaveDeleted). The
	// grace period begins when it has had the time to read them.
	if t.cur.First <= t.abandoned {
		next.RetiredSince += int64(t.meanBytes()) * int64(len(t.live)) * 1000 / saveBytesPerSecond
	}
	t.pending = &next
	return t.settle(ctx)
}

// settle stores the pending tail manifest.
func (t *seriesTrim) settle(ctx context.Context) error {
	if t.pending == nil {
		return nil
	}
	key := t.layout.TailManifest(t.pending.Series, t.pending.Number)
	if err := manifest.PutNew(ctx, t.store, key, t.pending.AppendTo(nil)); err != nil {
		return err
	}
	t.cur, t.pending = *t.pending, nil
	t.dropRetired()
	return nil
}

// covered counts the live objects, oldest first, that nobody needs. The newest
// stays as the heartbeat and for its marks.
func (t *seriesTrim) covered(ctx context.Context, archived func(record.PartitionID) (record.Offset, bool), dead bool) (int, error) {
	// needed is the oldest object that a partition still needs after its manifest was checked. A check
	// costs two requests if another broker leads the partition. So skip the partitions that begin at
	// needed or later: they cannot lower it.
	needed := uint64(math.MaxUint64)
	for _, u := range t.oldestFirst() {
		if u.first() >= needed {
			break
		}
		end, err := t.archivedEnd(ctx, archived, u.dir)
		if err != nil {
			return 0, err
		}
		if t.cover(u, end); t.uncovered[u.dir.ID] != nil {
			needed = min(needed, u.first())
		}
	}
	n, _ := slices.BinarySearchFunc(t.live, needed, func(l liveTail, n uint64) int { return cmp.Compare(l.number, n) })
	if !dead {
		n = min(n, max(len(t.live)-1, 0))
	}
	return n, nil
}

// saveBytesPerSecond is a low estimate of how fast a broker reads one series, next to others.
const saveBytesPerSecond = 8 << 20

// forGood is the end of a partition that will never be read again.
const forGood = record.Offset(1<<63 - 1)

// untieredEnd answers for a partition that nobody archives any more.
func untieredEnd(untiered func(record.PartitionID) bool, id record.PartitionID) (record.Offset, bool) {
	return forGood, untiered != nil && untiered(id)
}

func (t *seriesTrim) archivedEnd(ctx context.Context, archived func(record.PartitionID) (record.Offset, bool), dir manifest.Dir) (record.Offset, error) {
	if end, ok := archived(dir.ID); ok {
		return end, nil
	}
	r := manifest.NewReader(t.store, dir)
	err := r.Load(ctx)
	if errors.Is(err, objstore.ErrNotFound) {
		if _, derr := t.store.Head(ctx, t.layout.DeletedPrefix()+manifest.TopicFolder(dir.Topic, dir.ID.Topic)); derr == nil {
			return forGood, nil
		}
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return max(r.Current().End, r.Current().LogStart), nil
}

// tailDeletesMax bounds the deletes of one step. A store in a cloud needs about ten seconds for
// them.
const tailDeletesMax = 256

// deleteExpired deletes some of the objects whose grace period has ended, in ascending order. With
// the last ones, it deletes the older tail manifests. Readers skip the objects that an immutable
// bucket keeps (manifest.TailsFrom).
func (t *seriesTrim) deleteExpired(ctx context.Context) error {
	if !t.expired {
		return nil
	}
	// The list also finds an object that a delayed request has created again after its deletion.
	series := t.cur.Series
	page, err := t.store.List(ctx, t.layout.TailPrefix(series), "", tailDeletesMax)
	if err != nil {
		return fmt.Errorf("list tail objects of %s: %w", series, err)
	}
	var keys []string
	for _, o := range page.Objects {
		if o.Key < t.layout.Tail(series, t.cur.First) { // tail manifests sort after all numbers
			keys = append(keys, o.Key)
		}
	}
	switch err := t.store.Delete(ctx, keys...); {
	case errors.Is(err, objstore.ErrDeleteRefused):
	case err != nil:
		return fmt.Errorf("delete tail objects of %s: %w", series, err)
	case page.More && len(keys) == len(page.Objects):
		return nil
	}
	for ; t.oldest < t.cur.Number; t.oldest++ {
		if err := objstore.DeleteIfAllowed(ctx, t.store, t.layout.TailManifest(t.cur.Series, t.oldest)); err != nil {
			return fmt.Errorf("delete tail manifest %s/%d: %w", t.cur.Series, t.oldest, err)
		}
	}
	t.cur.RetiredFrom, t.expired = t.cur.First, false
	return nil
}

// follow goes on from the newest tail manifest, whoever wrote it. Among several
// that trim one series numbers are taken once, and what each retires is covered,
// so none undoes another's work.
func (t *seriesTrim) follow(ctx context.Context) error {
	s := t.cur.Series
	numbers, err := manifest.Numbers(ctx, t.store, t.layout.TailManifestPrefix(s), 0)
	if err != nil || len(numbers) == 0 {
		return err
	}
	body, err := t.store.Get(ctx, t.layout.TailManifest(s, numbers[len(numbers)-1]), 0, -1)
	if err != nil {
		return err
	}
	m, err := manifest.DecodeTailManifest(body)
	if err != nil {
		return err
	}
	t.cur, t.oldest, t.pending, t.expired = *m, numbers[0], nil, false
	t.dropRetired()
	return nil
}

// loadTails reads the heads of the next objects of a series that another process wrote. more
// reports that another call would read further ones. It stops where the series ends: if a tail
// manifest retired that gap, the objects beyond it would count again.
func (t *seriesTrim) loadTails(ctx context.Context) (more bool, _ error) {
	from := t.cur.First
	if n := len(t.live); n > 0 {
		from = t.live[n-1].number + 1
	}
	list, err := manifest.ListTails(ctx, t.store, t.layout, t.cur.Series, from)
	if err != nil {
		return false, err
	}
	t.beyond = list.Beyond
	objects := list.Objects[:min(len(list.Objects), max(0, deadTailsMax-len(t.live)))]
	var headBytes int64
	for _, o := range objects[:min(len(objects), tailsPerLoadMax)] {
		tail, err := manifest.ReadTailHead(ctx, t.store, t.layout, t.cur.Series, o.Number, headBytes)
		if errors.Is(err, objstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return false, err
		}
		t.add(o.Number, int(o.Bytes), tail.Extents)
		headBytes = tail.HeadBytes
	}
	return len(objects) > tailsPerLoadMax, nil
}

// deleteBeyond deletes the objects after the end of a series whose writer has ended. No reader
// uses them, but they would keep deleted records in the bucket.
func (t *seriesTrim) deleteBeyond(ctx context.Context) error {
	for _, o := range t.beyond {
		if err := t.store.Delete(ctx, t.layout.Tail(t.cur.Series, o.Number)); err != nil {
			return err
		}
	}
	t.beyond = nil
	return nil
}
