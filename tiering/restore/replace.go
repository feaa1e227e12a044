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

// Replacing markers in a restored log. No offset changes, and no object of the source:
//
//	before    ├── segment ──┼── commit ──┼── segment ──┤
//	after     ├── segment ──┼── abort ───┼─── copy ────┤
//
// The later segments are copied, too, because the producer state in their indexes does not list
// the transaction as aborted.

// Aborted describes the transactions of one producer in one partition that were committed and that
// a restore has aborted. Their records are between the offsets First and End (exclusive), among
// those of other producers.
type Aborted struct {
	Topic        string        `json:"topic"`
	Partition    int32         `json:"partition"`
	ProducerID   int64         `json:"producer_id"`
	First        record.Offset `json:"first"`
	End          record.Offset `json:"end"`
	Transactions int           `json:"transactions"`
}

// abortedList is the object that tells a later restore what this one has decided: Plan.Aborted for
// its report (losses.go), and its Plan.JudgedProducerEnd and Plan.WholeBefore.
type abortedList struct {
	Parts             []Aborted                   `json:"parts"`
	JudgedProducerEnd int64                       `json:"judged_producer_end,omitempty"`
	Whole             map[int64]logio.TxnPosition `json:"whole,omitempty"`
}

func abortedKey(l manifest.Layout) string { return l.Prefix() + "aborted" }

func (plan *Plan) storeAborted(ctx context.Context, cfg Config) error {
	list := abortedList{plan.Aborted, plan.JudgedProducerEnd, plan.Whole}
	if plan.EndsProducers {
		list.JudgedProducerEnd = plan.NextProducerID
	}
	if len(list.Parts)+len(list.Whole) == 0 && list.JudgedProducerEnd == 0 {
		return nil
	}
	if err := manifest.PutNew(ctx, cfg.Store, abortedKey(plan.Layout), encodeJSON(list)); err != nil {
		return fmt.Errorf("store which transactions the restore has aborted: %w", err)
	}
	return nil
}

// readAborted returns what the restore that made the source has decided, the zero value if there
// was none.
func (plan *Plan) readAborted(ctx context.Context, cfg Config) (before abortedList, _ error) {
	err := getJSON(ctx, cfg.Store, abortedKey(plan.Source), &before)
	switch {
	case errors.Is(err, manifest.ErrCorrupt):
		return before, fmt.Errorf("%w; if it stays so, delete it: it only says which transactions an earlier restore has decided", err)
	case errors.Is(err, objstore.ErrNotFound):
		return before, nil
	}
	return before, err
}

// Replace replaces batches of restored logs. with has the new batches of each partition by their
// offsets; each has as many offsets as the old one. Only Config.Markers may call it.
func (plan *Plan) Replace(ctx context.Context, cfg Config, with map[record.PartitionID]map[record.Offset]record.Batch) error {
	return cfg.Each(ctx, len(plan.Partitions), func(ctx context.Context, i int) error {
		p := &plan.Partitions[i]
		if len(with[p.Dir.ID]) == 0 {
			return nil
		}
		r := &recovery{cfg: cfg, plan: plan}
		if err := r.replace(ctx, p, with[p.Dir.ID]); err != nil {
			return fmt.Errorf("abort transactions in %s-%d: %w", p.Dir.Topic, p.Dir.ID.Partition, err)
		}
		return nil
	})
}

// replace writes the next manifest of a log, in which copies replace all segments from the first
// changed one on.
func (r *recovery) replace(ctx context.Context, p *Partition, with map[record.Offset]record.Batch) error {
	from := p.End
	for at := range with { // a minimum, so the order does not matter
		from = min(from, at)
	}
	r.cfg.Work.limitCopy(p.Dir.ID, from)
	reader := manifest.NewReader(r.cfg.Store, p.Dir)
	if err := reader.Load(ctx); err != nil {
		return err
	}
	m := reader.Current().Clone()
	var segments, others []string // to retire
	for n := len(m.Pages) - 1; n >= 0 && m.Pages[n].Last >= from; n-- {
		entries, err := manifest.ReadPage(ctx, r.cfg.Store, m.Pages[n])
		if err != nil {
			return err
		}
		others = append(others, m.Pages[n].Key)
		m.Pages, m.Entries = m.Pages[:n], append(entries, m.Entries...)
	}
	w, err := r.writer(ctx, p, m)
	if err != nil {
		return err
	}
	for i, e := range m.Entries {
		if e.Next() <= from {
			continue
		}
		m.Entries[i], err = r.cfg.Work.copyReplacing(ctx, r.cfg.Store, &e, with, e.Base <= from, p.Dir, w.NextName())
		if err != nil {
			return err
		}
		segments, others = append(segments, e.Key), append(others, e.Index)
	}
	now, err := r.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	// A restore to a past time uses a retired segment if its index follows it (retiredSegments).
	// These have the old markers, so their indexes come first.
	for _, key := range slices.Concat(others, segments) {
		if key != "" {
			m.Retired = append(m.Retired, manifest.Retired{Key: key, Since: now.UnixMilli()})
		}
	}
	if err := writePaged(ctx, r.cfg.Store, p.Dir, w, m); err != nil {
		return err
	}
	p.Manifest, p.Snapshot = w.Current().Number, nil
	return r.snapshot(ctx, p, m)
}

// copyReplacing stores a copy of a segment in dir, in which the batches of with replace those at
// the same offsets. first says that no batch before the segment changes, so that the producer state
// at its base stays true.
func (w *Workspace) copyReplacing(ctx context.Context, store objstore.Store, e *manifest.Entry, with map[record.Offset]record.Batch,
	first bool, dir manifest.Dir, writer string,
) (manifest.Entry, error) {
	release, err := w.reserve(ctx, 2*e.Length) // the segment and its copy
	if err != nil {
		return *e, err
	}
	defer release()
	body, x, err := readSegment(ctx, store, e)
	if err != nil {
		return *e, err
	}
	builder := manifest.SegmentBuilder{Dir: dir, Base: e.Base, Limit: e.Next()}
	parts := [][]byte{nil} // the header comes first
	for b, err := range record.Batches(body) {
		if err == nil {
			if other := with[b.BaseOffset()]; other != nil {
				other.SetBaseOffset(b.BaseOffset())
				other.SetEpoch(b.Epoch())
				b = other
			}
			err = builder.Add(b)
		}
		if err != nil {
			return *e, fmt.Errorf("read %s: %w", e.Key, err)
		}
		parts = append(parts, b)
	}
	state := manifest.Index{Epochs: x.Epochs}
	if first {
		state.ProducersAtBase = x.ProducersAtBase
	}
	header, index, entry := builder.Finish(writer, state)
	parts[0], entry.Generation = header, e.Generation
	if err := manifest.PutNew(ctx, store, entry.Key, slices.Concat(parts...)); err != nil {
		return entry, err
	}
	return entry, manifest.PutNew(ctx, store, entry.Index, index)
}
