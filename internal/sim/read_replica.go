package sim

import (
	"context"
	"errors"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// replica is another cluster that follows this one by its bucket.
type replica struct {
	w           *world
	source      *readreplica.Cluster
	incarnation uint32
	parts       []followed
	caught      bool // it has everything that was confirmed
}

// followed is what a replica showed of one partition, in one incarnation.
type followed struct {
	model        *model
	hw, logStart record.Offset
	// due is what the bucket had confirmed at since; after followMax a replica
	// that reaches the bucket must show it.
	due   record.Offset
	since time.Time
}

const (
	followEvery = 400 * time.Millisecond
	// followMax is the time until a broker with nothing new gives a sign of life, by
	// which a manifest is heard of, a sweep, by which a new series is found, and two turns.
	followMax = heartbeatEvery + 2*time.Second
	// quietMax is after how long a replica looks whether what it waits for was retired
	// meanwhile, as happens when the bucket was slow (tiering/remote).
	quietMax = 15 * time.Second
)

func (w *world) newReplica() {
	r := &replica{w: w}
	cache, err := remote.OpenCache(remote.CacheConfig{FS: disk.NewMem(0), Dir: "cache", BytesMax: 32 << 10, FreeBytesMin: 1})
	if err != nil {
		w.violate(sane, "open the replica's cache: %v", err)
		return
	}
	r.source = readreplica.Open(readreplica.Config{
		Store: w.bucketFor(func(objstore.Call, bool) {}, func(d time.Duration) { w.during(nil, w.now.Add(d), nil) }), Cache: cache, Layout: manifest.Layout{ClusterID: w.ids.cluster},
		Topics: func(blob []byte) ([]readreplica.Topic, error) { // internal ones are not followed
			return []readreplica.Topic{{Name: string(blob), ID: w.ids.topic, Partitions: int32(w.shape.Partitions)}}, nil
		},
		SweepEvery: time.Second, Now: w.clock,
	})
	w.replica = r
	r.next()
}

func (r *replica) next() {
	r.w.after(r.w.jitter(followEvery), func() {
		r.turn(context.Background())
		r.next()
	})
}

// turn reads what is new, looks at every partition, and reads from one.
func (r *replica) turn(ctx context.Context) {
	w := r.w
	began := w.now
	err := r.source.RunOnce(ctx)
	// Other processes run inside the replica's own requests (world.during). If one of them took long,
	// the replica could not look meanwhile, so its time to follow starts again.
	if w.now.Sub(began) > time.Second {
		for i := range r.parts {
			r.parts[i].since = w.now
		}
	}
	r.caught = false
	if err != nil {
		w.trace.note("replica", err.Error())
		for i := range r.parts {
			r.parts[i].since = w.now // nothing is asked of it until a while after the fault
		}
		return
	}
	if now := r.source.Incarnation(); now != r.incarnation || r.parts == nil {
		r.incarnation, r.parts = now, nil
		for _, t := range w.parts {
			if t.id.Topic == w.ids.topic {
				r.parts = append(r.parts, followed{model: t, since: w.now})
			}
		}
	}
	if w.restoring || w.active.zombie || r.incarnation != w.active.layout.Incarnation {
		r.parts = nil // it shows a past that the truth has left
		return
	}
	r.caught = true
	for i := range r.parts {
		r.look(&r.parts[i])
	}
	r.read(ctx, &r.parts[w.rng.IntN(len(r.parts))])
}

// look checks one partition's marks.
func (r *replica) look(f *followed) {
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
		w.violate(offsets, "%d: the replica shows [%d, %d) after [%d, %d)", t.slot, o.LogStart, o.HighWatermark, f.logStart, f.hw)
	}
	f.hw, f.logStart = o.HighWatermark, o.LogStart
	if o.HighWatermark > max(t.hw, t.committed) {
		w.violate(past, "%d: the replica shows %d, committed is %d", t.slot, o.HighWatermark, max(t.hw, t.committed))
	}
	r.caught = r.caught && o.HighWatermark >= t.confirmed
	switch {
	case w.outage != healthy:
		f.since, f.due = w.now, t.confirmed
	case o.HighWatermark >= f.due:
		f.since, f.due = w.now, t.confirmed
	case w.now.Sub(f.since) > followMax && (w.healed.IsZero() || w.now.Sub(w.healed) > followMax+quietMax):
		w.violate(follows, "%d: the replica shows %d, the bucket had %d for %s", t.slot, o.HighWatermark, f.due, w.now.Sub(f.since))
	}
}

// read reads from a replica somewhere; the bytes are those of the source.
func (r *replica) read(ctx context.Context, f *followed) {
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
