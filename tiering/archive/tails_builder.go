package archive

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// pruneEvery is the number of objects between two looks for partitions that have left.
const pruneEvery = 64

// backlogTime is how long one object reads backlogs. Tiny segments can take minutes to fill an
// object, and the new records of all partitions wait for it.
const backlogTime = 500 * time.Millisecond

// tailBuilder reads the logs into tail objects. What it has built counts as sent, because an object
// is uploaded until the store has it.
type tailBuilder struct {
	cfg       TailsConfig
	number    uint64 // of the last object
	lastBuilt time.Time
	sent      map[record.PartitionID]sentMarks
	// unsealed has the bytes of each partition in objects since its last seal or manifest.
	unsealed map[record.PartitionID]int64
	// large has the partitions that took too much when they passed others, until they catch up.
	large map[record.PartitionID]bool
	// data is the buffer in which collect gathers batches. Growing a new one for each object would
	// copy each byte several times.
	data []byte
	// first is the partition that begins the next object: the first one that found no room in the last.
	first record.PartitionID
	// behind is true from a round that has left records behind until the next object with batches.
	behind bool
	// began is when collect began the object. late is true if that has left a backlog for lack of time.
	began time.Time
	late  bool
	// resumed has the topics of which a partition has resumed after backlogTime in this object.
	resumed map[record.TopicID]bool
}

// sentMarks is the state of a partition in the last object that has an extent for it.
type sentMarks struct {
	archive  *Partition // another one follows when tiering is switched off and on
	epoch    record.LeaderEpoch
	next     record.Offset // first offset not sent
	hw, lso  record.Offset
	logStart record.Offset
	manifest uint64
	archived record.Offset // end of that manifest
}

// newsSince reports whether the changes since last are worth an object. The growth of a log whose
// records are held back is not.
func (m sentMarks) newsSince(last sentMarks, held bool) bool {
	if held {
		m.hw, m.lso = last.hw, last.lso
	}
	return m != last
}

// forget makes the tails of partitions start at the ends of their manifests again.
func (b *tailBuilder) forget(ids ...record.PartitionID) {
	for _, id := range ids {
		delete(b.sent, id)
		delete(b.unsealed, id)
		delete(b.large, id)
	}
}

// prune forgets the partitions that this broker does not host. Their archives would stay in memory.
func (b *tailBuilder) prune() {
	list := b.cfg.Partitions()
	for id := range b.sent { // a set: the order does not matter
		if _, hosted := slices.BinarySearchFunc(list, id, compareHosted); !hosted {
			b.forget(id)
		}
	}
}

// encode gives a collected object the next number.
func (b *tailBuilder) encode(tail *manifest.Tail, confirmed uint64) *TailUpload {
	b.number++
	tail.Number, tail.Confirmed, b.lastBuilt = b.number, confirmed, b.cfg.Now()
	if b.number%pruneEvery == 0 {
		b.prune()
	}
	body := tail.AppendTo(nil)
	if cap(tail.Data) <= 2*b.cfg.ObjectBytesMax { // one huge batch must not keep its memory
		b.data = tail.Data[:0]
	}
	return &TailUpload{number: tail.Number, bytes: len(body), extents: tail.Extents, body: body}
}

// rotated returns the partitions in the order of their ids, beginning with b.first. If
// more records arrive than one object holds, every partition gets its turn.
func (b *tailBuilder) rotated() []HostedPartition {
	list := b.cfg.Partitions()
	i := slices.IndexFunc(list, func(p HostedPartition) bool { return p.Archive.Dir().ID.Compare(b.first) >= 0 })
	if i <= 0 {
		return list
	}
	return slices.Concat(list[i:], list[:i])
}

// smallFirst moves the partitions with the fewest waiting bytes to the front, as many as fill half
// an object. So a quiet topic, or the offsets of groups, do not wait for the backlog of others.
func (b *tailBuilder) smallFirst(list []HostedPartition) (_ []HostedPartition, moved int) {
	waiting := map[*Partition]int64{}
	var small []HostedPartition
	for _, p := range list {
		id := p.Archive.Dir().ID
		if s, ok := b.sent[id]; ok && !b.large[id] && s.next < p.Source.Marks().HighWatermark {
			small, waiting[p.Archive] = append(small, p), p.Source.BytesFrom(s.next)
		}
	}
	slices.SortStableFunc(small, func(p, q HostedPartition) int { return cmp.Compare(waiting[p.Archive], waiting[q.Archive]) })
	chosen, room := map[*Partition]bool{}, int64(b.cfg.ObjectBytesMax/2)
	for _, p := range small {
		if room -= waiting[p.Archive]; room >= 0 {
			chosen[p.Archive] = true
		}
	}
	rest := slices.DeleteFunc(slices.Clone(list), func(p HostedPartition) bool { return chosen[p.Archive] })
	return append(small[:len(chosen)], rest...), len(chosen)
}

// tookTooMuch reports whether an extent that has passed others must leave an object that now has
// size bytes. The rotation always gets a quarter of the object.
func (b *tailBuilder) tookTooMuch(src Source, x *manifest.Extent, size int) bool {
	return size > b.cfg.ObjectBytesMax/4*3 || size > b.cfg.ObjectBytesMax/2 && x.Length > 2*src.BytesFrom(x.Base)
}

// collect gathers the next object: an extent for each partition with new batches or new marks. It
// takes no batches of skipped partitions, and none at all if marksOnly is set. With repeat, it has
// the extents that only repeat something even if nothing is new. The caller must encode an object
// that has extents. A partition that cannot be read is added to skipped.
func (b *tailBuilder) collect(ctx context.Context, skipped map[record.PartitionID]bool, marksOnly, repeat bool) (*manifest.Tail, []error) {
	tail := &manifest.Tail{Header: b.cfg.Layout.Header(), Series: b.cfg.Series, Created: b.cfg.Now().UnixMilli(), Data: b.data}
	b.began, b.late, b.resumed = b.cfg.Now(), false, map[record.TopicID]bool{}
	var faults []error
	var open []manifest.Extent // extents that only repeat which transactions are open, or how far the log is
	list, moved, full := b.rotated(), 0, false
	if b.behind && !marksOnly {
		list, moved = b.smallFirst(list)
		b.behind = false
	}
	for i := 0; i < len(list); i++ {
		p := list[i]
		id, marks := p.Archive.Dir().ID, p.Source.Marks()
		x, ok := b.nextExtent(p, marks)
		if !ok {
			b.forget(id)
			continue
		}
		// A partition that is held back sends its marks only: deleted records have to stay deleted.
		held := marksOnly || marks.CopyDisabled
		before := len(tail.Data)
		if !held && !skipped[id] && x.Base < x.HighWatermark {
			if b.takes(p.Source, x.Base, tail) && b.mayResume(&x) {
				if err := b.addBatches(ctx, p.Source, &x, tail); err != nil {
					faults, skipped[id] = append(faults, fmt.Errorf("tail of %s-%d: %w", x.Topic, id.Partition, err)), true
					continue
				}
			} else if !full && i >= moved { // a partition that was moved must not turn the rotation back
				full, b.first = true, id
			}
		}
		// A partition that only looked small goes to the end of the list, which happens once at most.
		if i < moved && b.tookTooMuch(p.Source, &x, len(tail.Data)) {
			tail.Data, list, b.large[id] = tail.Data[:before], append(list, p), true
			continue
		}
		if x.Next >= x.HighWatermark {
			delete(b.large, id)
		}
		// Write an extent only if something changed. Marks count, too: a restore takes the log start from
		// them, and a read replica the high watermark.
		now := sentMarks{archive: p.Archive, epoch: x.Epoch, next: x.Next, hw: x.HighWatermark, lso: x.LastStable,
			logStart: x.LogStart, manifest: x.Manifest, archived: x.Archived}
		x.Open = p.Source.OpenedBefore(x.Next)
		if last := b.sent[id]; now.newsSince(last, held) {
			tail.Extents, b.sent[id] = append(tail.Extents, x), now
			b.sealLarge(p, &x, last)
		} else if len(x.Open) > 0 || now != last || x.Next < x.HighWatermark {
			open = append(open, x)
		}
	}
	// A restore has to know when open transactions began, and which acked records the bucket lacks.
	// A crash can end the series at any object, and trimming may keep only the newest one. So each
	// object repeats both. They are no reason to write an object, though, except for the last one.
	if len(tail.Extents) > 0 || repeat {
		tail.Extents = append(tail.Extents, open...)
	}
	return tail, faults
}

// nextExtent returns a partition's extent without batches, at the offset where its tail continues.
// It returns false if this broker does not lead, or has not read the manifest in its term.
func (b *tailBuilder) nextExtent(p HostedPartition, marks SourceState) (manifest.Extent, bool) {
	dir := p.Archive.Dir()
	number, end, known := p.Archive.Manifest()
	if !marks.Leading || !known {
		return manifest.Extent{}, false
	}
	// Continue where the last object ended, except in three cases, in which the tail starts at the
	// manifest's end:
	//   - The term is new. Other leaders' tail objects are not known here, and what this broker
	//     reports as stored (BucketEnd) has to follow the manifest without a gap.
	//   - Tiering was switched off meanwhile, so the trim may have retired the earlier objects.
	//   - The manifest ends lower than before. It was restarted for a log that was compacted while
	//     tiering was switched off (Partition.beginAnew), so the batches sent earlier do not fit this
	//     log.
	s := b.sent[dir.ID]
	if s.epoch != marks.Epoch || s.archive != p.Archive || end < s.archived {
		s.next = end
	}
	if marks.CopyDisabled && s.next > max(end, marks.LogStart) {
		p.Archive.cover(s.next)
	}
	// Batches that a segment covers, or that were deleted, are not needed in the tail.
	next := max(s.next, end, marks.LogStart)
	return manifest.Extent{
		Topic: dir.Topic, Partition: dir.ID, Epoch: marks.Epoch, Base: next, Next: next,
		HighWatermark: marks.HighWatermark, LastStable: marks.LastStable, LogStart: marks.LogStart,
		Manifest: number, Archived: end, MaxTimestamp: -1,
	}, true
}

// takes reports whether the object takes a partition's batches from an offset on. After
// backlogTime, it takes only new ones: those of the active segment and the one before.
func (b *tailBuilder) takes(src Source, from record.Offset, tail *manifest.Tail) bool {
	if len(tail.Data) >= b.cfg.ObjectBytesMax {
		return false
	}
	late := b.cfg.Now().Sub(b.began) > backlogTime && len(src.Sealed(from)) > 1
	b.late = b.late || late
	return !late
}

// mayResume limits the partitions that no earlier object of this term has brought up to date. After
// a start, each of thousands has batches that must come from the disk. After backlogTime, an object
// takes only one more of each topic, so a small topic does not wait for a large one.
func (b *tailBuilder) mayResume(x *manifest.Extent) bool {
	last, known := b.sent[x.Partition]
	if known && last.epoch == x.Epoch && last.next >= last.hw || b.cfg.Now().Sub(b.began) <= backlogTime {
		return true
	}
	if b.resumed[x.Partition.Topic] {
		b.late = true
		return false
	}
	b.resumed[x.Partition.Topic] = true
	return true
}

// addBatches appends the partition's committed batches from x.Base on to the object, and completes
// x. On an error the object has none of them.
func (b *tailBuilder) addBatches(ctx context.Context, src Source, x *manifest.Extent, tail *manifest.Tail) error {
	start := len(tail.Data)
	for x.Next < x.HighWatermark && b.takes(src, x.Next, tail) {
		batches, release, err := src.Borrow(ctx, x.Next, x.HighWatermark, b.cfg.ObjectBytesMax-len(tail.Data), nil)
		if err == nil {
			err = appendBatches(tail, start, x, batches)
			release()
		}
		if err != nil {
			tail.Data = tail.Data[:start]
			return err
		}
		if len(batches) == 0 {
			break
		}
	}
	x.Position, x.Length = int64(start), int64(len(tail.Data)-start)
	x.CRC = manifest.CRC(tail.Data[start:])
	return nil
}

// appendBatches copies batches to the object, in which the data of extent x begins at start.
func appendBatches(tail *manifest.Tail, start int, x *manifest.Extent, batches [][]byte) error {
	for _, p := range batches {
		b := record.Batch(p)
		// DeleteRecords can move the log start into the middle of a batch. Batches are stored whole, so
		// the extent then begins below the log start.
		if len(tail.Data) == start && b.BaseOffset() < x.Next && x.Next <= b.LastOffset() {
			x.Base, x.Next = b.BaseOffset(), b.BaseOffset()
		}
		if err := checkNext(b, x.Next, x.HighWatermark); err != nil {
			return err
		}
		tail.Data = append(tail.Data, p...)
		x.Next = b.NextOffset()
		x.MaxTimestamp = max(x.MaxTimestamp, b.MaxTimestamp())
	}
	return nil
}

// checkNext checks that a batch is intact, begins at want, and is committed, which means that it
// ends at limit or below.
func checkNext(b record.Batch, want, limit record.Offset) error {
	if err := b.Check(); err != nil {
		return err
	}
	if b.BaseOffset() != want {
		return fmt.Errorf("%w: batch at offset %d, want %d", record.ErrCorrupt, b.BaseOffset(), want)
	}
	if b.NextOffset() > limit {
		return fmt.Errorf("batch %d to %d is not committed, the high watermark is %d", b.BaseOffset(), b.LastOffset(), limit)
	}
	return nil
}
