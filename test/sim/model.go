package sim

import (
	"context"
	"maps"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// model is the expected state of one partition, built from the acks and reads that clients
// received. It describes the active incarnation; a restore cuts it back.
type model struct {
	id           record.PartitionID
	topic        *topic
	slot         int32                         // index in world.parts
	referenceLog *referenceLog                 // nil without transactions and upserts
	knownBatches map[record.Offset]*knownBatch // by base offset

	hw, lso, logStart record.Offset      // highest values that a leader has served
	committed         record.Offset      // highest committed end on any leader, serving or not
	epoch             record.LeaderEpoch // newest leader epoch that has served offsets
	ackedEnd          record.Offset      // end of the highest acked batch
	archived          record.Offset
	confirmed         record.Offset      // highest bucket end that a broker has reported
	frozen            record.Offset      // value of confirmed when the next incarnation began
	first             record.Offset      // the last restore had all records from this offset on
	forked            record.Offset      // where the markers of the last restore begin
	forgot            bool               // that restore lacked the producers of deleted records
	floor             record.LeaderEpoch // of the last restore; later leaders have higher epochs
	// lostPIDs holds the producers that may legitimately get a sequence error, because a restore or
	// write caching lost their batches.
	lostPIDs map[int64]bool
	// ackedEnds holds the end of each producer's highest acked batch in a compacted topic, which
	// has no knownBatches.
	ackedEnds map[int64]record.Offset
	// gone holds the batches that were acked from memory and then lost. losses counts them.
	gone   map[lostBatch]bool
	losses int
	// sentAckEnd is the end of the highest batch that a broker has acked, even if the ack got lost.
	// mountedEnd is where the log of the next cluster begins to grow, nil until a mount.
	sentAckEnd record.Offset
	mountedEnd *record.Offset
}

// knownBatch is a batch that was acked or read.
type knownBatch struct {
	next  record.Offset
	crc   uint32
	acked bool
	whole []byte // the bytes that the first read returned; nil until then
	pid   int64
}

func newModel(of *topic, partition, slot int32, withReferenceLog bool) *model {
	t := &model{
		id: record.PartitionID{Topic: of.id, Partition: partition}, topic: of, slot: slot,
		knownBatches: map[record.Offset]*knownBatch{}, lostPIDs: map[int64]bool{}, gone: map[lostBatch]bool{},
		ackedEnds: map[int64]record.Offset{},
	}
	if withReferenceLog {
		t.referenceLog = newReferenceLog()
	}
	return t
}

// emptied resets the model of a partition that is not tiered, which is empty after a restore.
func (t *model) emptied(w *world) {
	for _, p := range w.producers {
		if p.part == t {
			t.lostPIDs[p.pid] = true
		}
	}
	t.referenceLog = newReferenceLog()
	t.hw, t.committed, t.lso, t.logStart, t.epoch, t.ackedEnd = 0, 0, 0, 0, 0, 0
}

// acknowledged records an ack, and checks that no other batch is known at that offset.
func (t *model) acknowledged(w *world, b record.Batch, base record.Offset) {
	next := base + record.Offset(b.RecordCount())
	if s := t.referenceLog; s != nil && !s.has(b, base) {
		w.violate(lost, "%d: a batch of producer %d was acknowledged at offset %d, but is not committed there", t.slot, b.ProducerID(), base)
	}
	if t.topic.compacted {
		t.ackedEnd, t.ackedEnds[b.ProducerID()] = max(t.ackedEnd, next), max(t.ackedEnds[b.ProducerID()], next)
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

// shown records a batch that a read returned, and checks it against earlier acks and reads. It
// reports a violation of rule if only the comparison of all bytes fails.
func (t *model) shown(w *world, rule Rule, from string, b record.Batch) {
	base := b.BaseOffset()
	if err := b.Check(); err != nil {
		w.violate(sane, "%d: %s returned a corrupt batch at %d: %v", t.slot, from, base, err)
		return
	}
	if t.topic.compacted {
		return // compaction rewrites batches; the reference log checks their records
	}
	f := t.knownBatches[base]
	if f == nil {
		f = &knownBatch{next: b.NextOffset(), crc: b.CRC(), pid: b.ProducerID()}
		t.knownBatches[base] = f
	}
	switch {
	case f.crc != b.CRC() || f.next != b.NextOffset():
		w.violate(acked, "%d: %s returned batch [%d, %d) with CRC %08x, want end %d and CRC %08x",
			t.slot, from, base, b.NextOffset(), b.CRC(), f.next, f.crc)
	case f.whole == nil:
		f.whole = slices.Clone(b)
	case !slices.Equal(f.whole, b):
		w.violate(rule, "%d: %s returned different bytes at offset %d than an earlier read", t.slot, from, base)
	}
}

// bases returns the base offsets of the known batches, in order.
func (t *model) bases() []record.Offset {
	return slices.Sorted(maps.Keys(t.knownBatches))
}

// confirm records a broker's report that the bucket holds the partition up to end. It ignores
// zombies.
func (t *model) confirm(proc *process, end record.Offset) {
	if !proc.node.c.zombie {
		t.confirmed = max(t.confirmed, end)
	}
}

// watch checks a replica's offsets after each step of its Raft group. The offsets that leaders
// serve must never decrease, not even across restarts and leader changes.
func (t *model) watch(proc *process, p *hostedReplica) {
	w := proc.w
	if proc.node.c != w.active {
		return
	}
	// A new leader archives committed records while it still waits for the old leader's lease to
	// expire. So the bucket and the read replica may be ahead of every offset that a leader has
	// served.
	if marks, leading := p.Marks(); leading && !proc.node.c.zombie {
		t.committed = max(t.committed, marks.HighWatermark)
	}
	o, err := p.Offsets()
	if err != nil {
		return
	}
	p.ready = true
	if proc.node.c.zombie {
		// Retention keeps running until the restore finishes, and the restore need not bring back
		// what retention deleted.
		t.logStart = max(t.logStart, o.LogStart)
		return
	}
	if o.Epoch < t.epoch {
		// This leader was replaced and has not noticed yet. It rejects clients that know the newer
		// epoch, and must not commit anything.
		if o.HighWatermark > t.hw {
			w.violate(oneLeader, "%d: the leader of epoch %d shows high watermark %d, that of epoch %d showed %d",
				t.slot, o.Epoch, o.HighWatermark, t.epoch, t.hw)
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
		w.violate(offsets, "%d: offsets out of order: %+v", t.slot, o)
	}
	if s := t.referenceLog; s != nil && o.LastStable > max(o.LogStart, s.stable()) {
		w.violateUnlessBlind(stable, "%d: last stable offset %d, a transaction is open since %d", t.slot, o.LastStable, s.stable())
	}
	if w.shape.RetentionBytes < 0 && w.shape.DeleteEvery == 0 && o.LogStart > 0 && !t.topic.internal {
		w.violate(acked, "%d: the log starts at %d, although nothing may delete records", t.slot, o.LogStart)
	}
	t.hw, t.lso, t.logStart = max(t.hw, o.HighWatermark), max(t.lso, o.LastStable), max(t.logStart, o.LogStart)
	t.checkArchived(proc, o.Archived)
}

// checkArchived checks that the archived end never decreases, that a manifest in the bucket covers
// it, and that all objects of that manifest exist.
func (t *model) checkArchived(proc *process, end record.Offset) {
	w := proc.w
	if end < t.archived {
		w.violate(offsets, "%d: archived end %d after %d", t.slot, end, t.archived)
	}
	if end == t.archived {
		return
	}
	if t.checkManifest(w, proc.dir(t.id), end, archived) {
		t.archived = max(t.archived, end)
	}
}

// checkManifest checks that the newest manifest reaches end, and that all its objects exist. It
// reports whether there is a manifest.
func (t *model) checkManifest(w *world, dir manifest.Dir, end record.Offset, rule Rule) bool {
	ctx := context.Background()
	r := manifest.NewReader(w.backingStore.Mem, dir)
	if err := r.Load(ctx); err != nil {
		w.violateUnlessBlind(rule, "%d: %d is committed as archived, and there is no manifest: %v", t.slot, end, err)
		return false
	}
	m := r.Current()
	if m.End < end {
		w.violateUnlessBlind(rule, "%d: %d is committed as archived, manifest %d ends at %d", t.slot, end, m.Number, m.End)
	}
	for i := range m.Entries {
		if _, err := w.backingStore.Head(ctx, m.Entries[i].Key); err != nil {
			w.violateUnlessBlind(rule, "%d: manifest %d lists a missing object: %v", t.slot, m.Number, err)
		}
	}
	return true
}

// held returns how far the bucket really holds a partition of an incarnation. That is the end of
// the newest manifest, extended by the tail objects that follow without a gap. A gap below the log
// start does not count.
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
		next, _ := manifest.FirstLiveTail(ctx, store, l, s)
		for _, n := range numbers {
			// This store loses nothing, so a series ends at the first live number that is missing.
			if n > next {
				break
			}
			next = max(next, n+1)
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
	// The extents are not sorted, so repeat until none of them extends the end.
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

// forgetRetries allows a sequence error for producers that still wait for the ack of a batch below
// gapEnd. The restored log does not recognize a retry of that batch, and may hold a later batch of
// the same producer.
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
		return below > 0 // without a reference log, committed batches are not recorded
	}
	i, ok := t.referenceLog.at[batchIDOf(b)]
	return ok && t.referenceLog.batches[i].base < below
}

// cut checks a restored log [logStart, last) against the model, and then cuts the model back to it.
// markers are the last batches of that log, which restores have appended. gapEnd is where the
// restored producer state begins, or 0 if it is complete.
func (t *model) cut(w *world, gapEnd, logStart, last record.Offset, markers [][]byte) {
	end := last - record.Offset(len(markers))
	t.forked = end
	if t.referenceLog != nil {
		t.referenceLog.cut(end)
		for _, b := range markers {
			t.referenceLog.tell(w, t, b)
		}
		// A gap above the log start does not excuse anything.
		t.referenceLog.forget(min(gapEnd, logStart))
	}
	t.forgetRetries(w, min(gapEnd, logStart))
	if end < t.frozen {
		w.violate(held, "%d: restored to %d, the bucket had confirmed %d", t.slot, end, t.frozen)
	}
	if logStart > t.logStart {
		w.violate(acked, "%d: restored log starts at %d, it had started at %d", t.slot, logStart, t.logStart)
	}
	// Drop the batches that the restore lost. The restored log must end at a batch boundary, unless
	// it is empty: the log start may lie inside a batch that never reached the bucket.
	for _, base := range t.bases() {
		f := t.knownBatches[base]
		switch {
		case f.next <= end:
			continue
		case base < end && end != logStart:
			w.violate(held, "%d: restored to %d, inside the batch [%d, %d)", t.slot, end, base, f.next)
		}
		if f.acked && f.pid >= 0 {
			t.lostPIDs[f.pid] = true
		}
		delete(t.knownBatches, base)
	}
	for pid, next := range t.ackedEnds { // the order does not matter
		if next > end && pid >= 0 {
			t.lostPIDs[pid], t.ackedEnds[pid] = true, end
		}
	}
	// All restored records are committed.
	t.hw, t.committed, t.lso, t.logStart = last, last, last, logStart
	if t.referenceLog != nil {
		t.lso = max(logStart, t.referenceLog.stable())
	}
	t.epoch, t.ackedEnd, t.sentAckEnd = 0, min(t.ackedEnd, end), min(t.sentAckEnd, end)
	t.archived, t.confirmed, t.frozen = last, last, last
}
