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

// wanted returns the offsets that each log had at a restore point.
func (plan *Plan) wanted(ctx context.Context, cfg *Config) (map[record.PartitionID]manifest.Span, error) {
	spans := cfg.point().Spans()
	// The first points after a restore lack the partitions whose leaders had not reported yet. These
	// were as that restore had left them.
	var fork Fork
	if err := getJSON(ctx, cfg.Store, forkKey(plan.Source), &fork); err != nil && !errors.Is(err, objstore.ErrNotFound) {
		return nil, err
	}
	for _, p := range fork.Partitions {
		topic, err := record.ParseTopicID(p.TopicID)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", forkKey(plan.Source), err)
		}
		id := record.PartitionID{Topic: topic, Partition: p.Partition}
		if _, ok := spans[id]; !ok {
			spans[id] = manifest.Span{Start: p.Start, End: p.End}
		}
	}
	return spans, nil
}

// Readable returns up to where Config.Extend can read the log, and move its end.
func (p *Partition) Readable() record.Offset { return p.whole.End }

// EndAt moves the end of a log that is restored to a past time, and finds the producer state from
// which to replay. end is the end of a batch, and not above Readable.
func (p *Partition) EndAt(ctx context.Context, store objstore.Store, end record.Offset) error {
	p.End, p.Snapshot, p.SnapshotAt = end, nil, min(p.whole.First(), end)
	for _, e := range slices.Backward(p.whole.Entries) {
		if e.Base >= end || e.Index == "" {
			continue
		}
		x, err := manifest.ReadIndex(ctx, store, &e)
		if err != nil {
			return err
		}
		// A state at the very end may be from a later time, when records had been deleted. It has
		// forgotten which of those were aborted.
		if len(x.ProducersAtEnd) > 0 && (e.Next() < end || e.Next() == end && !p.shortened) {
			p.Snapshot, p.SnapshotAt = x.ProducersAtEnd, e.Next()
			return nil
		}
		if len(x.ProducersAtBase) > 0 {
			p.Snapshot, p.SnapshotAt = x.ProducersAtBase, e.Base
			return nil
		}
	}
	return nil
}

// rewind ends all logs at the restore point, or where Config.Extend moves their ends.
func (plan *Plan) rewind(ctx context.Context, cfg Config) error {
	plan.NewestTail = cfg.point().Created
	if cfg.Extend != nil {
		if err := cfg.Extend(ctx, plan); err != nil {
			return fmt.Errorf("complete committed transactions: %w", err)
		}
	}
	return cfg.Each(ctx, len(plan.Partitions), func(ctx context.Context, i int) error {
		p := &plan.Partitions[i]
		r := &recovery{cfg: cfg, plan: plan}
		if err := r.truncate(ctx, p); err != nil {
			return fmt.Errorf("end %s-%d at offset %d: %w", p.Dir.Topic, p.Dir.ID.Partition, p.End, err)
		}
		return nil
	})
}

// truncate writes a manifest that ends at p.End. It neither names nor retires the objects with
// later records, so they stay in the bucket.
func (r *recovery) truncate(ctx context.Context, p *Partition) error {
	r.cfg.Work.limitCopy(p.Dir.ID, p.End)
	m := p.whole
	p.whole, p.Fork, p.Later = nil, p.End, int64(p.newest-p.End)
	m.Entries = slices.DeleteFunc(m.Entries, func(e manifest.Entry) bool { return e.Base >= p.End || p.End == p.LogStart })
	m.Epochs = slices.DeleteFunc(m.Epochs, func(h logio.EpochStart) bool { return h.Start >= p.End })
	m.End, m.StableTo = p.End, min(m.StableTo, p.End)
	w, err := r.writer(ctx, p, m)
	if err != nil {
		return err
	}
	// The last segment is copied if it has later records, or if its index may have a later state of
	// the producers (see EndAt).
	if n := len(m.Entries) - 1; n < 0 {
		p.Snapshot, p.SnapshotAt = nil, p.End
	} else if m.Entries[n].Next() > p.End || p.shortened {
		if m.Entries[n], err = r.cfg.Work.copySegment(ctx, r.cfg.Store, &m.Entries[n], p.End, r.cfg.Store, p.Dir, w.NextName()); err != nil {
			return err
		}
	}
	named := map[string]bool{}
	for _, e := range m.Entries {
		named[e.Key], named[e.Index] = true, true
	}
	m.Retired = slices.DeleteFunc(m.Retired, func(x manifest.Retired) bool {
		span, _ := manifest.ParseObjectKey(x.Key)
		return named[x.Key] || span.Last >= p.End
	})
	if err := writePaged(ctx, r.cfg.Store, p.Dir, w, m); err != nil {
		return err
	}
	p.Manifest, p.Epochs = w.Current().Number, m.Epochs
	return nil
}

// writer opens the manifests of a partition in the new incarnation. m is the manifest so far.
func (r *recovery) writer(ctx context.Context, p *Partition, m *manifest.Manifest) (*manifest.Writer, error) {
	p.writers++
	name := fmt.Sprintf("%s%d-%d-%d", manifest.RestoreWriter, r.plan.Layout.Incarnation, m.End, p.writers)
	return manifest.OpenWriter(ctx, manifest.WriterConfig{Store: r.cfg.Store, Dir: p.Dir, Epoch: p.FloorTerm, Name: name})
}

// pageEntries is how many entries a page gets, as in an archive.
const pageEntries = 256

// writePaged writes a copy of m, which has no pages, as the next manifest. It moves old entries to
// pages.
func writePaged(ctx context.Context, store objstore.Store, dir manifest.Dir, w *manifest.Writer, m *manifest.Manifest) error {
	m = m.Clone()
	for len(m.Entries) > 2*pageEntries {
		first, last := m.Entries[0], m.Entries[pageEntries-1]
		key := dir.Page(manifest.Range{Base: first.Base, Last: last.Last, Epoch: last.LastEpoch, Writer: w.NextName()})
		if err := manifest.PutNew(ctx, store, key, manifest.AppendPage(nil, dir.Layout.Header(), dir.ID, dir.Topic, m.Spill(pageEntries, key))); err != nil {
			return err
		}
	}
	now, err := store.Now(ctx)
	if err != nil {
		return err
	}
	return w.Write(ctx, m, now.UnixMilli())
}

// copySegment checks a segment and stores its batches below end as a segment in dir. The copy's
// index has the state of the producers at its base only. It holds the segment in memory.
func (w *Workspace) copySegment(ctx context.Context, from objstore.Store, e *manifest.Entry, end record.Offset,
	to objstore.Store, dir manifest.Dir, writer string,
) (manifest.Entry, error) {
	release, err := w.reserve(ctx, 2*e.Length) // the segment and its copy
	if err != nil {
		return *e, err
	}
	defer release()
	body, x, err := readSegment(ctx, from, e)
	if err != nil {
		return *e, err
	}
	builder := manifest.SegmentBuilder{Dir: dir, Base: e.Base, Limit: end}
	for b, err := range record.Batches(body) {
		if err == nil && b.BaseOffset() >= end {
			break
		}
		if err == nil {
			err = builder.Add(b)
		}
		if err != nil {
			return *e, fmt.Errorf("read %s: %w", e.Key, err)
		}
	}
	epochs := slices.DeleteFunc(x.Epochs, func(h logio.EpochStart) bool { return h.Start >= end })
	header, index, entry := builder.Finish(writer, manifest.Index{Epochs: epochs, ProducersAtBase: x.ProducersAtBase})
	entry.Generation = e.Generation
	if err := manifest.PutNew(ctx, to, entry.Key, slices.Concat(header, body[:entry.Length])); err != nil {
		return entry, err
	}
	return entry, manifest.PutNew(ctx, to, entry.Index, index)
}

// readSegment returns the batches of a segment, checked, and its index.
func readSegment(ctx context.Context, store objstore.Store, e *manifest.Entry) ([]byte, *manifest.Index, error) {
	x := &manifest.Index{}
	body, err := store.Get(ctx, e.Key, e.Position, e.Length)
	if err == nil && e.Index != "" {
		x, err = manifest.ReadIndex(ctx, store, e)
	}
	if err != nil {
		return nil, nil, err
	}
	if got := manifest.CRC(body); got != e.CRC {
		return nil, nil, fmt.Errorf("read %s: %w: CRC-32C is %08x, the manifest says %08x", e.Key, manifest.ErrCorrupt, got, e.CRC)
	}
	return body, x, nil
}
