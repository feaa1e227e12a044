package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The tail: the newest committed batches of all partitions that this broker leads, one object a
// second.
//
// A log reaches the bucket in two ways. Sealed segments are uploaded by archive.Partition
// (partition.go) and named by a manifest. What is newer is copied into tail objects, so that the
// bucket is only about a second behind the log:
//
//	log on the broker   ├──── sealed segments ────┼──── active segment ────┤ high watermark
//	segment objects     ├─────────────────────────┤ end of the manifest
//	tail objects                        ├──44──┼──45──┼──46──┼──47──┤ BucketEnd
//	                                    covered ▲      ▲ still needed
//
// A restore reads the segments of the newest manifest, and then the tail batches that follow
// without a gap. A tail object that is covered by segments for all its partitions is deleted
// (tails_trim.go). The batches of a busy partition go into segments only (tails_busy.go).
//
// An object has an extent for each partition with news: its marks, such as high watermark and log
// start, and its new batches, if there are any (manifest.Extent).
//
// One series of numbered objects belongs to one start of one broker. So each object has one writer,
// and readers can rely on its bytes.

// HostedPartition is a partition that this broker hosts and may lead.
type HostedPartition struct {
	Source  Source
	Archive *Partition
}

// TailsConfig of a broker's tail writer.
type TailsConfig struct {
	Store  objstore.Store
	Layout manifest.Layout
	// Series is that of this start of this broker, claimed with manifest.ClaimSeries.
	Series manifest.Series
	// Partitions returns the tiered partitions that this broker hosts, sorted by id.
	Partitions func() []HostedPartition
	// Untiered reports that no broker archives a partition: its topic was deleted, or tiering was
	// switched off. Nil: all partitions are archived.
	Untiered func(record.PartitionID) bool
	// ObjectBytesMax bounds the data in one object, 0 is 8 MiB. PartitionBytesMax bounds the data of
	// one partition in it, 0 is 2 MiB: if more is waiting, the Source is asked to seal its segment. A
	// partition that gets more for each object is busy.
	ObjectBytesMax, PartitionBytesMax int
	// HeartbeatEvery is the longest pause between two objects, also without news. 0 is 10 s.
	HeartbeatEvery time.Duration
	// Grace is how long a covered tail object is kept, by the store's clock. 0 is one minute: a read
	// replica reads the object within seconds, or reads the segment instead.
	Grace time.Duration
	// TrimEvery is the pause between checks for covered objects. 0 is 15 s.
	TrimEvery time.Duration
	// Limiter can pause the upload of batches; nil never does.
	Limiter *Limiter
	Now     func() time.Time
	Faults  Faults
}

const (
	defaultTailBytes      = 8 << 20
	defaultPartitionBytes = 2 << 20
	defaultHeartbeatEvery = 10 * time.Second
	defaultTailGrace      = time.Minute
	defaultTrimEvery      = 15 * time.Second
)

// Tails writes the tail objects of one broker. RunOnce belongs to one caller at a time; mu guards
// only the fields that the getters read.
type Tails struct {
	cfg     TailsConfig
	number  uint64 // last number used
	pending []byte // encoded object of that number, if it may or may not be in the bucket
	extents []manifest.Extent
	// data is the buffer in which collect gathers batches. Growing a new one for each object would
	// copy each byte several times.
	data []byte
	// first is the partition that begins the next object: the first one that found no room in the last.
	first   record.PartitionID
	lastPut time.Time
	sent    map[record.PartitionID]sentMarks
	trim    *seriesTrim
	trimmed time.Time
	busy    map[record.PartitionID]sealState

	busyCount atomic.Int64

	mu   sync.Mutex
	ends map[record.PartitionID]record.Offset // exclusive; confirmed by the bucket
	// starts are the log starts that the bucket has stored.
	starts  map[record.PartitionID]record.Offset
	written time.Time
}

// sentMarks is the state of a partition in the last object that has an extent for it.
type sentMarks struct {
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

// NewTails returns the writer of a series that has no objects yet.
func NewTails(cfg TailsConfig) *Tails {
	if cfg.ObjectBytesMax == 0 {
		cfg.ObjectBytesMax = defaultTailBytes
	}
	if cfg.PartitionBytesMax == 0 {
		cfg.PartitionBytesMax = defaultPartitionBytes
	}
	if cfg.HeartbeatEvery == 0 {
		cfg.HeartbeatEvery = defaultHeartbeatEvery
	}
	if cfg.Grace == 0 {
		cfg.Grace = defaultTailGrace
	}
	if cfg.TrimEvery == 0 {
		cfg.TrimEvery = defaultTrimEvery
	}
	return &Tails{
		cfg: cfg, sent: map[record.PartitionID]sentMarks{}, ends: map[record.PartitionID]record.Offset{},
		starts: map[record.PartitionID]record.Offset{}, busy: map[record.PartitionID]sealState{},
		trim: newSeriesTrim(cfg.Store, cfg.Layout, cfg.Series, cfg.Grace), trimmed: cfg.Now(),
	}
}

// BucketEnd returns the exclusive end of what the bucket is known to hold of a partition: the
// manifest's segments, and the tail objects that follow them without a gap. It is 0 if this is not
// known.
func (t *Tails) BucketEnd(id record.PartitionID) record.Offset {
	end, _ := t.Confirmed(id)
	return end
}

// Confirmed is BucketEnd, and false if this broker has stored nothing of the partition since it
// started.
func (t *Tails) Confirmed(id record.PartitionID) (record.Offset, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	end, ok := t.ends[id]
	return end, ok
}

// Written returns when the newest object was stored, by TailsConfig.Now; zero before the first.
func (t *Tails) Written() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.written
}

// BucketStart returns the log start that the bucket has stored. Records below it stay deleted after
// a restore.
func (t *Tails) BucketStart(id record.PartitionID) record.Offset {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.starts[id]
}

// RunAfter is the regular step. It seals busy partitions, and is RunOnce without their batches if
// the last object is at least as old as pause. Call it about four times in each pause: the first
// records after a quiet time are then uploaded at once. With a pause of 0 it is RunOnce.
func (t *Tails) RunAfter(ctx context.Context, pause time.Duration) error {
	if pause == 0 {
		return t.RunOnce(ctx)
	}
	t.sealBusy(pause)
	if t.since(t.lastPut) < pause {
		return nil
	}
	return t.run(ctx, func(record.TopicID) bool { return false }, false)
}

// RunFor is RunOnce without the batches of the busy partitions of other topics.
func (t *Tails) RunFor(ctx context.Context, topic record.TopicID) error {
	return t.run(ctx, func(id record.TopicID) bool { return id == topic }, false)
}

func anyTopic(record.TopicID) bool { return true }

// RunLast is RunOnce before the broker stops. It also stores how far the logs are whose uploads are
// held back, which otherwise waits for the next heartbeat.
func (t *Tails) RunLast(ctx context.Context) error { return t.run(ctx, anyTopic, true) }

// RunOnce uploads one object if anything is new or a heartbeat is due. If the reply to the last
// upload was lost, it first sends that object again. Every TrimEvery it also retires the objects
// that segments cover: it lists them in the bucket, and deletes them after the grace period. It
// is for a caller that waits for the upload, so it takes the batches of busy partitions, too.
//
// Partitions that cannot be read are left out and named in the error; the others are uploaded.
func (t *Tails) RunOnce(ctx context.Context) error { return t.run(ctx, anyTopic, false) }

// run uploads an object. awaited reports whether the caller waits for a topic's records.
func (t *Tails) run(ctx context.Context, awaited func(record.TopicID) bool, last bool) error {
	// The reply to the last upload was lost, so the object may exist, and a reader may have read it.
	// Send the same bytes under the same number until the outcome is known. Newer records go into the
	// next number.
	if t.pending != nil {
		if err := t.put(ctx); err != nil {
			return err
		}
	}
	heartbeat := t.heartbeatDue()
	tail, faults := t.collect(ctx, awaited, heartbeat || last)
	if len(tail.Extents) > 0 || heartbeat {
		t.number++
		tail.Number, tail.Confirmed = t.number, t.number-1
		// Keep the object until the store confirms it. Until then nothing in it counts as sent (see put).
		t.pending, t.extents = tail.AppendTo(nil), tail.Extents
		if cap(tail.Data) <= 2*t.cfg.ObjectBytesMax { // one huge batch must not keep its memory
			t.data = tail.Data[:0]
		}
		if err := t.put(ctx); err != nil {
			return errors.Join(append(faults, err)...)
		}
	}
	if now := t.cfg.Now(); now.Sub(t.trimmed) >= t.cfg.TrimEvery {
		t.trimmed = now
		err := t.trim.runOnce(ctx, t.archivedEnd, t.number+1, false) // false: the series is in use, so its newest object stays
		if errors.Is(err, manifest.ErrFenced) {
			// The controller found this broker dead and trims its series, too. Both retire only covered
			// objects, so continue from what the controller wrote.
			err = t.trim.follow(ctx)
		}
		if err != nil {
			faults = append(faults, err)
		}
		t.sealOld()
	}
	return errors.Join(faults...)
}

// turn returns the partitions in the order of their ids, rotated so that t.first comes first. If
// more records arrive than one object holds, every partition gets its turn.
func (t *Tails) turn() []HostedPartition {
	list := t.cfg.Partitions()
	i := slices.IndexFunc(list, func(p HostedPartition) bool { return p.Archive.Dir().ID.Compare(t.first) >= 0 })
	if i <= 0 {
		return list
	}
	return slices.Concat(list[i:], list[:i])
}

// collect builds the next object: an extent for each partition with new batches or new marks,
// within the bounds. With repeat, it has the extents that only repeat something even if nothing is
// new.
func (t *Tails) collect(ctx context.Context, awaited func(record.TopicID) bool, repeat bool) (*manifest.Tail, []error) {
	tail := &manifest.Tail{Header: t.cfg.Layout.Header(), Series: t.cfg.Series, Created: t.cfg.Now().UnixMilli(), Data: t.data}
	var faults []error
	var open []manifest.Extent // extents that only repeat which transactions are open, or how far the log is
	full, paused := false, t.cfg.Limiter.paused()
	for _, p := range t.turn() {
		id := p.Archive.Dir().ID
		marks := p.Source.Marks()
		number, end, known := p.Archive.Manifest()
		if !marks.Leading || !known {
			// A new leader continues from the end of the manifest, so it waits until it has read the
			// manifest.
			delete(t.sent, id)
			continue
		}
		// Continue where the last object ended, except in two cases, in which the tail starts at the
		// manifest's end:
		//   - The term is new. Other leaders' tail objects are not known here, and what this broker
		//     reports as stored (BucketEnd) has to follow the manifest without a gap.
		//   - The manifest ends lower than before. It was restarted for a log that was compacted while
		//     tiering was switched off (Partition.beginAnew), so the batches sent earlier do not fit this
		//     log.
		s, ok := t.sent[id]
		if !ok || s.epoch != marks.Epoch || end < s.archived {
			s.next = end
		}
		if marks.CopyDisabled && s.next > max(end, marks.LogStart) {
			p.Archive.cover(s.next)
		}
		// Batches that a segment covers, or that were deleted, are not needed in the tail.
		s.next = max(s.next, end, marks.LogStart)
		x := manifest.Extent{
			Topic: p.Archive.Dir().Topic, Partition: id, Epoch: marks.Epoch, Base: s.next, Next: s.next,
			HighWatermark: marks.HighWatermark, LastStable: marks.LastStable, LogStart: marks.LogStart,
			Manifest: number, Archived: end, MaxTimestamp: -1,
		}
		// A partition that is held back sends its marks only: deleted records have to stay deleted.
		held := paused || marks.CopyDisabled
		wanted := !held && (awaited(id.Topic) || !t.leaveToSegment(p, marks, end, s.next))
		if wanted {
			if err := t.addBatches(ctx, p.Source, &x, tail); err != nil {
				faults = append(faults, fmt.Errorf("tail of %s-%d: %w", x.Topic, id.Partition, err))
				continue
			}
		}
		// The first partition that has new records and found the object full begins the next object.
		if !full && wanted && x.Next == x.Base && x.Next < x.HighWatermark && len(tail.Data) >= t.cfg.ObjectBytesMax {
			full, t.first = true, id
		}
		// Write an extent only if something changed. Marks count, too: a restore takes the log start from
		// them, and a read replica the high watermark.
		now := sentMarks{epoch: marks.Epoch, next: x.Next, hw: x.HighWatermark, lso: x.LastStable, logStart: x.LogStart, manifest: number, archived: end}
		x.Open = p.Source.OpenedBefore(x.Next)
		if !ok || now.newsSince(t.sent[id], held) {
			tail.Extents = append(tail.Extents, x)
		} else if len(x.Open) > 0 || now != t.sent[id] || x.Next < x.HighWatermark {
			open = append(open, x)
		}
	}
	// A restore has to know when open transactions began, and which acked records the bucket lacks.
	// Trimming always keeps the newest object, and maybe only that one, so each object repeats both.
	// They are no reason to write an object, though, except for the last one.
	if len(tail.Extents) > 0 || repeat {
		tail.Extents = append(tail.Extents, open...)
	}
	return tail, faults
}

// heartbeatDue reports whether an object is due although nothing is new. Its age shows that the
// broker is alive.
func (t *Tails) heartbeatDue() bool {
	return t.cfg.Now().Sub(t.lastPut) >= t.cfg.HeartbeatEvery
}

// addBatches appends the partition's committed batches from x.Base on to the object, and completes
// x. On an error the object has none of them.
func (t *Tails) addBatches(ctx context.Context, src Source, x *manifest.Extent, tail *manifest.Tail) error {
	// PartitionBytesMax keeps one busy partition from filling the object. The last batch may exceed the
	// budget.
	budget := min(t.cfg.PartitionBytesMax, t.cfg.ObjectBytesMax-len(tail.Data))
	if x.Base >= x.HighWatermark || budget <= 0 {
		return nil
	}
	start := len(tail.Data)
	for x.Next < x.HighWatermark && len(tail.Data)-start < budget {
		batches, release, err := src.Borrow(ctx, x.Next, x.HighWatermark, budget-(len(tail.Data)-start), nil)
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
	if x.Next < x.HighWatermark {
		// More records are waiting than fit. A sealed segment is uploaded on its own, in larger objects.
		src.Seal()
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

// put stores the pending object. Only when the store confirms it do its batches count as sent, and
// the getters return the new ends: table commits and cuts rely on them.
func (t *Tails) put(ctx context.Context) error {
	key := t.cfg.Layout.Tail(t.cfg.Series, t.number)
	if t.cfg.Faults.ReuseTailSeries {
		if err := t.cfg.Store.Put(ctx, key, t.pending); err != nil {
			return err
		}
	} else if err := manifest.PutNew(ctx, t.cfg.Store, key, t.pending); err != nil {
		return err
	}
	// From here on the object is in the bucket. A crash loses only state in memory: the next life of
	// this broker claims a new series and starts again at the manifests' ends.
	t.lastPut = t.cfg.Now()
	t.trim.add(t.number, len(t.pending), t.extents)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.written = t.lastPut
	for _, x := range t.extents {
		t.sent[x.Partition] = sentMarks{epoch: x.Epoch, next: x.Next, hw: x.HighWatermark, lso: x.LastStable,
			logStart: x.LogStart, manifest: x.Manifest, archived: x.Archived}
		// The manifest may have passed the tail.
		t.ends[x.Partition] = max(x.Next, x.Archived)
		if b, ok := t.busy[x.Partition]; ok && t.cfg.Faults.ReportSealed {
			t.ends[x.Partition] = b.committed
		}
		t.starts[x.Partition] = x.LogStart
	}
	t.pending, t.extents = nil, nil
	return nil
}

// archivedEnd tells the trim how far segments cover a partition: to the end of its manifest, or
// everything if no broker archives it. It returns false if another broker leads: then the trim
// reads the manifest from the bucket.
func (t *Tails) archivedEnd(id record.PartitionID) (record.Offset, bool) {
	if p, ok := t.hosted(id); ok {
		_, end, known := p.Archive.Manifest()
		return end, known
	}
	end, untiered := untieredEnd(t.cfg.Untiered, id)
	if untiered {
		t.forget(id)
	}
	return end, untiered
}

func (t *Tails) hosted(id record.PartitionID) (HostedPartition, bool) {
	list := t.cfg.Partitions()
	if i, ok := slices.BinarySearchFunc(list, id, compareHosted); ok {
		return list[i], true
	}
	return HostedPartition{}, false
}

// forget drops the state of a partition that no broker archives. Its tail objects are about to be
// deleted. If the partition is archived again, its tail has to start at the manifest's end.
func (t *Tails) forget(id record.PartitionID) {
	delete(t.sent, id)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.ends, id)
	delete(t.starts, id)
}
