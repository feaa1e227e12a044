package replicas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/log/segment"
	"tidewater/internal/disk"
	"tidewater/internal/loop"
)

const (
	// segmentsEvery is how often the loop looks for work. chunkBytes is about how many bytes of a
	// partition are worth a write (see enough): a later read of them is one request to the device.
	segmentsEvery = 50 * time.Millisecond
	chunkBytes    = 1 << 20
	// After chunkAge, records of a slow partition are written although they are few. Otherwise
	// they would keep files of the journal in use for ever.
	chunkAge = 5 * time.Second
	// allEvery is how often the loop looks at all partitions, which takes 10 ms for 10,000. laterEvery
	// is how often it looks at those that may become due before that, without new records.
	allEvery, laterEvery = 30 * time.Second, time.Second
	// At most segmentWorkers partitions are written at the same time.
	segmentWorkers = 16
	// If a round takes longer than roundLong, the next one writes more partitions at the same
	// time. After a much shorter one it writes fewer.
	roundLong = 200 * time.Millisecond
	// After roundMax, any round ends. Memory may have filled up while it wrote tiny segments.
	roundMax = 2 * time.Second
	// In one round of byAgeEvery, nothing overtakes. Otherwise small partitions could starve.
	byAgeEvery = 4
	// When the batches that wait for a segment fill spillThirds of their limit, even partitions with
	// less than a chunk are written.
	spillThirds = 2
)

// runSegmentWriter copies committed batches from the Raft log to the segments of one directory. The
// journal can then delete its files, and a start has less to replay. In each round it looks at the
// partitions that have woken it, and less often at the others, since some writes are due by time
// alone.
//
// In a cluster, it returns an error when a sync of the disk has failed, and the broker stops.
// Partitions that it leads would otherwise refuse every append until the next start.
func (ps *Set) runSegmentWriter(ctx context.Context, d *Dir) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var lookedAll, lookedLater time.Time
	atATime, round := 1, 0
	err := loop.Every(ctx, segmentsEvery, func() {
		if now := time.Now(); now.Sub(lookedLater) >= laterEvery {
			lookedLater = now
			d.pending.add(slices.DeleteFunc(d.later.take(), ps.gone)...)
			if now.Sub(lookedAll) >= allEvery {
				lookedAll = now
				d.pending.add(ps.In(d)...)
			}
		}
		round++
		due, pressed := ps.dueForSegments(d, round%byAgeEvery == 0)
		if pressed {
			atATime = segmentWorkers
		}
		began := time.Now()
		err := ps.writeSegments(ctx, due, atATime)
		atATime = writersAfter(atATime, time.Since(began))
		// Partitions are often sealed together. If the first seal began a pass of the archive, the
		// others would have to wait for the end of that pass.
		if d.sealed.Swap(false) && ps.cfg.Bucket != nil {
			ps.cfg.Bucket.UploadSealed()
		}
		if err != nil && ps.cfg.Network != nil {
			end(fmt.Errorf("writing segments in data directory %s failed; the broker stops so that other brokers take over its partitions: "+
				"check the disk, then restart: %w", d.Path, err))
		}
	})
	if cause := context.Cause(ctx); errors.Is(cause, segment.ErrDead) {
		return cause
	}
	return err
}

// gone reports whether a replica was closed. Partition.Due is always true for such a replica.
func (ps *Set) gone(h *Replica) bool {
	now, _ := ps.Get(h.ID()) // nil with an error
	return now != h
}

// writeCandidate is a partition with bytes that are in no segment yet.
type writeCandidate struct {
	*Replica
	bytes   int64
	sinceMs int64 // when the oldest of them was appended
}

// enough returns how many bytes are worth a write of this partition: between three and five
// quarters of chunkBytes, different for each chunk and replica. With the same number everywhere,
// partitions that fill at the same rate would be written at the same time, on every broker with a
// replica. Then no majority would be left that can answer quickly.
func (w *writeCandidate) enough() int64 {
	const steps = 64
	x := uint64(w.sinceMs)<<16 ^ uint64(w.number)<<8 ^ w.ReplicaID
	x *= 0x9e3779b97f4a7c15 // the golden ratio's multiplicative hash
	return chunkBytes*3/4 + chunkBytes/2/steps*int64(x>>58)
}

// writersAfter returns how many partitions the next round writes at the same time, if the last one
// wrote n and took this long. It stays small while that is enough: many large writes at once delay
// the small writes of the journal, and with them every acknowledgement.
func writersAfter(n int, took time.Duration) int {
	switch {
	case took > roundLong:
		return min(2*n, segmentWorkers)
	case took < roundLong/4:
		return max(n/2, 1)
	}
	return n
}

// dueForSegments returns the partitions to write to segments. First come those that keep the oldest
// files of the journal in use, as the journal says, then those whose oldest record has waited
// longest. pressed reports that memory, the journal or the disk fills up. Large backlogs can
// pass all others (overtake), unless byAge is set or the journal is full.
func (ps *Set) dueForSegments(d *Dir, byAge bool) (due []*Replica, pressed bool) {
	pending, _ := ps.Budget.Use()
	full := d.Host.Stats().Full
	spill := spillBytes(pending, ps.dirs.Stats().Uncommitted, pendingMax(ps.cfg.Memory), full)
	if n := int64(len(ps.dirs.all)); !full && n > 1 {
		spill = (spill + n - 1) / n // the others do their part
	}
	spill = max(spill, d.budget.excess())
	pressed = spill > 0
	sinceMs, bytes := map[*Replica]int64{}, map[*Replica]int64{}
	for _, id := range d.Host.Pinning() {
		if h, err := ps.Get(id); err == nil {
			sinceMs[h] = -1
		}
	}
	pendingNow := d.pending.take()
	small, nowMs := make([]writeCandidate, 0, len(pendingNow)), time.Now().UnixMilli()
	for _, h := range pendingNow {
		waits := h.Partition.Pending()
		p := writeCandidate{h, waits.Bytes, waits.OldestMs}
		_, pinning := sinceMs[h]
		switch {
		case pinning && !waits.Writable:
			continue // it is in sinceMs already, and spillBytes has left out what is uncommitted
		case pinning:
			bytes[h] = p.bytes
		case h.Due(p.enough(), d.space.chunkAgeFor(p.bytes)):
			if sinceMs[h] = p.sinceMs; waits.Writable {
				bytes[h] = p.bytes
			}
		case p.bytes > 0 && !waits.Writable:
			// Its followers are slower than this loop. Nothing can be written until they answer.
			d.pending.add(h)
			continue
		case p.bytes > 0:
			small = append(small, p)
			continue
		case waits.SealMs >= nowMs && waits.SealMs <= nowMs+2*allEvery.Milliseconds():
			d.later.add(h) // its segment may be old enough before the next look at all
		}
		spill -= p.bytes
	}
	more, rest := largest(small, spill)
	for _, p := range more {
		sinceMs[p.Replica], bytes[p.Replica] = p.sinceMs, p.bytes
	}
	for _, p := range rest {
		d.pending.add(p.Replica)
	}
	due = slices.Collect(maps.Keys(sinceMs))
	slices.SortFunc(due, func(x, y *Replica) int {
		return cmp.Or(cmp.Compare(sinceMs[x], sinceMs[y]), x.ID().Compare(y.ID()))
	})
	if !full && !byAge {
		overtake(due, bytes, pressed)
	}
	return due, pressed
}

// overtake moves large backlogs to the front, the largest first. Thousands of tiny segments take
// many rounds, in which these would fill the limit of their partition, or of the broker if pressed.
func overtake[T comparable](due []T, bytes map[T]int64, pressed bool) {
	from := int64(8 * chunkBytes)
	if pressed {
		from = chunkBytes / 16
	}
	slices.SortStableFunc(due, func(x, y T) int { return cmp.Compare(max(bytes[y], from), max(bytes[x], from)) })
}

// largest selects the partitions with the most bytes, until they have the given number of bytes
// together. Each write costs a sync, whatever its size, so fewer partitions are better.
func largest(small []writeCandidate, bytes int64) (more, rest []writeCandidate) {
	if bytes <= 0 {
		return nil, small
	}
	slices.SortFunc(small, func(x, y writeCandidate) int { return cmp.Compare(y.bytes, x.bytes) })
	n := 0
	for ; n < len(small) && bytes > 0; n++ {
		bytes -= small[n].bytes
	}
	return small[:n], small[n:]
}

// spillBytes returns how many bytes must be written now, even from partitions with less than a
// chunk. With many partitions, memory may be full before any of them has a chunk, and a single
// slow partition can fill the journal. Then produce requests would be refused.
//
// Uncommitted bytes cannot be written. The more there are, the earlier the others must be.
func spillBytes(pending, uncommitted, pendingMax int64, journalFull bool) int64 {
	writable := max(pending-uncommitted, 0)
	from := max(pendingMax-uncommitted, 0) / 3 * spillThirds
	switch {
	case journalFull:
		return writable
	case writable <= from:
		return 0
	}
	return writable - from + from/8 // a little more, so that the next round need not do it again
}

// writeSegments writes partitions to their segments, atATime of them at the same time: the slow
// part is the sync, which takes the disk as long for many files as for one. It returns an error
// only if segments are dead; stepped logs the others.
func (ps *Set) writeSegments(ctx context.Context, due []*Replica, atATime int) error {
	left, err := inRound(due, atATime, func(h *Replica) error {
		err := h.WriteSegments(ctx, false)
		ps.stepped(ctx, h, "segment", &h.writing, err)
		if errors.Is(err, disk.ErrFull) {
			h.on.space.refused(time.Now())
		}
		if h.Partition.Pending().Bytes > 0 {
			h.on.pending.add(h)
		} else {
			h.on.later.add(h) // the step may have failed or left work, or have begun a segment
		}
		if errors.Is(err, segment.ErrDead) {
			return err
		}
		return nil
	})
	for _, h := range left {
		h.on.pending.add(h)
	}
	return err
}

// inRound calls write for each of due, atATime of them at the same time. If that takes too long,
// it returns the rest: the next round writes more at the same time, before memory and journal fill
// up.
func inRound[T any](due []T, atATime int, write func(T) error) (left []T, err error) {
	var workers errgroup.Group
	workers.SetLimit(atATime)
	began := time.Now()
	for i, one := range due {
		if took := time.Since(began); took > roundMax || took > roundLong && atATime < segmentWorkers {
			left = due[i:]
			break
		}
		workers.Go(func() error { return write(one) })
	}
	return left, workers.Wait()
}

// writeAllTimeout limits how long WriteAll may delay a shutdown.
const writeAllTimeout = 5 * time.Second

// WriteAll writes all records to segments, so that the next start has little to replay. Call it
// when a broker shuts down and clients are gone. What it does not get to is replayed.
//
// It has its own time limit, and ignores that of ctx: clients may have used it up.
func (ps *Set) WriteAll(ctx context.Context) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), writeAllTimeout)
	defer stop()
	var workers errgroup.Group
	workers.SetLimit(segmentWorkers)
	for _, h := range ps.All() {
		if !h.Due(1, 0) {
			continue
		}
		workers.Go(func() error {
			if err := h.WriteSegments(ctx, false); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				ps.cfg.Log.Warn("failed to write segments before the stop; the records stay in the journal", "partition", h.Name(), "error", err)
			}
			return nil
		})
	}
	_ = workers.Wait() // the workers return no errors
}
