package readreplica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// Partition is one partition of the source cluster, read-only. It implements
// kafka.Partition.
type Partition struct {
	src    *remote.Partition
	source [16]byte // the followed cluster

	mu             sync.Mutex
	closed         bool
	opened         bool          // a poll of the manifest has succeeded
	archived       record.Offset // end of the manifest
	manifest       uint64        // its number
	logStart       record.Offset
	end            record.Offset // of the contiguous run: high watermark shown
	stable         record.Offset // highest last stable offset that the source has reported
	epoch          record.LeaderEpoch
	epochs         []logio.EpochStart
	newest         logio.EpochStart       // the newest epoch that a tail object stated; it begins at or below Start
	spooled        []chunk                // contiguous batches up to run; older ones may be in the manifest, too
	dropped        []chunk                // taken out of spooled
	run            []cachedBatch          // contiguous batches up to end, after those that are spooled
	waiting        []extent               // read, but after a gap
	bytes          int64                  // of run and waiting
	told           watermarkSample        // the newest high watermark that the source has reported
	lacks          watermarkSample        // the oldest reported one that is not served yet; zero: none
	doubted        time.Time              // since when there may be a manifest that was not announced here; zero: there is none
	endings        map[int64]markerResult // by producer, see aborted.go
	waiters        map[uint64]waiter      // by turn
	turn           uint64
	waitersDeleted int // for shrink.DeleteKey
}

// cachedBatch is one batch in memory.
type cachedBatch struct {
	base, next record.Offset
	batch      []byte
}

// memoryBytes includes the batch's place in a run, which is as large as a tiny batch.
func (b cachedBatch) memoryBytes() int64 {
	const placeBytes = 64
	return placeBytes + int64(len(b.batch))
}

// batchAfter returns the index of the first batch that ends after an offset, or the length.
func batchAfter(run []cachedBatch, o record.Offset) int {
	return sort.Search(len(run), func(i int) bool { return run[i].next > o })
}

// extent is one partition's part of a tail object.
type extent struct {
	manifest.Extent
	batches [][]byte
}

type waiter struct {
	iso   logio.Isolation
	after record.Offset
	fn    func()
}

// watermarkSample is a high watermark of the source, with its time by the source's clock.
type watermarkSample struct {
	end record.Offset
	at  time.Time
}

func newPartition(src *remote.Partition, source [16]byte, now time.Time) *Partition {
	return &Partition{src: src, source: source, doubted: now, waiters: map[uint64]waiter{}}
}

// waitingMax bounds the extents that wait after a gap. The oldest are dropped first: the manifest
// that closes the gap is likely to cover them.
const waitingMax = 64

// apply applies one extent of a tail object. batches are the checked batches of x, or none if they
// are damaged.
func (p *Partition) apply(x *manifest.Extent, batches [][]byte, created time.Time) {
	p.mu.Lock()
	// First remove the records that a newer leader has replaced, so that its batches can follow.
	p.stated(x, batches)
	// The series of different brokers are read in any order, so x may come from an earlier leader.
	// Ignore its high watermark then, and let the other values only grow.
	if x.Epoch >= p.epoch {
		p.told = watermarkSample{x.HighWatermark, created}
	}
	p.logStart = max(p.logStart, x.LogStart)
	p.stable = max(p.stable, x.LastStable)
	p.epoch = max(p.epoch, x.Epoch)
	if len(batches) > 0 && x.Next > p.end {
		for i, b := range batches {
			batches[i] = bytes.Clone(b) // else one batch keeps the whole object in memory
		}
		p.waiting = append(p.waiting, extent{*x, batches})
		p.bytes += x.Length
	}
	// New batches always pass through waiting. join moves those that continue the run.
	p.join()
	if len(p.waiting) > waitingMax {
		p.bytes -= p.waiting[0].Length
		p.waiting = slices.Delete(p.waiting, 0, 1)
	}
	p.dropNeedless()
	p.reckon()
	// Remove files and call waiters after unlocking: a waiter may call back into the partition.
	fire, old := p.ripe(), p.takeDropped()
	p.mu.Unlock()
	dropAll(old)
	call(fire)
}

// reckon updates lacks, the oldest known high watermark of the source that is not served yet.
func (p *Partition) reckon() {
	end := max(p.end, p.logStart)
	// Keep the old mark until it is reached, so that the lag keeps growing while newer marks arrive.
	// The minimum covers a source whose high watermark went back.
	if end >= min(p.lacks.end, p.told.end) {
		p.lacks = watermarkSample{}
		if end < p.told.end {
			p.lacks = p.told
		}
	}
}

// join appends the waiting extents that continue the run without a gap, highest epoch first.
func (p *Partition) join() {
	for {
		best := -1
		for i := range p.waiting {
			x := &p.waiting[i]
			// Offsets below the log start cannot be read, so missing ones there are not a gap.
			if x.Base <= max(p.end, p.logStart) && x.Next > p.end && (best < 0 || x.Epoch > p.waiting[best].Epoch) {
				best = i
			}
		}
		if best < 0 {
			break
		}
		p.take(best)
	}
	// Drop the extents that end at or below the end of the run.
	p.waiting = slices.DeleteFunc(p.waiting, func(x extent) bool {
		if x.Next > p.end {
			return false
		}
		p.bytes -= x.Length
		return true
	})
}

// take appends the waiting extent i to the run, up to its first batch that is not in the log.
func (p *Partition) take(i int) {
	x := p.waiting[i]
	p.waiting = slices.Delete(p.waiting, i, i+1)
	p.bytes -= x.Length
	for _, raw := range x.batches {
		b := record.Batch(raw)
		// Extents can overlap each other and the manifest.
		if b.NextOffset() <= p.end {
			continue
		}
		if p.lost(b) {
			return
		}
		p.run = append(p.run, cachedBatch{base: b.BaseOffset(), next: b.NextOffset(), batch: raw})
		p.bytes += p.run[len(p.run)-1].memoryBytes()
		p.end = b.NextOffset()
		if n := len(p.epochs); n == 0 || p.epochs[n-1].Epoch < b.Epoch() {
			p.epochs = append(p.epochs, logio.EpochStart{Epoch: b.Epoch(), Start: b.BaseOffset()})
		}
	}
}

// covered applies the newest manifest (nil if there is none), and drops the batches in memory and
// in the spool that it covers.
func (p *Partition) covered(m *manifest.Manifest) {
	p.mu.Lock()
	p.doubted, p.opened = time.Time{}, true
	if m != nil && m.Number > p.manifest {
		p.manifest, p.archived = m.Number, m.End
		p.logStart = max(p.logStart, m.LogStart)
		p.epoch = max(p.epoch, m.Epoch)
		p.stable = max(p.stable, m.StableTo)
		// Cut off replaced records before p.end is raised, because cut can lower p.end.
		for _, e := range m.Epochs {
			p.begins(e.Epoch, e.Start)
		}
		p.mergeEpochs(m.Epochs)
		// The manifest may close the gap before waiting extents. Join them first, so that dropNeedless
		// also drops what they have below the manifest's end.
		p.end = max(p.end, m.End)
		p.join()
		p.dropNeedless()
		p.reckon()
	}
	fire, old := p.ripe(), p.takeDropped()
	p.mu.Unlock()
	dropAll(old)
	call(fire)
}

// dropNeedless drops the batches in memory and in the spool that the manifest covers, or that were
// deleted. No manifest ever covers those that were deleted before their upload.
func (p *Partition) dropNeedless() {
	from := max(p.archived, p.logStart)
	if n := batchAfter(p.run, from); n > 0 {
		for _, b := range p.run[:n] {
			p.bytes -= b.memoryBytes()
		}
		p.run = slices.Clone(p.run[n:])
	}
	if n := chunkAfter(p.spooled, from); n > 0 {
		p.unspool(0, n)
	}
}

// waitingBytes returns the size of the extents behind a gap.
func (p *Partition) waitingBytes() (bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.waiting {
		bytes += p.waiting[i].Length
	}
	return bytes
}

// dropWaiting drops the oldest extents behind a gap, until so many bytes are free or none is left.
// It returns the bytes that it has freed.
func (p *Partition) dropWaiting(bytes int64) (freed int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for freed < bytes && len(p.waiting) > 0 {
		freed += p.waiting[0].Length
		p.waiting = slices.Delete(p.waiting, 0, 1)
	}
	p.bytes -= freed
	return freed
}

// unspool removes the chunks [from, to) from spooled. The caller drops their files after it has
// released mu (takeDropped).
func (p *Partition) unspool(from, to int) {
	p.dropped = append(p.dropped, p.spooled[from:to]...)
	p.spooled = slices.Concat(p.spooled[:from], p.spooled[to:])
}

func (p *Partition) takeDropped() []chunk {
	old := p.dropped
	p.dropped = nil
	return old
}

// oldest returns about bytesMax bytes of the oldest batches in memory, and their size. Only the
// goroutine that calls apply and covered may call it, because those calls change the run.
func (p *Partition) oldest(bytesMax int64) (run []cachedBatch, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for n < len(p.run) && bytes < bytesMax {
		bytes += p.run[n].memoryBytes()
		n++
	}
	return p.run[:n:n], bytes
}

// spool replaces the oldest n batches in memory by the chunks to which they were written.
func (p *Partition) spool(n int, bytes int64, chunks []chunk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spooled = append(p.spooled, chunks...)
	p.run = slices.Clone(p.run[n:])
	p.bytes -= bytes
}

// mergeEpochs puts the manifest's history before what tails added to it.
func (p *Partition) mergeEpochs(h []logio.EpochStart) {
	merged := slices.Clone(h)
	for _, e := range p.epochs {
		if n := len(merged); n == 0 || e.Epoch > merged[n-1].Epoch {
			merged = append(merged, e)
		}
	}
	p.epochs = merged
}

// lacksSince returns since when the source has, or may have, records that are not served yet. It
// returns zero if no such records are known.
func (p *Partition) lacksSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.doubted.IsZero() {
		return p.doubted
	}
	return p.lacks.at
}

// doubt records that announcements of manifests written after since may have been missed.
func (p *Partition) doubt(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.lacks.at.IsZero() && p.lacks.at.Before(since) {
		since = p.lacks.at
	}
	if p.doubted.IsZero() || since.Before(p.doubted) {
		p.doubted = since
	}
}

// memory returns the bytes of batches in memory, which count against Config.MemoryMax.
func (p *Partition) memory() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes
}

// Opened reports whether the manifest was read, or found not to exist. Until then the log looks
// empty.
func (p *Partition) Opened() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.opened
}

// tailsFrom returns the offset below which no batch of a tail is needed.
func (p *Partition) tailsFrom() record.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.archived, p.logStart)
}

func (p *Partition) known() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.manifest
}

// Append implements kafka.Partition. A read replica rejects all writes.
func (p *Partition) Append(r logio.AppendRequest) {
	r.Done(logio.AppendResult{Err: p.readOnly(), BaseOffset: -1, AppendTime: -1, LogStart: -1})
}

// Trim implements kafka.Partition.
func (p *Partition) Trim(context.Context, record.Offset) (record.Offset, error) {
	return -1, p.readOnly()
}

// readOnly returns the error for a write. It names the source cluster.
func (p *Partition) readOnly() error {
	return fmt.Errorf("%w: this is a read replica: produce to the source cluster, %s", logio.ErrReadOnly, manifest.ClusterName(p.source))
}

// Guard implements kafka.Partition.
func (p *Partition) Guard(int64, int16, int32) (uint64, bool, error) { return 0, false, p.readOnly() }

// Producers implements kafka.Partition: a read replica has no producers.
func (p *Partition) Producers() ([]logio.ProducerState, error) { return nil, nil }

// Offsets implements kafka.Partition.
func (p *Partition) Offsets() (logio.Offsets, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return logio.Offsets{}, logio.ErrClosed
	}
	return p.offsets(), nil
}

func (p *Partition) offsets() logio.Offsets {
	// The values come from different objects: the log start may be above the run, and the last stable
	// offset above a gap. Clamp them so that LogStart <= LastStable <= HighWatermark.
	end := max(p.end, p.logStart)
	return logio.Offsets{
		LogStart: p.logStart, LocalLogStart: max(p.logStart, p.archived), Archived: p.archived,
		LastStable: max(min(p.stable, end), p.logStart), HighWatermark: end, LogEnd: end, Epoch: p.epoch,
	}
}

// Read implements kafka.Partition.
func (p *Partition) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	res, err := p.give(ctx, r)
	if err == nil && r.Isolation == logio.ReadCommitted {
		err = p.decide(ctx, r, &res)
	}
	return res, err
}

// give is Read without the search for aborted transactions.
func (p *Partition) give(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	p.mu.Lock()
	o := p.offsets()
	err := p.refuse(r, o)
	end := o.End(r.Isolation)
	var res logio.ReadResult
	// Try memory, then the spool, then the bucket. A read at or above end is empty, and needs no I/O.
	inMemory := err == nil && (r.Offset >= end || len(p.run) > 0 && p.run[0].base <= r.Offset)
	if inMemory {
		res = pick(p.run, r, end, logio.FromMemory)
	}
	spooled, onDisk := chunk{}, false
	if err == nil && !inMemory {
		spooled, onDisk = p.holdChunk(r.Offset)
	}
	p.mu.Unlock()
	if onDisk {
		// A Fetch whose answer is full still asks each of its partitions, which must cost no I/O.
		if (r.MinOne || r.BytesMax >= record.HeaderBytes) && r.AdmitChunk(ctx, int(spooled.length)) {
			err = spooled.use(ctx, func(run []cachedBatch) error {
				res = pick(run, r, end, logio.FromDisk)
				res.Shrink(int(spooled.length)) // the caller counts only the batches that it gets
				return nil
			})
		}
		spooled.file.drop()
	}
	if err != nil || inMemory || onDisk {
		res.Offsets = o
		return res, err
	}
	if r.Bucket == logio.SkipBucket {
		return logio.ReadResult{Offsets: o, Cold: true}, nil
	}
	res, err = p.src.Read(ctx, r)
	if bucketEnd := p.src.End(); bucketEnd <= r.Offset && (err == nil || errors.Is(err, logio.ErrOffsetOutOfRange)) {
		// The source archives the log again from its start, and will soon reach this offset.
		err = fmt.Errorf("%w: the bucket has records up to %d for now, not %d", logio.ErrStorage, bucketEnd, r.Offset)
	}
	if err != nil {
		return logio.ReadResult{Offsets: o}, err
	}
	// The bucket's manifest may be newer than o. Return nothing above the end that o reports.
	res.Offsets = o
	clip(&res, end)
	return res, nil
}

// clip drops the batches that reach beyond end (exclusive).
func clip(res *logio.ReadResult, end record.Offset) {
	had := len(res.Batches)
	for n := had; n > 0 && record.Batch(res.Batches[n-1]).NextOffset() > end; n-- {
		res.Batches = res.Batches[:n-1]
	}
	if len(res.Batches) < had {
		res.Detach() // the caller counts only the batches that it gets
	}
}

func (p *Partition) refuse(r logio.ReadRequest, o logio.Offsets) error {
	switch {
	case p.closed:
		return logio.ErrClosed
	case r.CurrentEpoch >= 0 && r.CurrentEpoch < o.Epoch:
		return fmt.Errorf("%w: client says %d, partition is at %d", logio.ErrFencedEpoch, r.CurrentEpoch, o.Epoch)
	case r.CurrentEpoch > o.Epoch:
		return fmt.Errorf("%w: client says %d, partition is at %d", logio.ErrUnknownEpoch, r.CurrentEpoch, o.Epoch)
	case r.Offset < o.LogStart || r.Offset > o.HighWatermark:
		return fmt.Errorf("%w: offset %d, replica has %d to %d", logio.ErrOffsetOutOfRange, r.Offset, o.LogStart, o.HighWatermark)
	}
	return nil
}

// holdChunk returns the chunk that contains an offset, and holds its file. The caller must drop the
// file.
func (p *Partition) holdChunk(o record.Offset) (chunk, bool) {
	i := chunkAfter(p.spooled, o)
	if i == len(p.spooled) || o < p.spooled[i].base {
		return chunk{}, false
	}
	p.spooled[i].file.hold(1)
	return p.spooled[i], true
}

// pick returns the batches of run that a request selects, up to end (exclusive).
func pick(run []cachedBatch, r logio.ReadRequest, end record.Offset, from logio.Source) logio.ReadResult {
	var res logio.ReadResult
	size := 0
	for i := batchAfter(run, r.Offset); i < len(run) && run[i].next <= end; i++ {
		b := run[i].batch
		if size+len(b) > r.BytesMax && !(r.MinOne && size == 0) {
			break
		}
		size += len(b)
		res.Batches = append(res.Batches, b)
		res.Bytes[from] += int64(len(b))
	}
	return res
}

// Notify implements kafka.Partition.
func (p *Partition) Notify(iso logio.Isolation, after record.Offset, fn func()) (cancel func()) {
	p.mu.Lock()
	if p.closed || p.offsets().End(iso) > after {
		p.mu.Unlock()
		fn()
		return func() {}
	}
	p.turn++
	turn := p.turn
	p.waiters[turn] = waiter{iso: iso, after: after, fn: fn}
	p.mu.Unlock()
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		shrink.DeleteKey(&p.waiters, turn, &p.waitersDeleted)
	}
}

// ripe removes the waiters that can be woken, and returns their callbacks in order of arrival.
func (p *Partition) ripe() []func() {
	if len(p.waiters) == 0 {
		return nil
	}
	o := p.offsets()
	var turns []uint64
	for t, w := range p.waiters {
		if p.closed || o.End(w.iso) > w.after {
			turns = append(turns, t)
		}
	}
	slices.Sort(turns)
	var fire []func()
	for _, t := range turns {
		fire = append(fire, p.waiters[t].fn)
		shrink.DeleteKey(&p.waiters, t, &p.waitersDeleted)
	}
	return fire
}

func call(fns []func()) {
	for _, fn := range fns {
		fn()
	}
}

// close wakes all waiters and releases the batches. Later reads return ErrClosed.
func (p *Partition) close() {
	p.mu.Lock()
	// A slow request can keep the partition, whose batches then count in no limit.
	p.closed, p.run, p.waiting, p.endings, p.bytes = true, nil, nil, nil, 0
	p.unspool(0, len(p.spooled))
	fire, old := p.ripe(), p.takeDropped()
	p.mu.Unlock()
	dropAll(old)
	call(fire)
}
