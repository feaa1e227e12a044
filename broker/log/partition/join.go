package partition

import (
	"context"
	"slices"

	"tidewater/broker/log/segment"
	"tidewater/internal/cleaner"
	"tidewater/internal/record"
)

// joinedSpans limits how much longer records stay in a merged segment, which retention deletes as a
// whole: at most retention.ms / joinedSpans.
const joinedSpans = 16

// Join merges several adjacent segments that compaction has left small, if there are any. Each
// segment has two files, and a start reads the index of each. Join has the same caller as Compact.
func (p *Partition) Join(ctx context.Context, c *Compaction) error {
	if !p.beginAnew() {
		return nil
	}
	defer p.endAnew()
	r := compaction{Compaction: c, p: p}
	infos := r.begin()
	from, to := cleaner.Join(r.parts(infos), &r.rules)
	if to == 0 {
		return nil
	}
	if err := r.join(ctx, infos[from].First, infos[to-1].Last); err != nil {
		return r.failed(err)
	}
	return nil
}

// join merges the segments that have the entries from first to last.
func (r *compaction) join(ctx context.Context, first, last record.Index) error {
	held := r.p.hold()
	defer r.p.letGo(held)
	// The run may include segments without records, which begin does not return.
	run := slices.DeleteFunc(r.p.segments.Segments(), func(in segment.Info) bool { return in.First < first || in.Last > last })
	if len(run) == 0 || run[0].First != first || run[0].Next <= held.next {
		return nil // retention has deleted some of them
	}
	cleaned := segment.CompactionProgress{To: run[len(run)-1].Next}
	for _, in := range run {
		cleaned.AtMs = max(cleaned.AtMs, in.Cleaned.AtMs)
		cleaned.Tombstones += in.Cleaned.Tombstones
	}
	used, err := r.rewrite(ctx, run, func(b record.Batch) (record.Batch, error) {
		if b.Hole() {
			return nil, nil // adjacent holes become one
		}
		return b, nil
	}, func() segment.CompactionProgress { return cleaned })
	if !used || err != nil {
		return err
	}
	r.Joined.Add(int64(len(run)))
	return r.use(ctx, r.p.pruneSnapshots)
}
