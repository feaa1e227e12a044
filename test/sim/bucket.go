package sim

import (
	"context"
	"hash/crc32"
	"path"
	"slices"
	"strings"
	"time"

	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/move"
)

// outage is the current failure mode of the bucket.
type outage uint8

const (
	healthy outage = iota
	// down fails every call with 503.
	down
	// flaky fails some calls with 503, and loses the replies to some successful writes.
	flaky
	// slow delays each call by up to 700 ms. Clients keep running meanwhile.
	slow
)

func (o outage) String() string { return [...]string{"healthy", "down", "flaky", "slow"}[o] }

// backingStore is the bucket below the fault injection. It receives only the writes that take
// effect, and checks the invariants that every writer must keep.
type backingStore struct {
	*objstore.Mem
	w     *world
	uri   string
	steps int               // of bucket moves
	sums  map[string]uint32 // checksum of every object ever stored, by key
	// epochs holds the number and epoch of the newest manifest in each partition directory.
	epochs map[string]manifestSeen
}

func newBackingStore(w *world, uri string) *backingStore {
	return &backingStore{Mem: objstore.NewMem(w.clock), w: w, uri: uri, sums: map[string]uint32{}, epochs: map[string]manifestSeen{}}
}

type manifestSeen struct {
	number uint64
	epoch  int32
}

// Put implements objstore.Store. It checks that a key is never stored again with different bytes,
// not even after a delete.
func (g *backingStore) Put(ctx context.Context, key string, body []byte) error {
	err := g.Mem.Put(ctx, key, body)
	if err == nil {
		g.stored(key, body)
	}
	return err
}

// PutIfAbsent implements objstore.Store.
func (g *backingStore) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	err := g.Mem.PutIfAbsent(ctx, key, body)
	// A paused writer may create a deleted number. Its next check fences it.
	if err == nil && !g.belowBoundary(key) {
		g.stored(key, body)
	}
	return err
}

// PutStreamIfAbsent implements objstore.Store.
func (g *backingStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	all, err := body.ReadAll(ctx)
	if err != nil {
		return err
	}
	return g.PutIfAbsent(ctx, key, all)
}

func (g *backingStore) stored(key string, body []byte) {
	switch {
	case strings.Contains(key, "/handover-answers/"), strings.HasPrefix(key, moveAnswers):
		return // a broker replaces its answer to a promote or a move
	case strings.HasPrefix(key, moveSteps):
		g.w.bucketMoves.stepStored(g, body)
		return
	case g != g.w.backingStore:
		return // a mover's copy, or a late write that does not count
	}
	sum := crc32.ChecksumIEEE(body)
	if had, ok := g.sums[key]; ok && had != sum {
		kind := "object"
		if strings.Contains(key, "/tail/") {
			kind = "tail object"
		}
		g.w.violateUnlessBlind(reused, "%s %s was stored again with different bytes", kind, key)
	}
	g.sums[key] = sum
	switch {
	case strings.HasPrefix(key, manifest.Layout{ClusterID: g.w.ids.cluster}.RootPrefix()):
		g.w.incarnationTaken()
	case strings.Contains(key, "/manifest/") && !strings.Contains(key, "/tail/") && !strings.Contains(key, "boundary"):
		g.manifest(key, body)
	case g.w.shape.Upserts > 0 && strings.Contains(key, "/"+topicName+".table/"):
		g.w.checkUpserts(context.Background())
	}
}

// belowBoundary reports whether key is a manifest with a boundary above it. Such a manifest does
// not count: see the invariants of package manifest.
func (g *backingStore) belowBoundary(key string) bool {
	dir, number := path.Split(key)
	if !strings.HasSuffix(dir, "/manifest/") || strings.HasPrefix(number, "boundary-") {
		return false
	}
	// All numbers have the same width, so the keys sort as the numbers do.
	above, err := g.Mem.List(context.Background(), dir+"boundary-", dir+"boundary-"+number, 1)
	return err == nil && len(above.Objects) > 0
}

// manifest checks a newly stored manifest against the previous one of its partition: the number
// must increase, and the leader epoch must not decrease.
func (g *backingStore) manifest(key string, body []byte) {
	m, err := manifest.Decode(body)
	if err != nil {
		return // a boundary object, not a manifest
	}
	dir := key[:strings.LastIndexByte(key, '/')]
	was := g.epochs[dir]
	if m.Number <= was.number || int32(m.Epoch) < was.epoch {
		g.w.violate(fencing, "manifest %d of epoch %d was written to %s after %d of epoch %d", m.Number, m.Epoch, dir, was.number, was.epoch)
	}
	g.epochs[dir] = manifestSeen{m.Number, int32(m.Epoch)}
}

// bucketUser describes how a process or a command reaches the buckets.
type bucketUser struct {
	// touch is called before and after each operation, and may be nil. pass lets virtual time go by.
	touch func(c objstore.Call, after bool)
	pass  func(time.Duration)
	// node is the broker, which may be cut off from the buckets; nil for other users.
	node *node
	// oldLists reports whether lists may lack the newest objects now; nil means never.
	oldLists func() bool
}

// userBucket is the store of a bucketUser. It follows bucket moves.
type userBucket struct {
	objstore.Store
	follower *move.Store // nil in a history without moves
}

// pinnedBucket is one bucket, for users that write its URI into objects.
type pinnedBucket struct {
	objstore.Store
	uri string
	// left reports that the clusters have moved away, so that the store fails for good.
	left func() bool
}

func never() bool { return false }

// pin returns the bucket in use.
func (b userBucket) pin() pinnedBucket {
	if b.follower == nil {
		return pinnedBucket{b.Store, bucketURI, never}
	}
	at, left := b.follower.Pin()
	return pinnedBucket{at.Store, at.URL, left}
}

// locate is pin for a command, which first has to find the bucket that decides.
func (b userBucket) locate(ctx context.Context) (_ pinnedBucket, err error) {
	if b.follower != nil {
		_, err = b.follower.Locate(ctx)
	}
	return b.pin(), err
}

// direct returns the bucket without faults and checks.
func (g *backingStore) direct() pinnedBucket { return pinnedBucket{g.Mem, g.uri, never} }

// files returns the table files in the bucket.
func (p pinnedBucket) files() tablefs.FS {
	// A Func that is not nil makes loops read ahead. This one starts no goroutine.
	return tablefs.FS{Store: p.Store, Root: p.uri, Concurrent: parallel.Func(nil).Run}
}

// bucketFor returns one user's view of the bucket, with latency and outages.
func (w *world) bucketFor(u bucketUser) userBucket {
	if w.shape.BucketMoveEvery == 0 {
		return userBucket{Store: w.backingStore.faulty(u)}
	}
	s := move.NewStore(followConfig(w, u))
	return userBucket{s, s}
}

// faulty returns this bucket with latency and outages.
func (g *backingStore) faulty(u bucketUser) *objstore.Fault {
	w := g.w
	if u.touch == nil {
		u.touch = func(objstore.Call, bool) {}
	}
	pass := func(c objstore.Call, d time.Duration) {
		if !readsStep(c) {
			u.pass(d)
		}
	}
	return &objstore.Fault{
		Store:  lateLists{g, u.oldLists},
		Before: func(c objstore.Call) { pass(c, w.millis(0, 8)); u.touch(c, false) },
		After:  func(c objstore.Call) { u.touch(c, true); pass(c, w.millis(0, 8)) },
		Rule: func(c objstore.Call) objstore.Effect {
			if u.node != nil && u.node.cutOff.After(w.now) {
				pass(c, w.millis(1, 100))
				return objstore.Effect{Err: objstore.ErrUnavailable}
			}
			e := w.disturb(c, func(d time.Duration) { pass(c, d) })
			w.trace.note("bucket", string(c.Op), c.Key)
			return e
		},
	}
}

// lateLists is a bucket whose lists sometimes lack the objects of the last seconds.
type lateLists struct {
	*backingStore
	allowed func() bool // bucketUser.oldLists
}

// List implements objstore.Store.
func (l lateLists) List(ctx context.Context, prefix, after string, max int) (objstore.Page, error) {
	page, err := l.backingStore.List(ctx, prefix, after, max)
	if w := l.w; l.allowed != nil && l.allowed() && !page.More && w.rng.IntN(8) == 0 {
		w.stats.OldLists++
		newest := w.now.Add(-w.millis(0, 2000))
		page.Objects = slices.DeleteFunc(page.Objects, func(o objstore.Info) bool { return o.LastModified.After(newest) })
	}
	return page, err
}

// eachObject calls use for each object of a store, in the order of the keys.
func eachObject(ctx context.Context, store objstore.Store, use func(key string, body []byte) error) error {
	for after := ""; ; {
		page, err := store.List(ctx, "", after, 0)
		if err != nil || len(page.Objects) == 0 {
			return err
		}
		for _, o := range page.Objects {
			body, err := store.Get(ctx, o.Key, 0, -1)
			if err == nil {
				err = use(o.Key, body)
			}
			if err != nil {
				return err
			}
			after = o.Key
		}
	}
}

// disturb decides how the current outage affects a call.
func (w *world) disturb(c objstore.Call, pass func(time.Duration)) objstore.Effect {
	switch w.outage {
	case down:
		pass(w.millis(1, 100))
		return objstore.Effect{Err: objstore.ErrUnavailable}
	case flaky:
		switch n := w.rng.IntN(10); {
		case n < 2:
			return objstore.Effect{Err: objstore.ErrUnavailable}
		case n < 5 && c.Write():
			w.stats.LostReplies++
			return objstore.Effect{LostReply: true}
		}
	case slow:
		d := w.millis(0, 700)
		return objstore.Effect{Delay: func(context.Context) { pass(d) }}
	}
	return objstore.Effect{}
}

// disturbedSince reports whether a bucket call may have failed at or after the given time.
func (w *world) disturbedSince(at time.Time) bool {
	return w.outage == down || w.outage == flaky || !w.healed.Before(at) || !w.disturbed.Before(at) || w.bucketMoves.overdue()
}

// millis returns a random duration in [lo, hi) milliseconds.
func (w *world) millis(lo, hi int) time.Duration {
	return time.Duration(lo+w.rng.IntN(hi-lo)) * time.Millisecond
}
