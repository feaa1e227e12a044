package partition

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Read returns whole batches, beginning with the one that contains r.Offset, up to the end of what
// the isolation level shows. They come from memory, from this disk, or from the bucket.
func (p *Partition) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	res, err := p.beginRead(ctx, &r)
	if errors.Is(err, logio.ErrOffsetOutOfRange) && r.Offset > res.Offsets.LogEnd {
		if p.linkState().Mirrored {
			// The consumer may have its offset from the source, and must not reset it.
			return res, fmt.Errorf("%w: %s: offset %d, the link has copied up to %d", logio.ErrNotAvailable, p.Name(), r.Offset, res.Offsets.LogEnd)
		}
		if err := p.confirmAbove(ctx, r.Offset); err != nil {
			return res, err
		}
		res, err = p.beginRead(ctx, &r)
	}
	if err != nil {
		return res, err
	}
	g := readState{at: r.Offset, limit: res.Offsets.End(r.Isolation), left: r.BytesMax, minOne: r.MinOne, mode: r.Bucket, reserve: r.Reserve}
	if err := p.gather(ctx, &g); err != nil {
		return res, err
	}
	// gather does nothing for a request without room, so the offsets decide as well.
	res.Cold = r.Bucket == logio.SkipBucket && len(g.batches) == 0 && (g.skipped || r.Offset < min(res.Offsets.LocalLogStart, g.limit))
	if r.Isolation == logio.ReadCommitted && len(g.batches) > 0 {
		p.lockForClient()
		txns := transactions{aborted: p.live.producers.txns.aborted}
		logStart := p.marks.logStart
		p.mu.Unlock()
		if r.Offset < logStart {
			// The log start has moved since the read began. Aborted transactions below it are forgotten, so
			// their records would look committed.
			g.release()
			return res, p.unreadable(r.Offset, nil)
		}
		// The list can be long, and the shard loop must not wait for this search.
		res.Aborted = logio.AbortedFor(g.batches, txns.abortedIn(r.Offset, g.at))
	}
	g.fitLease()
	res.Batches, res.Bytes = g.batches, g.bytes
	if g.lease != nil || g.releaseRemote != nil {
		res.Release = g.readLease.release
	}
	return res, nil
}

// beginRead returns the offsets that a read reports, and an error if this replica cannot serve it.
func (p *Partition) beginRead(ctx context.Context, r *logio.ReadRequest) (logio.ReadResult, error) {
	p.lockForClient()
	defer p.mu.Unlock()
	var err error
	if !r.WithoutLease {
		err = p.awaitReadable(ctx)
	} else if err = p.readable(true); errors.Is(err, logio.ErrLeaseEnded) {
		err = nil
	}
	res := logio.ReadResult{Offsets: p.offsets(), Followed: !p.lead.Leading}
	// A leader whose term is not confirmed serves nothing, not even records that are surely committed.
	// The response also has its high watermark, and the previous leader may have reported a higher one
	// to the same client.
	if err != nil && !(r.Follower && p.following()) {
		return res, err
	}
	return res, p.checkRead(r, &res.Offsets)
}

// awaitReadable is readable for a request. If only the lease is missing, a confirmation after the
// request's logio.Arrival is enough. It needs mu, and releases it while it waits.
func (p *Partition) awaitReadable(ctx context.Context) error {
	err := p.readable(true)
	if !errors.Is(err, logio.ErrLeaseEnded) {
		return err
	}
	arrival, ok := logio.ArrivalOf(ctx)
	if !ok {
		return err
	}
	p.mu.Unlock()
	confirmed := p.cfg.Host.AwaitMajority(ctx, p.cfg.ID, arrival)
	p.lockForClient()
	// The replica may lead a later term by now. If it is ready, it has all that the earlier one had.
	if err = p.readable(true); confirmed && errors.Is(err, logio.ErrLeaseEnded) {
		return nil
	}
	return err
}

// confirmAbove must succeed before a client is told that an offset is above the end of the log. A
// leader that does not know yet that it was replaced lacks the records of its successor. It would
// call an offset out of range that the client has just read from the successor, and the client
// would reset its position. If a majority confirms this leader after the request arrived, no newer
// leader has shown records before the request.
func (p *Partition) confirmAbove(ctx context.Context, at record.Offset) error {
	if err := p.Confirm(ctx); err != nil {
		return fmt.Errorf("%w: %s: offset %d is above this log, and no majority confirms that it is the newest: %w", logio.ErrNotAvailable, p.Name(), at, err)
	}
	return nil
}

// checkRead returns why the offset or epoch of r does not fit the log, nil if both do. It needs mu.
func (p *Partition) checkRead(r *logio.ReadRequest, o *logio.Offsets) error {
	switch {
	case !p.lead.Leading && r.Offset > o.HighWatermark:
		// This replica may only be behind. The leader decides what is out of range.
		return fmt.Errorf("%w: %s: offset %d, this replica knows of %d", logio.ErrNotAvailable, p.Name(), r.Offset, o.HighWatermark)
	case r.CurrentEpoch >= 0 && r.CurrentEpoch < o.Epoch:
		return fmt.Errorf("%w: %s: asked with epoch %d, it is %d", logio.ErrFencedEpoch, p.Name(), r.CurrentEpoch, o.Epoch)
	case r.CurrentEpoch > o.Epoch:
		return fmt.Errorf("%w: %s: asked with epoch %d, it is %d", logio.ErrUnknownEpoch, p.Name(), r.CurrentEpoch, o.Epoch)
	case r.Offset < o.LogStart || r.Offset > o.LogEnd:
		return fmt.Errorf("%w: %s: offset %d, the log is [%d, %d)", logio.ErrOffsetOutOfRange, p.Name(), r.Offset, o.LogStart, o.LogEnd)
	}
	return nil
}

// readState is the state of one read: what it has and what it still needs.
type readState struct {
	at, limit record.Offset
	left      int
	minOne    bool
	batches   [][]byte
	bytes     [logio.SourceCount]int64
	full      bool // the next batch did not fit
	mode      logio.BucketMode
	skipped   bool // the next batch is in the bucket, and mode is SkipBucket
	ahead     *logio.ReadAhead
	reserve   func(ctx context.Context, bytes int) bool // see logio.ReadRequest
	readLease
}

// readLease is the memory of a read's batches that other reads use after it.
type readLease struct {
	lease         *segment.Lease // of batches from the disk; nil if there are none
	releaseRemote func()         // of batches from the bucket; may be nil
}

func (b readLease) release() {
	if b.lease != nil {
		b.lease.Release()
	}
	if b.releaseRemote != nil {
		b.releaseRemote()
	}
}

// fitLease copies the batches if their buffers are much larger than they are. A read from the disk
// takes whole blocks, and always a first batch, even if take then leaves that out. A Fetch counts
// only the batches, and may hold those of thousands of partitions.
func (g *readState) fitLease() {
	if g.lease == nil || g.lease.Bytes() <= 3*g.bytes[logio.FromDisk] {
		return
	}
	for i, b := range g.batches {
		g.batches[i] = bytes.Clone(b)
	}
	g.lease.Release()
	g.lease = nil
}

// take adds batches from src as far as they fit. The offsets of a log have no gaps, since
// compaction leaves holes in their place. So if a source skips an offset, it has lost the batch.
func (g *readState) take(batches [][]byte, src logio.Source) error {
	for _, b := range batches {
		h := record.Batch(b)
		if h.BaseOffset() > g.at {
			g.full = true
			return fmt.Errorf("%s has no batch that holds offset %d, the next begins at %d", src, g.at, h.BaseOffset())
		}
		if h.NextOffset() > g.limit || len(b) > g.left && !(g.minOne && len(g.batches) == 0) {
			g.full = true
			return nil
		}
		g.batches = append(g.batches, b)
		g.bytes[src] += int64(len(b))
		g.left -= len(b)
		g.at = h.NextOffset()
	}
	return nil
}

// one reports whether the source must return at least one batch, whatever its size.
func (g *readState) one() bool { return g.minOne && len(g.batches) == 0 }

// gather reads what g needs from memory, this disk and the bucket, depending on which of them has
// the next offset. It ends when one of them returns nothing. It asks the bucket only once: a reader
// that needs more sends another request.
func (p *Partition) gather(ctx context.Context, g *readState) error {
	for g.at < g.limit && !g.full && (g.left > 0 || g.one()) {
		p.lockForClient()
		//	offset:   log start ... localStart ......... tail ............ end
		//	read in:      bucket        segments here      memory
		tail, local := p.tail.start(p.live.next), p.localStart
		if g.at >= tail {
			batches := p.tail.collect(g.at, g.limit, g.left, g.one())
			p.mu.Unlock()
			if err := g.take(batches, logio.FromMemory); err != nil || len(batches) < collectedMax {
				return err
			}
			continue
		}
		p.mu.Unlock()
		before, remote := g.at, g.at < local
		var err error
		if !remote {
			err = p.gatherLocal(ctx, g, tail)
			if errors.Is(err, logio.ErrOffsetOutOfRange) && p.trimmedPast(g.at) {
				// Retention has deleted the segment in the meantime. Try again: now the offset is below
				// localStart.
				continue
			}
			// The segment is damaged. The bucket may have a sound copy.
			remote = errors.Is(err, segment.ErrCorrupt) && p.inBucket(g.at)
		}
		if remote {
			err = p.gatherRemote(ctx, g)
			g.full = true
		}
		if err != nil {
			if len(g.batches) > 0 {
				return nil // the next read begins at the fault and returns it
			}
			return p.unreadable(g.at, err)
		}
		if g.at == before {
			return nil
		}
	}
	return nil
}

// readAdmitted reads from the segments. A large first batch needs a reservation. The read has
// buffers when it learns that, and thousands can wait. So it frees them first, and reads again.
func (p *Partition) readAdmitted(ctx context.Context, g *readState, limit record.Offset) ([][]byte, error) {
	needed, reserved := 0, 0
	if g.reserve != nil {
		g.lease.Admit = func(bytes int) bool { needed = bytes; return bytes <= reserved }
	}
	batches, err := p.segments.ReadLeased(g.at, g.left, limit, g.lease)
	if err != nil || len(batches) > 0 || needed == 0 || !g.one() {
		return batches, err
	}
	if g.lease.Release(); g.ahead != nil {
		*g.ahead = logio.ReadAhead{}
	}
	if !g.reserve(ctx, needed) {
		return nil, nil
	}
	reserved = needed
	return p.segments.ReadLeased(g.at, g.left, limit, g.lease)
}

// gatherLocal reads from the segments on this disk. Memory has the log from tail on.
func (p *Partition) gatherLocal(ctx context.Context, g *readState, tail record.Offset) error {
	if g.lease == nil {
		g.lease = &segment.Lease{Ahead: g.ahead}
	}
	batches, err := p.readAdmitted(ctx, g, min(g.limit, tail))
	if err == nil && len(batches) == 0 && tail < g.limit {
		// The batch at g.at may be a hole that compaction left, which ends above tail.
		batches, err = p.readAdmitted(ctx, g, g.limit)
	}
	if err == nil {
		batches, err = p.soundEpochs(batches)
	}
	if err != nil {
		return err
	}
	err = g.take(batches, logio.FromDisk)
	// What follows on the disk did not fit: asking for it again would read a
	// batch to throw it away.
	g.full = g.full || len(batches) > 0 && g.at < min(g.limit, tail)
	return err
}

// inBucket reports whether the bucket has the batch at an offset.
func (p *Partition) inBucket(at record.Offset) bool {
	p.lockForClient()
	defer p.mu.Unlock()
	return p.remote != nil && at < p.marks.archived
}

// checkEpochs compares the leader epochs of batches, which their CRCs do not cover, with the known
// history. It returns how many batches at the front are right.
func (p *Partition) checkEpochs(batches [][]byte) (int, error) {
	p.lockForClient()
	defer p.mu.Unlock()
	return p.live.epochs.check(batches)
}

// soundEpochs returns the batches from this disk whose leader epochs are right, and an error if the
// first one is wrong.
func (p *Partition) soundEpochs(batches [][]byte) ([][]byte, error) {
	sound, err := p.checkEpochs(batches)
	if err != nil {
		p.segments.Suspect(record.Batch(batches[sound]).BaseOffset(), err)
		if sound > 0 {
			err = nil // the next read begins with the wrong one
		}
	}
	return batches[:sound], err
}

// unreadable returns the error for an offset that the log has but that cannot be read from
// anywhere. It must not be "offset out of range", unless retention has passed the offset in the
// meantime: a consumer would skip the records.
func (p *Partition) unreadable(at record.Offset, cause error) error {
	p.lockForClient()
	o := p.offsets()
	p.mu.Unlock()
	switch {
	case at < o.LogStart:
		return fmt.Errorf("%w: %s: offset %d, the log is [%d, %d)", logio.ErrOffsetOutOfRange, p.Name(), at, o.LogStart, o.LogEnd)
	case errors.Is(cause, logio.ErrOffsetOutOfRange):
		return fmt.Errorf("%w: read %s at %d: %v", logio.ErrStorage, p.Name(), at, cause)
	}
	return fmt.Errorf("%w: read %s at %d: %w", logio.ErrStorage, p.Name(), at, cause)
}

// trimmedPast reports whether the offset o is no longer on this disk.
func (p *Partition) trimmedPast(o record.Offset) bool {
	p.lockForClient()
	defer p.mu.Unlock()
	return o < p.localStart
}

// usualChunkBytes is the memory that even a small read from the bucket may keep.
const usualChunkBytes = 1 << 20

// gatherRemote reads from the bucket what this disk does not have.
func (p *Partition) gatherRemote(ctx context.Context, g *readState) error {
	remote := p.bucket()
	if remote == nil {
		return fmt.Errorf("%w: offset %d is not on this disk, and the topic has no bucket", logio.ErrOffsetOutOfRange, g.at)
	}
	if g.skipped = g.mode == logio.SkipBucket; g.skipped {
		return nil
	}
	want, refused := logio.ReadRequest{Offset: g.at, BytesMax: g.left, MinOne: g.one(), CurrentEpoch: -1, Bucket: g.mode}, false
	if reserve := g.reserve; reserve != nil {
		want.Reserve = func(ctx context.Context, bytes int) bool {
			refused = !reserve(ctx, bytes)
			return !refused
		}
	}
	res, err := remote.Read(ctx, want)
	if err != nil || refused {
		return err
	}
	g.releaseRemote = res.Release
	if g.mode == logio.WholeChunks {
		g.left = max(g.left, res.Size())
	}
	had := len(g.batches)
	if err := g.take(res.Batches, logio.FromBucket); err != nil {
		return err
	}
	if len(g.batches)-had == len(res.Batches) {
		// The remote reader has a cache, and knows which bytes came from it.
		g.bytes[logio.FromBucket] = 0
		for src, n := range res.Bytes {
			g.bytes[src] += n
		}
	} else if res.Size() > usualChunkBytes {
		// The caller counts only the batches that it gets.
		res.Batches = g.batches[had:]
		res.Detach()
		copy(g.batches[had:], res.Batches)
		g.releaseRemote = res.Release
	}
	if len(g.batches) == 0 && g.one() {
		return fmt.Errorf("the bucket has no batch at offset %d", g.at)
	}
	return nil
}

// Batches returns committed whole batches, beginning with the one that contains from. None passes
// limit. It returns about bytesMax bytes, but at least one batch, and nothing at the end of what is
// committed.
func (p *Partition) Batches(ctx context.Context, from, limit record.Offset, bytesMax int) ([][]byte, error) {
	batches, _, err := p.Borrow(ctx, from, limit, bytesMax, nil)
	return batches, err
}

// Borrow is p.Batches for a caller that needs the batches only for a while. release lets other
// reads use their buffers, which saves an allocation for each read from the disk. The batches must
// not be used afterwards. After an error there is nothing to release. ahead may be nil.
func (p *Partition) Borrow(ctx context.Context, from, limit record.Offset, bytesMax int, ahead *logio.ReadAhead) (_ [][]byte, release func(), err error) {
	p.lockForClient()
	o, closed := p.offsets(), p.closed
	p.mu.Unlock()
	if closed {
		return nil, nil, fmt.Errorf("%w: %s", logio.ErrClosed, p.Name())
	}
	if from < o.LogStart || from > o.HighWatermark {
		return nil, nil, fmt.Errorf("%w: %s: offset %d, committed is [%d, %d)", logio.ErrOffsetOutOfRange, p.Name(), from, o.LogStart, o.HighWatermark)
	}
	g := readState{at: from, limit: min(limit, o.HighWatermark), left: bytesMax, minOne: true, ahead: ahead}
	err = p.gather(ctx, &g)
	return g.batches, g.release, err
}
