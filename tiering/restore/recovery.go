package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Recovery of one partition from the source incarnation.
//
//	manifest      ├──── segments ────┤ End
//	tail objects              ├──────┼────┼────┤   ├────┤ behind a gap: left out, reported as Behind
//	new segments                     ├─────────┤ end of the restored log
//
// The old segments stay where they are: the new incarnation's manifest names them by their full
// keys.

// recovery restores one partition.
type recovery struct {
	cfg         Config
	plan        *Plan
	dir         manifest.Dir // in the source
	maxProducer int64
	tail        *tailLog // nil once the log is restored
	// later is set in a restore to a past time only.
	later *successors
}

// run makes the partition's part of the plan from its newest manifest and its tail extents.
func (r *recovery) run(ctx context.Context) (Partition, error) {
	reader := manifest.NewReader(r.cfg.Store, r.dir)
	err := reader.Load(ctx)
	if err != nil && !errors.Is(err, objstore.ErrNotFound) {
		return Partition{}, err
	}
	// A partition without a manifest has no sealed segment yet. All that the bucket has of it is in
	// tail objects.
	m := &manifest.Manifest{Topic: r.dir.Topic, Partition: r.dir.ID, MaxProducerID: -1}
	if err == nil {
		m = reader.Current().Clone()
	}
	if err := r.tail.dropLost(ctx, m); err != nil {
		return Partition{}, err
	}
	extents := r.tail.extents
	// Read from the source, write to the new incarnation.
	to := r.dir
	to.Layout = r.plan.Layout
	p := Partition{Dir: to, FloorTerm: floor(m, extents), Began: began(extents), openUntil: r.tail.openUntil,
		Compacted: compacted(m), Acked: r.tail.acked(m)}
	// Records may have been deleted after the last manifest was written.
	for _, x := range extents {
		m.LogStart = max(m.LogStart, x.LogStart)
	}
	pieces, end, err := r.tail.after(ctx, m, noLimit)
	if err != nil {
		return p, err
	}
	// A damaged extent matters only if the log ends where it would have continued. Elsewhere segments
	// or other tail objects have its records. Ending the log here loses records, so an operator has to
	// decide.
	for _, x := range extents {
		if x.damage != nil && x.Base <= end && end < x.Next && !r.cfg.EndAtDamage {
			return p, fmt.Errorf("%w; %w: this log then ends at offset %d, others have all", x.damage, errTailDamage, end)
		}
		p.Behind = max(p.Behind, x.Next)
	}
	archived := len(m.Entries)
	m.StableTo = stableTo(m, extents, end)
	if err := r.write(ctx, &p, m, func(w *manifest.Writer) error { return r.copyTail(ctx, &p, m, w, pieces) }); err != nil {
		return p, err
	}
	for _, e := range m.Entries[archived:] {
		p.Copies = append(p.Copies, e.Key, e.Index)
	}
	for _, x := range pieces {
		p.TailBytes += x.Length
		p.TailRecords += int64(x.Next - x.Base)
	}
	r.maxProducer = m.MaxProducerID
	p.LogStart, p.End, p.Manifest, p.Epochs = m.LogStart, m.End, m.Number, m.Epochs
	p.Fork = p.End
	// Nothing is missing: the log has all that the tail objects have.
	if p.Behind <= p.End {
		p.Behind = 0
	}
	if p.Acked <= p.End {
		p.Acked = 0
	}
	return p, r.snapshot(ctx, &p, m)
}

// floor returns a term that is higher than every epoch seen. termGap leaves room for terms of which
// nothing reached the bucket.
func floor(m *manifest.Manifest, extents []extent) record.LeaderEpoch {
	top := m.Epoch
	// A leader archives no records of a higher epoch than its own, so m.Epoch is the highest already.
	// This loop protects clients if an archive breaks that rule.
	for _, h := range m.Epochs {
		top = max(top, h.Epoch)
	}
	for _, x := range extents {
		top = max(top, x.Epoch)
	}
	return top + termGap
}

// stableTo returns Manifest.StableTo for a log that continues m up to end. The last stable offset
// of an extent counts only if the log has all that was acked by then, and so all the markers.
func stableTo(m *manifest.Manifest, extents []extent, end record.Offset) record.Offset {
	stable := m.StableTo
	for _, x := range extents {
		if x.HighWatermark <= end {
			stable = max(stable, x.LastStable)
		}
	}
	return min(stable, end)
}

// end appends transaction markers to a log of the new incarnation. Their epoch is FloorTerm: it is
// higher than that of every record, and lower than that of every new leader.
func (r *recovery) end(ctx context.Context, p *Partition, markers [][]byte) error {
	reader := manifest.NewReader(r.cfg.Store, p.Dir)
	if err := reader.Load(ctx); err != nil {
		return err
	}
	m := reader.Current().Clone()
	next := m.End
	// The markers have neither offset nor epoch yet. They follow the last record.
	for _, raw := range markers {
		b := record.Batch(raw)
		b.SetBaseOffset(next)
		b.SetEpoch(p.FloorTerm)
		next = b.NextOffset()
	}
	object := slices.Concat(make([]byte, headerBytes(p.Dir)), slices.Concat(markers...))
	if err := r.write(ctx, p, m, func(w *manifest.Writer) error { return r.store(ctx, p, m, w, object) }); err != nil {
		return err
	}
	p.End, p.Manifest, p.Epochs = m.End, m.Number, m.Epochs
	return nil
}

// write lets add store segments in the new incarnation, and then writes the partition's next
// manifest there. m is the manifest so far, in either incarnation.
func (r *recovery) write(ctx context.Context, p *Partition, m *manifest.Manifest, add func(*manifest.Writer) error) error {
	name := fmt.Sprintf("%s%d-%d", manifest.RestoreWriter, r.plan.Layout.Incarnation, m.End)
	w, err := manifest.OpenWriter(ctx, manifest.WriterConfig{Store: r.cfg.Store, Dir: p.Dir, Epoch: p.FloorTerm, Name: name})
	if err != nil {
		return err
	}
	if err := add(w); err != nil {
		return err
	}
	// All records were deleted. The log continues, empty, at its start.
	if m.LogStart > m.End {
		m.End = m.LogStart
	}
	now, err := r.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	// Archives already write manifests for which the next two steps change nothing. They protect the
	// restored log from a manifest that says more than its segments hold.
	m.StableTo = min(m.StableTo, m.End)
	// Epochs that begin at the end have no record in the restored log.
	m.Epochs = slices.DeleteFunc(m.Epochs, func(h logio.EpochStart) bool { return h.Start >= m.End })
	return w.Write(ctx, m, now.UnixMilli())
}

// headerBytes returns the size of the header of each segment in a folder.
func headerBytes(dir manifest.Dir) int64 {
	_, header := dir.Announce(logio.Extent{}, "")
	return int64(len(header))
}

// store stores one segment, and appends its entry to m. object has room for the header, followed by
// at least one batch.
func (r *recovery) store(ctx context.Context, p *Partition, m *manifest.Manifest, w *manifest.Writer, object []byte) error {
	body := object[headerBytes(p.Dir):]
	builder := manifest.SegmentBuilder{Dir: p.Dir, Base: record.Batch(body).BaseOffset(), Limit: noLimit}
	for b, err := range record.Batches(body) {
		if err == nil {
			err = builder.Add(b)
		}
		if err != nil {
			return err
		}
		m.Epochs = extendEpochs(m.Epochs, b)
	}
	header, index, entry := builder.Finish(w.NextName(), manifest.Index{Epochs: m.Epochs})
	copy(object, header)
	// Both objects are stored before the manifest that names them.
	if err := manifest.PutNew(ctx, r.cfg.Store, entry.Key, object); err != nil {
		return err
	}
	if err := manifest.PutNew(ctx, r.cfg.Store, entry.Index, index); err != nil {
		return err
	}
	return m.Append(entry)
}

// extendEpochs adds the epoch of b, if that is newer than the history h.
func extendEpochs(h []logio.EpochStart, b record.Batch) []logio.EpochStart {
	if n := len(h); n == 0 || h[n-1].Epoch < b.Epoch() {
		return append(slices.Clone(h), logio.EpochStart{Epoch: b.Epoch(), Start: b.BaseOffset()})
	}
	return h
}

// snapshot finds the newest producer state that a segment's index has. The broker replays the
// batches from there to the end.
//
// If records were deleted before they were uploaded, there is a gap between two entries. What
// producers wrote in the gap is not known, so no state from before it may be used: the replay
// begins after the gap.
func (r *recovery) snapshot(ctx context.Context, p *Partition, m *manifest.Manifest) error {
	next := m.End
	for i := len(m.Entries) - 1; i >= 0; i-- {
		e := &m.Entries[i]
		// There is a gap above this entry. The replay begins after it.
		if e.Next() != next {
			p.SnapshotAt = next
			return nil
		}
		next = e.Base
		// The copies of tail batches have no state.
		if e.Index == "" || slices.Contains(p.Copies, e.Index) {
			continue
		}
		x, err := manifest.ReadIndex(ctx, r.cfg.Store, e)
		if err != nil {
			return err
		}
		// The state at the segment's end needs less replay than the state at its base.
		if len(x.ProducersAtEnd) > 0 {
			p.Snapshot, p.SnapshotAt = x.ProducersAtEnd, e.Next()
			return nil
		}
		if len(x.ProducersAtBase) > 0 {
			p.Snapshot, p.SnapshotAt = x.ProducersAtBase, e.Base
			return nil
		}
	}
	// No index has a state. The replay begins with the first record in the bucket.
	p.SnapshotAt = m.First()
	return nil
}
