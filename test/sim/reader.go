package sim

import (
	"context"
	"errors"
	"strconv"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// reader is a consumer that keeps fetching from random partitions and offsets. The offsets that it
// observes must never decrease, even across leader changes. It sends the newest leader epoch that
// it has seen, so that a stale leader rejects the fetch.
type reader struct {
	w       *world
	cluster *cluster
	at      []*node // the presumed leader, by slot
	seen    []logio.Offsets
}

func (w *world) newReader() {
	r := &reader{w: w}
	var next func()
	next = func() {
		w.after(w.jitter(90*time.Millisecond), func() {
			r.turn(context.Background())
			next()
		})
	}
	next()
}

// turn sends one fetch.
func (r *reader) turn(ctx context.Context) {
	w := r.w
	if r.cluster != w.active { // a restore invalidates the offsets seen so far
		r.cluster, r.at, r.seen = w.active, make([]*node, len(w.parts)), make([]logio.Offsets, len(w.parts))
	}
	part := int32(w.rng.IntN(len(w.parts)))
	if r.at[part] == nil || w.rng.IntN(8) == 0 {
		r.at[part] = w.active.bootstrap(part)
	}
	n := r.at[part]
	if n == nil || n.process == nil || !n.process.up || n.paused() {
		r.at[part] = nil
		return
	}
	proc := n.process
	w.guard(proc, true, func() {
		p, seen := proc.parts[part], &r.seen[part]
		t := p.model
		hw := max(t.hw, seen.HighWatermark)
		if hw <= t.logStart {
			return
		}
		req := logio.ReadRequest{
			Offset:    t.logStart + record.Offset(w.rng.Int64N(int64(hw-t.logStart)+1)),
			Isolation: logio.Isolation(w.rng.IntN(2)), BytesMax: 1 + w.rng.IntN(12<<10), MinOne: true, CurrentEpoch: -1,
		}
		if !r.cluster.alone() && seen.Epoch > 0 {
			req.CurrentEpoch = seen.Epoch
		}
		if !r.cluster.alone() && req.Offset > seen.HighWatermark {
			// The offset comes from another client: either with its epoch, like a committed group
			// offset, or without, like a manual seek.
			if req.CurrentEpoch = t.epoch; w.rng.IntN(2) == 0 {
				req.CurrentEpoch = -1
			}
		}
		r.note(ctx, proc, p, req, seen)
	})
}

// note fetches, and checks that no offset or epoch is lower than in this client's previous
// response.
func (r *reader) note(ctx context.Context, proc *process, p *hostedReplica, req logio.ReadRequest, seen *logio.Offsets) {
	w := r.w
	shown, _, err := w.read(ctx, proc, p, req)
	if err != nil {
		r.at[p.model.slot] = nil
		if errors.Is(err, logio.ErrUnknownEpoch) || errors.Is(err, logio.ErrFencedEpoch) {
			// Learn the new epoch, as a metadata refresh would.
			seen.Epoch = max(seen.Epoch, record.LeaderEpoch(p.Leadership().Term))
		}
		return
	}
	if w.active != r.cluster || r.cluster.zombie {
		return
	}
	if shown.HighWatermark < seen.HighWatermark || shown.LastStable < seen.LastStable || shown.LogStart < seen.LogStart || shown.Epoch < seen.Epoch {
		w.violate(offsets, "%d: a client saw %+v after %+v", p.model.slot, shown, *seen)
	}
	*seen = shown
}

// read fetches once and checks the response against the model. It returns the partition's offsets
// and the next offset to fetch.
func (w *world) read(ctx context.Context, proc *process, p *hostedReplica, r logio.ReadRequest) (logio.Offsets, record.Offset, error) {
	began := w.now
	res, err := p.Read(ctx, r)
	if err != nil {
		w.trace.note("read", err.Error())
		if !w.excused(proc, p, r.Offset, began, err) {
			w.violate(working, "%d: read at %d with a healthy bucket: %v", p.model.slot, r.Offset, err)
		}
		return res.Offsets, r.Offset, err
	}
	w.stats.Reads++
	from, rule := "a read", same
	if res.Bytes[logio.FromBucket]+res.Bytes[logio.FromCache] > 0 {
		w.stats.ColdReads++
		from, rule = "a cold read", cold
	}
	at := r.Offset
	for i, raw := range res.Batches {
		b := record.Batch(raw)
		if i == 0 && (b.BaseOffset() > at || b.NextOffset() <= at) || i > 0 && b.BaseOffset() != at {
			w.violate(offsets, "%d: %s at %d returned batch [%d, %d), want offset %d", p.model.slot, from, r.Offset, b.BaseOffset(), b.NextOffset(), at)
		}
		if b.NextOffset() > res.Offsets.End(r.Isolation) {
			w.violate(offsets, "%d: %s returned offset %d, the high watermark is %d", p.model.slot, from, b.LastOffset(), res.Offsets.HighWatermark)
		}
		if proc.node.c == w.active {
			p.model.shown(w, rule, from, b)
		}
		at = b.NextOffset()
	}
	if s := p.model.referenceLog; s != nil && r.Isolation == logio.ReadCommitted && proc.node.c == w.active {
		s.check(w, p.model, from, r.Offset, at, &res)
	}
	if len(res.Batches) == 0 && r.Offset < res.Offsets.End(r.Isolation) {
		w.violate(acked, "%d: no batches at %d, the high watermark is %d", p.model.slot, r.Offset, res.Offsets.HighWatermark)
	}
	w.trace.note("read", strconv.FormatInt(int64(at), 10))
	return res.Offsets, at, nil
}

// excused reports whether a failed read is legitimate: for example, the disk is corrupt, the broker
// is starting or stopping, or the read needed the bucket during an outage.
func (w *world) excused(proc *process, p *hostedReplica, at record.Offset, began time.Time, err error) bool {
	switch {
	case proc.node.rotten && errors.Is(err, logio.ErrStorage):
		w.stats.RotSeen++
		return true
	case proc.sick || proc.dead || !p.ready:
		return true
	case !proc.node.c.alone() && refusal(err):
		return true // the leadership has moved or is moving
	case errors.Is(err, logio.ErrOffsetOutOfRange), errors.Is(err, logio.ErrStorage) && !w.disturbedSince(began):
		o, _ := p.Offsets() // the log start may have moved meanwhile
		return at < o.LogStart
	case w.disturbedSince(began):
		o, _ := p.Offsets()
		return at < o.LocalLogStart && errors.Is(err, logio.ErrStorage)
	}
	return false
}

// refusal reports whether err tells a client to try another broker, or to retry shortly.
func refusal(err error) bool {
	for _, kind := range []error{logio.ErrNotLeader, logio.ErrNotAvailable, logio.ErrUnknownEpoch, logio.ErrFencedEpoch} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}
