package partition

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Repair of damaged segments. A damaged segment is written again, next to the old file: the sound
// chunks are copied from it, and the rest comes from other replicas or the bucket. Each batch that
// they send is checked against its CRC and the known leader epochs. If the header of the damaged
// chunk is sound, its checksum also shows whether the bytes are the same as before. Until the new
// segment replaces the old one, readers get the sound part, the bucket's copy, or an error that
// they retry.

// Corruption counts damage of segments. All partitions of a broker share one.
type Corruption struct {
	// Found and Repaired count segments. Removed counts those that were deleted here because the bucket
	// has them.
	Found, Repaired, Removed atomic.Int64
	// Checked are the bytes that Scrub has read.
	Checked atomic.Int64
}

// repairedSegment is a segment that was rewritten and waits to replace the damaged one.
type repairedSegment struct {
	rebuilt *segment.Replacement
	held    *pin
}

// Damaged returns the damaged segments that are known.
func (p *Partition) Damaged() []segment.Damage { return p.segments.Damaged() }

// Repair is one step of the repair of damaged segments. It may wait for other brokers and the
// bucket, and is called again until nothing is damaged. An error names the segment and what can be
// done. It has one caller.
func (p *Partition) Repair(ctx context.Context) error {
	if !p.beginAnew() {
		return nil
	}
	defer p.endAnew()
	// The last call may have rewritten a segment while another step used the segments. Put it in its
	// place first.
	if err := p.useRepaired(); err != nil {
		return err
	}
	var errs []error
	for _, d := range p.segments.Damaged() {
		if err := ctx.Err(); err != nil {
			return err
		}
		p.tellDamage(&d)
		if err := p.repair(ctx, d.Info); err != nil {
			errs = append(errs, fmt.Errorf("segment %s of %s, offsets [%d, %d), is damaged and no whole copy was reached: "+
				"bring back a broker that has a replica, or give the records up by DeleteRecords before offset %d: %w; found: %w",
				p.segments.Path(d.Info), p.Name(), d.Info.Base, d.Info.Next, d.Info.Next, err, d.Err))
		}
	}
	return errors.Join(errs...)
}

// tellDamage counts and logs each damaged segment once.
func (p *Partition) tellDamage(d *segment.Damage) {
	p.mu.Lock()
	known := p.told[d.Info.First]
	if p.told == nil {
		p.told = map[record.Index]bool{}
	}
	p.told[d.Info.First] = true
	p.mu.Unlock()
	if known {
		return
	}
	p.cfg.Corruption.Found.Add(1)
	p.cfg.Log.Error("segment is corrupt; repairing it from another replica or the bucket", "topic", p.cfg.Topic, "partition", p.cfg.ID.Partition,
		"offset", int64(d.Info.Base), "end", int64(d.Info.Next), "error", d.Err)
}

func (p *Partition) repair(ctx context.Context, in segment.Info) error {
	if !in.Sealed {
		return p.sealDamaged() // the next Repair finds it sealed
	}
	// Retention must not remove the segment before its new copy is in place: a crash would leave the
	// copy alone.
	held := p.hold()
	r, err := p.segments.Rebuild(in, func(s segment.MissingRange, to *segment.Refill) error { return p.refill(ctx, &s, to) })
	if r == nil {
		p.letGo(held)
		if err != nil && p.give(in) {
			// No replica has all of it, but the bucket does.
			return nil
		}
		return err
	}
	p.mu.Lock()
	p.repaired = &repairedSegment{r, held}
	p.mu.Unlock()
	return p.useRepaired()
}

// sealDamaged seals the active segment, since only sealed segments are rewritten.
func (p *Partition) sealDamaged() error {
	if !p.begin() {
		return nil
	}
	return errors.Join(p.seal(), p.end())
}

// useRepaired puts a rewritten segment in its place. If another step uses the segments, the next
// Repair does it.
func (p *Partition) useRepaired() error {
	p.mu.Lock()
	m := p.repaired
	p.mu.Unlock()
	if m == nil || !p.begin() {
		return nil
	}
	err := p.segments.Use(m.rebuilt)
	p.mu.Lock()
	p.repaired, p.told = nil, nil
	p.mu.Unlock()
	p.letGo(m.held)
	if err = errors.Join(err, p.end()); err != nil {
		return fmt.Errorf("replace a damaged segment of %s: %w", p.Name(), err)
	}
	p.cfg.Corruption.Repaired.Add(1)
	p.cfg.Log.Info("repaired corrupt segment", "topic", p.cfg.Topic, "partition", p.cfg.ID.Partition)
	return nil
}

// give deletes a damaged segment and those before it from this disk, if the bucket has all of them.
// Local retention does the same. give returns false if the bucket lacks some, or if somebody is
// reading them.
func (p *Partition) give(in segment.Info) bool {
	p.mu.Lock()
	may := p.settings.Tiered && p.remote != nil && in.Next <= p.marks.archived && in.Next <= p.stable.next
	if at, ok := p.pinned(); ok && at < in.Next {
		may = false
	}
	p.mu.Unlock()
	if !may || !p.begin() {
		return false
	}
	err := errors.Join(p.removeBefore(p.segmentInfos(), in.Next), p.end())
	if err != nil {
		p.cfg.Log.Warn("failed to remove a corrupt segment that is in the bucket", "topic", p.cfg.Topic, "partition", p.cfg.ID.Partition, "error", err)
		return false
	}
	p.cfg.Corruption.Removed.Add(1)
	p.cfg.Log.Warn("removed a corrupt local segment; reads use its copy in the bucket",
		"topic", p.cfg.Topic, "partition", p.cfg.ID.Partition, "offset", int64(in.Next))
	return true
}

// refill adds the entries of a damaged stretch from other replicas or, if they have none, from the
// bucket. The bucket may have only the first part of the stretch, which the replicas have deleted.
// The rest then comes from the replicas.
func (p *Partition) refill(ctx context.Context, s *segment.MissingRange, to *segment.Refill) error {
	r := rangeRepair{p: p, stretch: s, to: to, next: s.First}
	// Replicas first: they have entries of all kinds, the bucket has only record batches.
	errs := r.fromReplicas(ctx)
	if r.next == s.First {
		if err := r.fromBucket(ctx); err != nil {
			errs = append(errs, fmt.Errorf("bucket: %w", err))
		}
		if r.next > s.First {
			// The bucket has ended within the stretch. Replicas that have deleted its beginning can send the
			// rest.
			errs = append(errs, r.fromReplicas(ctx)...)
		}
	}
	if r.next > s.Last {
		return nil
	}
	return errors.Join(errs...)
}

// rangeRepair is a damaged stretch of a segment that is being copied from elsewhere.
type rangeRepair struct {
	p       *Partition
	stretch *segment.MissingRange
	to      *segment.Refill
	next    record.Index // first entry that is still missing
}

// add checks entries and adds them to the new segment.
func (r *rangeRepair) add(entries []segment.Entry) error {
	if err := r.p.checkCopied(batchesIn(entries)); err != nil {
		return err
	}
	if err := r.to.Add(entries); err != nil {
		return err
	}
	r.next = entries[len(entries)-1].Index + 1
	return nil
}

// addPiece checks what another replica's compaction has left, and adds the part that lies in the
// stretch.
func (r *rangeRepair) addPiece(piece *segment.CompactedRange) error {
	piece, err := clip(piece, r.to.End(), segment.Position{Index: r.stretch.Last, Next: r.stretch.Next})
	if err != nil {
		return err
	}
	if err := r.p.checkCopied(piece.Batches); err != nil {
		return err
	}
	if err := r.to.AddPiece(piece); err != nil {
		return err
	}
	r.next = piece.Last + 1
	return nil
}

// checkCopied checks batches that came from other brokers or the bucket.
func (p *Partition) checkCopied(batches [][]byte) error {
	if err := checkBatches(batches); err != nil {
		return err
	}
	_, err := p.checkEpochs(batches)
	return err
}

// checkBatches compares batches with their CRCs.
func checkBatches(batches [][]byte) error {
	for _, raw := range batches {
		b := record.Batch(raw)
		if len(b) < record.HeaderBytes {
			return fmt.Errorf("%w: batch of %d bytes", ErrCorrupt, len(b))
		}
		if err := b.Check(); err != nil {
			return fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
		}
	}
	return nil
}

// fromReplicas adds what other replicas have. Each continues where the one before it stopped.
func (r *rangeRepair) fromReplicas(ctx context.Context) (errs []error) {
	if r.p.cfg.Source == nil || r.p.cfg.Replicas == nil {
		return nil
	}
	for _, node := range r.p.cfg.Replicas() {
		if r.next > r.stretch.Last {
			break
		}
		if err := r.fromReplica(ctx, node); err != nil {
			errs = append(errs, fmt.Errorf("broker %d: %w", node, err))
		}
	}
	return errs
}

// fromReplica adds entries that a replica on another broker has.
func (r *rangeRepair) fromReplica(ctx context.Context, node int32) error {
	from := r.next
	stream, err := r.p.cfg.Source.Segments(ctx, node, r.p.cfg.ID, copyRequest{from: from, to: r.stretch.Last}.encode())
	if err != nil {
		return err
	}
	defer stream.Close() // only read
	begin, err := readFrame(stream)
	if err != nil {
		return err
	}
	if begin.kind != frameBegin || begin.first != from {
		// The other replica has deleted the entry that is needed next, so what it sends does not fit here.
		return fmt.Errorf("%w: entry %d is not on its disk", segment.ErrGap, from)
	}
	for {
		f, err := readFrame(stream)
		if err != nil {
			return err
		}
		switch f.kind {
		case frameEntries:
			if err := r.add(f.entries); err != nil {
				return err
			}
		case framePiece:
			if err := r.addPiece(&f.piece); err != nil {
				return err
			}
		case frameSeal: // segments may end elsewhere on the other replica
		case frameEnd:
			return nil
		default:
			return fmt.Errorf("%w: copy of segments: frame of kind %d in the middle", ErrCorrupt, f.kind)
		}
	}
}

// fromBucket adds the part of the stretch that the bucket has. The bucket stores batches without
// their Index. So this is possible only if the positions of the other entries (commands, empty
// entries) are known (Stretch.Others).
func (r *rangeRepair) fromBucket(ctx context.Context) error {
	s := r.stretch
	r.p.mu.Lock()
	remote, archived := r.p.remote, r.p.marks.archived
	r.p.mu.Unlock()
	end := min(s.Next, archived)
	notAll := fmt.Errorf("%w: it holds the log up to offset %d", logio.ErrOffsetOutOfRange, archived)
	if s.Base < s.Next && (remote == nil || end <= s.Base) {
		return notAll
	}
	m := entryMerger{next: s.First, others: s.Others}
	// Entries before the first batch.
	m.addOthers()
	for next := s.Base; next < end; {
		res, err := remote.Read(ctx, logio.ReadRequest{Offset: next, BytesMax: copyBytesGoal, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return err
		}
		if len(res.Batches) == 0 {
			return fmt.Errorf("it has no batch at offset %d", next)
		}
		for _, raw := range res.Batches {
			b := record.Batch(raw)
			if b.BaseOffset() != next || next >= end {
				// The bucket may return more than the stretch needs.
				break
			}
			if b.Compacted() {
				// A hole of compaction stands for any number of entries, so the batches would get the
				// wrong Index. A hole of a link is one entry.
				return fmt.Errorf("its batch at offset %d is compacted", next)
			}
			next = b.NextOffset()
			m.addBatch(b)
		}
		if len(m.entries) == 0 {
			return fmt.Errorf("it has no batch that begins at offset %d", next)
		}
		if err := r.add(m.entries); err != nil {
			return err
		}
		m.entries = nil
	}
	if len(m.entries) > 0 {
		if err := r.add(m.entries); err != nil {
			return err
		}
	}
	switch {
	case m.next == s.Last+1:
		return nil
	case end < s.Next:
		return notAll
	}
	return fmt.Errorf("entries between the batches of [%d, %d) are not known", s.Base, s.Next)
}

// entryMerger gives batches from the bucket their Index again, by placing them around the other
// entries, whose Index is known.
type entryMerger struct {
	next    record.Index // of the next entry
	others  []segment.Entry
	entries []segment.Entry
}

func (m *entryMerger) addBatch(b record.Batch) {
	m.entries = append(m.entries, segment.Entry{Index: m.next, Term: uint64(uint32(b.Epoch())), Data: b})
	m.next++
	m.addOthers()
}

// addOthers adds the other entries that follow at this position.
func (m *entryMerger) addOthers() {
	for len(m.others) > 0 && m.others[0].Index == m.next {
		m.entries, m.others = append(m.entries, m.others[0]), m.others[1:]
		m.next++
	}
}
