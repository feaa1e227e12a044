package sim

import (
	"context"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// truth is what is known of one partition: what was answered to producers and
// shown to readers. It belongs to the newest incarnation; a restore cuts it.
type model struct {
	id           record.PartitionID
	topic        *topic
	slot         int32                         // its place among all
	referenceLog *referenceLog                 // nil in a world without transactions
	knownBatches map[record.Offset]*knownBatch // by base offset

	hw, lso, logStart record.Offset      // highest ever shown
	committed         record.Offset      // highest that a leader knew as committed, also while it served no readers
	epoch             record.LeaderEpoch // newest that showed them
	ackedEnd          record.Offset      // of what was acknowledged
	archived          record.Offset
	confirmed         record.Offset      // highest bucket end ever told
	frozen            record.Offset      // of it, when the next incarnation was taken
	first             record.Offset      // the newest restore had all records from there on
	floor             record.LeaderEpoch // of the newest restore: later leaders have higher ones
	// lostPIDs had records acknowledged that a restore did not bring back, or
	// that were lost with memory.
	lostPIDs map[int64]bool
	// gone are batches that were answered from memory and lost with it, losses
	// how many.
	gone   map[lostBatch]bool
	losses int
}

// fact is one batch of the log.
type knownBatch struct {
	next  record.Offset
	crc   uint32
	acked bool
	whole []byte // as a reader saw it first; nil before
	pid   int64
}

func newModel(of *topic, partition, slot int32, withReferenceLog bool) *model {
	t := &model{
		id: record.PartitionID{Topic: of.id, Partition: partition}, topic: of, slot: slot,
		knownBatches: map[record.Offset]*knownBatch{}, lostPIDs: map[int64]bool{}, gone: map[lostBatch]bool{},
	}
	if withReferenceLog {
		t.referenceLog = newReferenceLog()
	}
	return t
}

// emptied resets the truth of a topic that the bucket did not have: after a restore
// the topic is empty.
func (t *model) emptied(w *world) {
	for _, p := range w.producers {
		if p.part == t {
			t.lostPIDs[p.pid] = true
		}
	}
	t.referenceLog = newReferenceLog()
	t.hw, t.committed, t.lso, t.logStart, t.epoch, t.ackedEnd = 0, 0, 0, 0, 0, 0
}

// acknowledged notes the answer to a producer.
func (t *model) acknowledged(w *world, b record.Batch, base record.Offset) {
	next := base + record.Offset(b.RecordCount())
	if s := t.referenceLog; s != nil && !s.has(b, base) {
		w.violate(lost, "%d: a batch of producer %d was acknowledged at offset %d, it is not committed there", t.slot, b.ProducerID(), base)
	}
	if t.topic.compacted {
		t.ackedEnd = max(t.ackedEnd, next)
		return
	}
	f := t.knownBatches[base]
	if f == nil {
		f = &knownBatch{next: next, crc: b.CRC(), pid: b.ProducerID()}
		t.knownBatches[base] = f
	}
	if f.crc != b.CRC() || f.next != next {
		w.violate(acked, "%d: offset %d was acknowledged for a batch with CRC %08x, the log has %08x there", t.slot, base, b.CRC(), f.crc)
	}
	f.acked = true
	t.ackedEnd = max(t.ackedEnd, next)
}

// shown notes a batch that a reader got.
func (t *model) shown(w *world, rule Rule, from string, b record.Batch) {
	base := b.BaseOffset()
	if err := b.Check(); err != nil {
		w.violate(sane, "%d: %s gave a broken batch at %d: %v", t.slot, from, base, err)
		return
	}
	if t.topic.compacted {
		return // batches change; their records are compared with the story
	}
	f := t.knownBatches[base]
	if f == nil {
		f = &knownBatch{next: b.NextOffset(), crc: b.CRC(), pid: b.ProducerID()}
		t.knownBatches[base] = f
	}
	switch {
	case f.crc != b.CRC() || f.next != b.NextOffset():
		w.violate(acked, "%d: %s gave a batch [%d, %d) with CRC %08x, known is one to %d with %08x",
			t.slot, from, base, b.NextOffset(), b.CRC(), f.next, f.crc)
	case f.whole == nil:
		f.whole = slices.Clone(b)
	case !slices.Equal(f.whole, b):
		w.violate(rule, "%d: %s gave other bytes at offset %d than before", t.slot, from, base)
	}
}

// bases gives the known batches in order.
func (t *model) bases() []record.Offset {
	out := make([]record.Offset, 0, len(t.knownBatches))
	for o := range t.knownBatches {
		out = append(out, o)
	}
	slices.Sort(out)
	return out
}

// confirm notes how far the broker says that the bucket holds the partition.
func (t *model) confirm(proc *process, end record.Offset) {
	if !proc.node.c.zombie {
		t.confirmed = max(t.confirmed, end)
	}
}

// watch looks at a partition after its group moved: its marks, once they can be
// relied on, never go back, over restarts too.
func (t *model) watch(proc *process, p *hosted) {
	w := proc.w
	if proc.node.c != w.active {
		return
	}
	// A new leader archives what is committed while it still waits for the lease of the old one. So the
	// bucket, and who reads it, may be ahead of what any reader was shown.
	if marks, leading := p.Marks(); leading && !proc.node.c.zombie {
		t.committed = max(t.committed, marks.HighWatermark)
	}
	o, err := p.Offsets()
	if err != nil {
		return
	}
	p.ready = true
	if proc.node.c.zombie {
		// Retention goes on until the restore is through, and what it took
		// need not come back.
		t.logStart = max(t.logStart, o.LogStart)
		return
	}
	if o.Epoch < t.epoch {
		// This leader was replaced and has not noticed yet. It refuses clients that know the
		// newer leader, and commits nothing.
		if o.HighWatermark > t.hw {
			w.violate(oneLeader, "%d: the leader of epoch %d shows high watermark %d, that of epoch %d showed %d", t.slot, o.Epoch, o.HighWatermark, t.epoch, t.hw)
		}
		return
	}
	t.epoch = o.Epoch
	if o.HighWatermark < t.hw || o.LastStable < t.lso || o.LogStart < t.logStart {
		rule := offsets
		if o.HighWatermark < t.hw {
			rule = acked
		}
		w.violate(rule, "%d: high watermark %d, last stable %d, log start %d after %d, %d, %d",
			t.slot, o.HighWatermark, o.LastStable, o.LogStart, t.hw, t.lso, t.logStart)
	}
	if o.LastStable > o.HighWatermark || o.LogStart > o.HighWatermark || o.Archived > o.HighWatermark {
		w.violate(offsets, "%d: marks out of order: %+v", t.slot, o)
	}
	if s := t.referenceLog; s != nil && o.LastStable > max(o.LogStart, s.stable()) {
		w.violateUnlessBlind(stable, "%d: last stable offset %d, a transaction is open since %d", t.slot, o.LastStable, s.stable())
	}
	if w.shape.RetentionBytes < 0 && w.shape.DeleteEvery == 0 && o.LogStart > 0 && !t.topic.internal {
		w.violate(acked, "%d: the log starts at %d and keeps everything", t.slot, o.LogStart)
	}
	t.hw, t.lso, t.logStart = max(t.hw, o.HighWatermark), max(t.lso, o.LastStable), max(t.logStart, o.LogStart)
	t.checkArchived(proc, o.Archived)
}

// checkArchived holds that what is committed as archived is in a manifest that
// lies in the bucket, with its objects.
func (t *model) checkArchived(proc *process, end record.Offset) {
	w := proc.w
	if end < t.archived {
		w.violate(offsets, "%d: archived end %d after %d", t.slot, end, t.archived)
	}
	if end == t.archived {
		return
	}
	ctx := context.Background()
	r := manifest.NewReader(w.backingStore.Mem, proc.dir(t.id))
	if err := r.Load(ctx); err != nil {
		w.violateUnlessBlind(archived, "%d: %d is committed as archived, and there is no manifest: %v", t.slot, end, err)
		return
	}
	m := r.Current()
	if m.End < end {
		w.violateUnlessBlind(archived, "%d: %d is committed as archived, manifest %d ends at %d", t.slot, end, m.Number, m.End)
	}
	for i := range m.Entries {
		if _, err := w.backingStore.Head(ctx, m.Entries[i].Key); err != nil {
			w.violateUnlessBlind(archived, "%d: manifest %d names what is not there: %v", t.slot, m.Number, err)
		}
	}
	t.archived = max(t.archived, end)
}

// held is how far the bucket holds a partition of an incarnation: its newest
// manifest, and tail objects that follow without a gap, but for records that
// were deleted before.
func (w *world) held(ctx context.Context, l manifest.Layout, id record.PartitionID) record.Offset {
	store := w.backingStore.Mem
	r := manifest.NewReader(store, w.dir(l, id))
	end := record.Offset(0)
	if r.Load(ctx) == nil {
		end = max(r.Current().End, r.Current().LogStart)
	}
	series, err := manifest.ListSeries(ctx, store, l)
	if err != nil {
		return end
	}
	var extents []manifest.Extent
	for _, s := range series {
		numbers, _ := manifest.Numbers(ctx, store, l.TailPrefix(s), 1)
		for _, n := range numbers {
			body, err := store.Get(ctx, l.Tail(s, n), 0, -1)
			if err != nil {
				continue
			}
			if tail, err := manifest.DecodeTail(body); err == nil {
				extents = append(extents, tail.Extents...)
				for _, x := range tail.Extents {
					if x.Partition == id {
						end = max(end, x.LogStart)
					}
				}
			}
		}
	}
	for moved := true; moved; {
		moved = false
		for _, x := range extents {
			if x.Partition == id && x.Length > 0 && x.Base <= end && x.Next > end {
				end, moved = x.Next, true
			}
		}
	}
	return end
}

// forgetRetries allows producers to lose their place that still wait for the answer to a batch
// below gapEnd: the restored log does not recognize the batch when it is sent again, and may have a
// later one of the same producer.
func (t *model) forgetRetries(w *world, gapEnd record.Offset) {
	for _, p := range w.producers {
		for _, s := range p.queue {
			if p.part == t && p.idempotent && !s.answered && t.mayHave(s.batch, gapEnd) {
				t.lostPIDs[p.pid] = true
			}
		}
	}
}

// mayHave reports whether a producer's batch may have been committed below an offset.
func (t *model) mayHave(b record.Batch, below record.Offset) bool {
	if t.referenceLog == nil {
		return below > 0 // without a story, committed batches are not recorded
	}
	i, ok := t.referenceLog.at[batchIDOf(b)]
	return ok && t.referenceLog.batches[i].base < below
}

// cut makes the truth that of a log restored up to last. Its last batches are the markers that
// it lacked. The bucket lacks records before gapEnd, and so the producer state; 0: it lacks none.
func (t *model) cut(w *world, gapEnd, logStart, last record.Offset, markers [][]byte) {
	end := last - record.Offset(len(markers))
	if t.referenceLog != nil {
		t.referenceLog.cut(end)
		for _, b := range markers {
			t.referenceLog.tell(w, t, b)
		}
		t.referenceLog.forget(min(gapEnd, logStart)) // a gap above the log start excuses nothing there
	}
	t.forgetRetries(w, min(gapEnd, logStart))
	if end < t.frozen {
		w.violate(held, "%d: restored to %d, the bucket had confirmed %d", t.slot, end, t.frozen)
	}
	if logStart > t.logStart {
		w.violate(acked, "%d: restored log starts at %d, it had started at %d", t.slot, logStart, t.logStart)
	}
	for _, base := range t.bases() {
		f := t.knownBatches[base]
		switch {
		case f.next <= end:
			continue
		case base < end && end != logStart: // else the log start lay inside it, and the rest was not in the bucket
			w.violate(held, "%d: restored to %d, inside the batch [%d, %d)", t.slot, end, base, f.next)
		}
		if f.acked && f.pid >= 0 {
			t.lostPIDs[f.pid] = true
		}
		delete(t.knownBatches, base)
	}
	t.hw, t.committed, t.lso, t.logStart = last, last, last, logStart // what was restored is committed
	if t.referenceLog != nil {
		t.lso = max(logStart, t.referenceLog.stable())
	}
	t.epoch, t.ackedEnd = 0, min(t.ackedEnd, end)
	t.archived, t.confirmed, t.frozen = last, last, last
}
