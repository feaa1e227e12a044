package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// From the journal to the segments. Entries are durable in the journal first, which all partitions
// share and which must stay small. In the background they are written to the partition's own
// segments:
//
//	tail ─ writePending ─► active segment ─ sync ─► stable moves ─ release ─► the journal removes the entries
//
// A crash at any point leaves entries in the journal, in the segments, or in both. After a start
// the journal's entries above the mark come in again, and writeChunk skips those that the segments
// already have.

// WriteSegments writes committed entries to the active segment, syncs it, and lets the journal and
// the memory budget release them. It seals the segment if it is full or old enough, or if Seal or
// the argument seal asks for it. If it fails, appends are refused with ErrStorage until a later
// call succeeds. If another step uses the segments, it writes nothing, and returns the error of the
// last write.
func (p *Partition) WriteSegments(ctx context.Context, seal bool) error {
	if !p.begin() {
		return p.lastWriteError()
	}
	p.mu.Lock()
	p.sealWanted = p.sealWanted || seal
	p.writeWanted = false
	held := p.staleHeld
	p.mu.Unlock()
	var err error
	if !held {
		// Segments that a copy has replaced go first (see install).
		err = p.clearStale()
	}
	if err == nil {
		err = p.writePending(ctx)
	}
	if err == nil {
		err = p.sealIfDue()
	}
	if ctx.Err() == nil {
		// A canceled step says nothing about the disk.
		p.mu.Lock()
		p.storage, p.wroteMs = err, p.nowMs()
		p.mu.Unlock()
	}
	if err = errors.Join(err, p.release(), p.end()); err != nil {
		return fmt.Errorf("write segments of %s: %w", p.Name(), err)
	}
	return nil
}

func (p *Partition) lastWriteError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.storage == nil || p.closed {
		return nil
	}
	return fmt.Errorf("write segments of %s: %w", p.Name(), p.storage)
}

// writePending writes the entries that are committed and on this disk, in chunks.
func (p *Partition) writePending(ctx context.Context) error {
	if err := p.segments.Dead(); err != nil {
		return err
	}
	// Later entries wait for the next step. Otherwise a steady producer would keep this step from
	// releasing anything, and other partitions from their turn.
	p.mu.Lock()
	last := p.durable
	p.mu.Unlock()
	for {
		p.mu.Lock()
		chunk := p.tail.pendingTo(last, chunkBytesMax)
		p.mu.Unlock()
		if len(chunk) == 0 {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := p.writeChunk(chunk); err != nil {
			return err
		}
		p.advance(chunk)
	}
}

// writeChunk writes the entries of chunk that the segments do not have yet, and syncs them.
func (p *Partition) writeChunk(chunk []tailEntry) error {
	end, _, _ := p.segments.End()
	var entries []segment.Entry
	var size int64
	for i := range chunk {
		// After a crash segments may hold more than the mark says.
		if e := &chunk[i]; e.Index > end {
			entries = append(entries, segment.Entry{Index: e.Index, Term: e.Term, Data: e.Data})
			size += int64(len(e.Data))
		}
	}
	if len(entries) == 0 {
		return p.segments.Sync() // an earlier sync may have failed
	}
	if p.sealDue(size) {
		// The chunk does not fit, so it begins the next segment.
		if err := p.seal(); err != nil {
			return err
		}
	}
	if _, ok := p.segments.Active(); !ok {
		p.mu.Lock()
		p.activeSinceMs = p.nowMs()
		p.mu.Unlock()
	}
	if err := p.segments.Append(entries); err != nil {
		return err
	}
	return p.segments.Sync()
}

// advance applies chunk, whose entries are synced, to the stable state.
func (p *Partition) advance(chunk []tailEntry) {
	p.mu.Lock()
	s := &p.stable
	for i := range chunk {
		e := &chunk[i]
		switch {
		case isBatch(e.Data):
			if err := s.applyBatch(record.Batch(e.Data), e.Index, e.Term, e.atMs); err != nil {
				panic(fmt.Sprintf("partition: %s: apply entry %d again: %v", p.Name(), e.Index, err))
			}
		case isCommand(e.Data):
			c, err := decodeCommand(e.Data)
			if err != nil {
				panic(fmt.Sprintf("partition: %s: entry %d was checked when it came: %v", p.Name(), e.Index, err))
			}
			s.apply(c)
		}
		s.index, s.term = e.Index, e.Term
	}
	// Segments have committed entries only, so every marker in them counts.
	s.producers.txns.commit(s.next)
	s.producers.txns.forgetBefore(s.logStart)
	if p.closed {
		p.mu.Unlock()
		return
	}
	commands := commandBytes(chunk)
	bytes, next := p.tail.setWritten(len(chunk)), s.next
	p.mu.Unlock()
	p.cfg.Budget.written(p, next, bytes, commands)
}

// release gives the group a new mark: the journal may remove all entries up to it. If the shard is
// too busy, the next step tries again.
func (p *Partition) release() error {
	p.mu.Lock()
	if p.stable.index <= p.released || p.stopped != nil || p.closed {
		p.mu.Unlock()
		return nil
	}
	m := journal.CheckpointMark{Index: p.stable.index, Term: p.stable.term, Data: p.stable.encodeMark()}
	p.mu.Unlock()
	err := p.cfg.Host.Do(p.cfg.ID, func(g Group) { g.Release(m) })
	if errors.Is(err, multiraft.ErrBusy) {
		return nil
	}
	if err != nil {
		return p.asLog(err)
	}
	p.mu.Lock()
	p.released = max(p.released, m.Index)
	p.mu.Unlock()
	return nil
}

// sealDue reports whether the active segment must be sealed before so many more bytes are written:
// it is full or old, or Seal asked for it. A segment without records is never sealed.
func (p *Partition) sealDue(more int64) bool {
	in, ok := p.segments.Active()
	if !ok || in.Base == in.Next {
		return false
	}
	now := p.nowMs()
	p.mu.Lock()
	defer p.mu.Unlock()
	// Each seal writes a snapshot, for which no user has reserved space. So in the last space, any seal
	// waits if it costs more than it can free.
	snapshot := p.stable.producers.snapshotExcess()
	if snapshot > in.DiskBytes() && now-p.activeSinceMs < crowdedSealAge.Milliseconds() && p.cfg.LastSpace != nil && p.cfg.LastSpace() {
		return false
	}
	if more == 0 && p.sealWanted {
		return true
	}
	age := p.limitedSealAge()
	old := age > 0 && now-p.activeSinceMs >= age.Milliseconds()
	return old || in.DiskBytes()+more > p.settings.SegmentBytes && in.DiskBytes() >= segmentPerSnapshot*snapshot
}

// sealAge returns the age at which a topic's active segments are sealed; 0 or less for none.
func sealAge(s *topicconfig.Settings) time.Duration {
	if s.CleanupCompact {
		return min(s.SegmentAge, s.MaxCompactionLag) // only sealed segments are compacted
	}
	return s.SegmentAge
}

// sealIfDue seals the active segment if that is due. Otherwise there is nothing to seal, and a
// request for it is dropped.
func (p *Partition) sealIfDue() error {
	if p.sealDue(0) {
		return p.seal()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sealWanted = false
	return nil
}

// seal writes a snapshot of the producers, and then seals the active segment. After a crash in
// between, the snapshot is still right for its offset.
func (p *Partition) seal() error {
	end, _, next := p.segments.End()
	p.mu.Lock()
	if p.stable.index != end {
		// After a crash the segments may go further than the mark. Until the replay has caught up, the
		// state at their end is not known.
		p.mu.Unlock()
		return nil
	}
	data := encodeSnapshot(p.cfg.Identity, next, &p.stable.producers)
	p.mu.Unlock()
	if err := p.snapshots.write(&p.cfg, next, data); err != nil {
		return err
	}
	if err := p.segments.Roll(); err != nil {
		return err
	}
	p.mu.Lock()
	p.sealWanted = false
	p.mu.Unlock()
	if p.cfg.Sealed != nil {
		p.cfg.Sealed()
	}
	return nil
}

// Seal makes the next WriteSegments write what is committed, and seal the active segment. The
// topic's copy lag ends for these records, since the caller needs them in the bucket or off the
// disk. It does not block.
func (p *Partition) Seal() {
	p.mu.Lock()
	p.sealWanted, p.urgentEnd = true, max(p.urgentEnd, p.highWatermark)
	p.mu.Unlock()
	p.cfg.Wake()
}

// writeRetryMs is the pause after a failed write. On a full disk, thousands of partitions retry.
const writeRetryMs = 1000

// Due reports whether WriteSegments has something to do:
//   - at least so many bytes wait for it, or the oldest of them has waited for so long,
//   - the active segment is to be sealed,
//   - a follower waits for a RaftSnapshot,
//   - the shard was too busy for the last mark,
//   - the last write has failed, so that appends are refused,
//   - a copy has left segments to delete,
//   - the segments have failed, which WriteSegments then reports.
//
// A few entries without records are no reason: they stay in the journal until a follower needs
// them.
func (p *Partition) Due(bytes int64, age time.Duration) bool {
	pending := p.Pending()
	if pending.Writable && pending.Bytes > 0 && (pending.Bytes >= bytes || p.nowMs()-pending.OldestMs >= age.Milliseconds()) {
		return true
	}
	p.mu.Lock()
	waits := len(p.tail.entries) > p.tail.written
	wanted := (p.sealWanted && pending.Bytes > 0 || p.writeWanted && waits) || p.stable.index > p.released && p.stopped == nil ||
		p.stale != nil && !p.staleHeld || pending.Writable && p.tail.manyCommands()
	retry := p.storage != nil && (p.nowMs()-p.wroteMs >= writeRetryMs || p.nowMs() < p.wroteMs) // the clock may go back
	p.mu.Unlock()
	return wanted || retry || p.segments.Dead() != nil || p.sealDue(0)
}

// segmentInfos returns the segments that have records, oldest first.
func (p *Partition) segmentInfos() []segment.Info {
	var with []segment.Info
	for _, in := range p.segments.Segments() {
		if in.Base < in.Next {
			with = append(with, in)
		}
	}
	return with
}

// SealedSegment is a sealed segment on this disk. All of its entries are committed.
type SealedSegment struct {
	Base         record.Offset // first offset in it
	Next         record.Offset // exclusive end
	Bytes        int64         // of record batches
	MaxTimestamp int64         // ms since the Unix epoch
	Delayed      bool          // by remote.copy.lag.*: its upload is not due yet
	// Extents is the result of segment.Log.Extents.
	Extents []logio.Extent
}

// Sealed returns the sealed segments whose Next is above from, in order.
func (p *Partition) Sealed(from record.Offset) []SealedSegment {
	// The archive asks for each partition in each pass, and mostly there is none.
	if active, ok := p.segments.Active(); ok && active.Base <= from {
		return nil
	}
	infos := p.segmentInfos()
	p.mu.Lock()
	settings, urgentEnd, newer := p.settings, p.urgentEnd, p.tail.pendingBytes
	p.mu.Unlock()
	newer += sizes(infos).bytes
	var out []SealedSegment
	for _, in := range infos {
		if newer -= in.PayloadBytes; in.Sealed && in.Next > from {
			delayed := in.Base >= urgentEnd && settings.DelaysCopy(p.cfg.Now().Sub(time.UnixMilli(in.MaxTimestamp)), newer)
			out = append(out, SealedSegment{Base: in.Base, Next: in.Next, Bytes: in.PayloadBytes, MaxTimestamp: in.MaxTimestamp, Delayed: delayed,
				Extents: p.segments.Extents(in)})
		}
	}
	return out
}

// Marks returns the offsets, and whether this replica leads and its term is confirmed. What is
// committed by these offsets stays committed, but they may be old: Marks ignores that the other
// brokers are slow to answer (Host.Unconfirmed). Readers must not be served then, but the archive
// can continue. If it took each such moment for a lost lead, it would load all manifests and upload
// all tails again.
func (p *Partition) Marks() (o logio.Offsets, leading bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	confirmed := p.lead.Ready || p.cfg.Fault.ShowUnconfirmed
	// Several loops poll every replica. readable would format an error for each follower.
	return p.offsets(), !p.closed && p.lead.Leading && confirmed && p.stopped == nil
}
