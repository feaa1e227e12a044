package sim

import (
	"context"
	"errors"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// replica is a read replica: another cluster that follows this one through the bucket.
type replica struct {
	w           *world
	source      *readreplica.Cluster
	incarnation uint32
	parts       []followedPartition
	caught      bool // it has everything that was confirmed to be in the bucket
}

// followedPartition tracks the offsets that the read replica served for one partition, in one
// incarnation.
type followedPartition struct {
	model        *model
	hw, logStart record.Offset
	// due is the confirmed bucket end at the time since. If the bucket is healthy, the read replica
	// must reach due within followMax.
	due   record.Offset
	since time.Time
}

const (
	followEvery = 400 * time.Millisecond
	// followMax is how far the read replica may lag. It covers the tail heartbeat of an idle
	// broker, which announces new manifests, one sweep, which finds new tail series, and two turns.
	followMax = heartbeatEvery + 2*time.Second
	// quietMax is the extra lag allowed after an outage. The tail object that the read replica
	// waits for may have been deleted, and it checks for that only after this time
	// (tiering/remote).
	quietMax = 15 * time.Second
)

func (w *world) newReplica() {
	r, table := &replica{w: w}, w.active.topic()
	cache, err := remote.OpenCache(remote.CacheConfig{FS: disk.NewMem(0), Dir: "cache", BytesMax: 32 << 10, FreeBytesMin: 1})
	if err != nil {
		w.violate(sane, "open the replica's cache: %v", err)
		return
	}
	r.source = readreplica.Open(readreplica.Config{
		Store: w.bucketFor(bucketUser{pass: func(d time.Duration) { w.during(nil, w.now.Add(d), nil) }}),
		Cache: cache, Layout: manifest.Layout{ClusterID: w.ids.cluster},
		Topics: func([]byte) ([]readreplica.Topic, error) { // without internal topics
			topics := []readreplica.Topic{{Name: table.name, ID: table.id, Partitions: int32(w.shape.Partitions)}}
			if w.shape.TieredRegister && w.shape.Transactions > 0 {
				topics = append(topics, readreplica.Topic{Name: registerName, ID: w.ids.register, Partitions: 1})
			}
			return topics, nil
		},
		SweepEvery: time.Second, Now: w.clock,
	})
	w.replica = r
	r.next()
}

func (r *replica) next() {
	r.w.after(r.w.jitter(followEvery), func() {
		if r.w.replica == r { // a mount replaces the read replica
			r.turn(context.Background())
			r.next()
		}
	})
}

// turn polls the bucket, checks the offsets of every partition, and reads from a random one.
func (r *replica) turn(ctx context.Context) {
	w := r.w
	began := w.now
	err := r.source.RunOnce(ctx)
	// Other processes run inside the read replica's bucket calls (world.during). If one of them
	// took long, the read replica could not poll meanwhile, so its deadline restarts.
	if w.now.Sub(began) > time.Second {
		for i := range r.parts {
			r.parts[i].since = w.now
		}
	}
	r.caught = false
	if err != nil {
		w.trace.note("replica", err.Error())
		for i := range r.parts {
			r.parts[i].since = w.now // the deadline restarts after a failure
		}
		return
	}
	if now := r.source.Incarnation(); now != r.incarnation || r.parts == nil {
		r.incarnation, r.parts = now, nil
		for _, t := range w.parts {
			if t.id.Topic == w.ids.topic || t.topic.compacted && t.topic.tiered {
				r.parts = append(r.parts, followedPartition{model: t, since: w.now})
			}
		}
	}
	if w.restoring || w.active.zombie || r.incarnation != w.active.layout.Incarnation {
		r.parts = nil // it still follows an old incarnation, which the model does not describe
		return
	}
	r.caught = true
	for i := range r.parts {
		r.look(&r.parts[i])
	}
	r.read(ctx, &r.parts[w.rng.IntN(len(r.parts))])
}

// look checks the offsets of one partition: they never decrease, never exceed what is committed,
// and catch up with the bucket in time.
func (r *replica) look(f *followedPartition) {
	w, t := r.w, f.model
	p := r.source.Partition(t.id)
	if p == nil {
		r.caught = false
		return
	}
	o, err := p.Offsets()
	if err != nil {
		r.caught = false
		return
	}
	if o.HighWatermark < f.hw || o.LogStart < f.logStart {
		w.violate(offsets, "%d: the read replica serves [%d, %d) after [%d, %d)", t.slot, o.LogStart, o.HighWatermark, f.logStart, f.hw)
	}
	f.hw, f.logStart = o.HighWatermark, o.LogStart
	if o.HighWatermark > max(t.hw, t.committed) {
		w.violate(past, "%d: the read replica serves up to %d, but only %d is committed", t.slot, o.HighWatermark, max(t.hw, t.committed))
	}
	r.caught = r.caught && o.HighWatermark >= t.confirmed
	switch {
	case w.outage != healthy:
		f.since, f.due = w.now, t.confirmed
	case o.HighWatermark >= f.due:
		f.since, f.due = w.now, t.confirmed
	case w.now.Sub(f.since) > followMax && (w.healed.IsZero() || w.now.Sub(w.healed) > followMax+quietMax):
		w.violate(follows, "%d: the read replica serves up to %d, but the bucket has had %d for %s", t.slot, o.HighWatermark, f.due, w.now.Sub(f.since))
	}
}

// read fetches from a random offset of the read replica, and checks the result against the model.
func (r *replica) read(ctx context.Context, f *followedPartition) {
	w := r.w
	p := r.source.Partition(f.model.id)
	if p == nil || f.hw <= f.logStart {
		return
	}
	at := f.logStart + record.Offset(w.rng.Int64N(int64(f.hw-f.logStart)))
	began := w.now
	req := logio.ReadRequest{Offset: at, BytesMax: 1 + w.rng.IntN(8<<10), MinOne: true, CurrentEpoch: -1}
	if f.model.referenceLog != nil {
		req.Isolation = logio.Isolation(w.rng.IntN(2))
	}
	res, err := p.Read(ctx, req)
	if err != nil {
		w.trace.note("replica read", err.Error())
		trimmed := errors.Is(err, logio.ErrOffsetOutOfRange) && at < f.model.logStart
		if !w.disturbedSince(began) && !trimmed && !errors.Is(err, logio.ErrNotAvailable) {
			w.violate(working, "%d: replica read at %d with a healthy bucket: %v", f.model.slot, at, err)
		}
		return
	}
	w.stats.ReplicaReads++
	to := at
	for _, b := range res.Batches {
		f.model.shown(w, same, "the replica", b)
		to = record.Batch(b).NextOffset()
	}
	if req.Isolation == logio.ReadCommitted {
		f.model.referenceLog.check(w, f.model, "a reader of the replica", at, to, &res)
	}
}
