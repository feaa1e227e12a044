package sim

import (
	"context"
	"hash/crc32"
	"strings"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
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
	w    *world
	sums map[string]uint32 // checksum of every object ever stored, by key
	// epochs holds the number and epoch of the newest manifest in each partition directory.
	epochs map[string]manifestSeen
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
	if err == nil {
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
	if strings.Contains(key, "/handover-answers/") {
		return // a broker replaces its answer to a promote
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
	case strings.Contains(key, "/root/"):
		g.w.incarnationTaken()
	case strings.Contains(key, "/manifest/") && !strings.Contains(key, "/tail/") && !strings.Contains(key, "boundary"):
		g.manifest(key, body)
	}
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

// bucketFor returns one process's view of the bucket, with latency and outages. It calls touch
// before and after each operation, and pass to let virtual time go by.
func (w *world) bucketFor(touch func(c objstore.Call, after bool), pass func(time.Duration)) *objstore.Fault {
	return &objstore.Fault{
		Store:  w.backingStore,
		Before: func(c objstore.Call) { pass(w.millis(0, 8)); touch(c, false) },
		After:  func(c objstore.Call) { touch(c, true); pass(w.millis(0, 8)) },
		Rule: func(c objstore.Call) objstore.Effect {
			e := w.disturb(c, pass)
			w.trace.note("bucket", string(c.Op), c.Key)
			return e
		},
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
	return w.outage == down || w.outage == flaky || !w.healed.Before(at) || !w.disturbed.Before(at)
}

// millis returns a random duration in [lo, hi) milliseconds.
func (w *world) millis(lo, hi int) time.Duration {
	return time.Duration(lo+w.rng.IntN(hi-lo)) * time.Millisecond
}
