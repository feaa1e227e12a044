package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A slow partition seals a small segment up to four times an hour, so that tail objects can be
// deleted (Tails.sealOld). That would be 70,000 objects a year. So neighboring small segments are
// merged in the bucket. The copy takes long, and must not delay uploads, so it has its own caller:
//
//	PrepareMerge   read the segments, store them as one, read that back   crash here: orphans
//	RunOnce        write a manifest that names it and retires the old     crash here: done, or not
//
// The merged object is an ordinary segment with the same batches. Readers with an older manifest
// use the old objects during the grace period, and load the newest manifest if they are gone.

const (
	// Segments of smallBytes and more are left alone: they are large enough for cold reads, and a
	// merge would upload them again.
	smallBytes = 2 << 20
	// mergedBytesMax bounds a merged object, and so the memory of a merge. mergedSegmentsMax bounds its
	// requests.
	mergedBytesMax    = 16 << 20
	mergedSegmentsMax = 64
	// defaultMergeSegments: see MergeLimits.Segments.
	defaultMergeSegments = 16
	// No merge begins while the manifest lists over retiredMax objects that wait for deletion. Each
	// upload writes that list again.
	retiredMax = 512
	// Until its commit, a merged object looks like an orphan. A merge that is older than mergeAgeMax
	// is dropped. Scrub deletes only orphans that are far older.
	mergeAgeMax = 30 * time.Minute
)

// MergeLimits bounds a merged segment. Retention deletes whole segments, so a merged one must not
// be larger than the topic's settings allow.
type MergeLimits struct {
	// Bytes bounds the size of its batches.
	Bytes int64
	// Span bounds the time from the newest record of the segment before it to its own newest one.
	Span time.Duration
	// Segments is how many small segments make a merge worthwhile; 0 is 16. A quarter of that, and at
	// least 2, are enough if no further one can join them.
	Segments int
	// SpareInherited leaves the segments of earlier incarnations alone, and those that a restore has
	// made. The restore points of these incarnations need them.
	SpareInherited bool
}

// merge is a stored segment that can replace its sources.
type merge struct {
	sources []manifest.Entry
	entry   manifest.Entry
	began   time.Time // by the store's clock
}

// PrepareMerge stores the next merged segment, if enough small ones exist and this broker leads the
// partition. It reports whether it did. The next RunOnce commits the merge. The Limiter treats a
// merge as any other upload.
//
// PrepareMerge belongs to one caller at a time, which may run at the same time as RunOnce. If a
// segment is missing or damaged, it returns the error once, and merges only later ones afterwards.
func (p *Partition) PrepareMerge(ctx context.Context, limits MergeLimits) (bool, error) {
	p.mu.Lock()
	m, waiting := p.current, p.merged != nil
	p.mu.Unlock()
	marks := p.cfg.Source.Marks()
	if m == nil || waiting || !marks.Leading || marks.CopyDisabled || len(m.Retired) > retiredMax {
		return false, nil
	}
	// Deleted records are not copied. Segments above Archived may still need a repair (announce).
	from := max(m.LogStart, marks.LogStart, p.mergeFrom)
	for i := range m.Entries {
		if e := &m.Entries[i]; limits.SpareInherited && p.cfg.Dir.Inherited(e.Key) {
			from = max(from, e.Next())
		}
	}
	sources := smallRun(m.Entries, from, marks.Archived, limits)
	if sources == nil || !p.cfg.Limiter.admit() {
		return false, nil
	}
	began, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return false, err
	}
	// One manifest has only one set of bytes for a range, so its number makes the name safe. With the
	// time in the name, a later try does not adopt an old orphan that a scrub is about to delete.
	entry, err := p.storeMerged(ctx, sources, manifest.MergedWriter(p.cfg.Name, m.Number, began))
	if errors.Is(err, errNoState) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("merge offsets %d to %d of %s-%d: %w",
			sources[0].Base, sources[len(sources)-1].Last, p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.merged = &merge{sources: sources, entry: entry, began: began}
	return true, nil
}

// MergedSince returns the exclusive end of the segment that has offset o, if a merge may have
// committed that segment after since. Otherwise it returns o. It is for readers that cannot load a
// newer manifest, such as a drill.
func MergedSince(ctx context.Context, store objstore.Store, dir manifest.Dir, o record.Offset, since time.Time) (record.Offset, error) {
	c := checker{store: store, dir: dir}
	m, err := c.newest(ctx)
	if err != nil || m == nil {
		return o, err
	}
	end := o
	err = c.walk(ctx, m, o, o+1, func(d Defect) error { return d.Err }, func(e *manifest.Entry) error {
		if began, ok := manifest.ReplacedAt(e.Key); ok && since.Sub(began) <= mergeAgeMax {
			end = e.Next()
		}
		return nil
	})
	return end, err
}

// smallRun returns the oldest neighbors within offsets [from, to) that are worth a merge, or nil.
func smallRun(entries []manifest.Entry, from, to record.Offset, limits MergeLimits) []manifest.Entry {
	bytesMax, enough := min(limits.Bytes, mergedBytesMax), limits.Segments
	if enough == 0 {
		enough = defaultMergeSegments
	}
	small := func(e *manifest.Entry) bool {
		return e.Kind == manifest.KindSegment && e.Generation == 0 && e.Index != "" && e.Aborted == "" &&
			e.Base >= from && e.Length < min(smallBytes, bytesMax/2)
	}
	for len(entries) > 0 && entries[len(entries)-1].Next() > to {
		entries = entries[:len(entries)-1]
	}
	// An entry has only its greatest timestamp. That of the entry before says when it begins, so the
	// first entry is never merged.
	for i := 1; i < len(entries); i++ {
		// Extend the run for as long as the next entry fits.
		end, size, oldest, newest := i, int64(0), entries[i-1].MaxTimestamp, entries[i-1].MaxTimestamp
		for ; end < len(entries) && end-i < mergedSegmentsMax; end++ {
			e := &entries[end]
			size, oldest, newest = size+e.Length, min(oldest, e.MaxTimestamp), max(newest, e.MaxTimestamp)
			gap := end > i && e.Base != entries[end-1].Next()
			// Clients choose the timestamps. As unsigned numbers, their difference cannot overflow.
			if !small(e) || gap || size > bytesMax || uint64(newest-oldest) > uint64(max(0, limits.Span.Milliseconds())) {
				break
			}
		}
		complete := end < len(entries)
		if n := end - i; n >= enough || complete && n >= max(2, enough/4) {
			return entries[i:end]
		}
	}
	return nil
}

// errNoState: the first segment has no state of producers, so a restore needs that of the next.
var errNoState = errors.New("segment has no state of producers")

// storeMerged stores the batches of sources as one segment with its index, and reads both back.
// After the merge they may be the only copy of their records.
func (p *Partition) storeMerged(ctx context.Context, sources []manifest.Entry, writer string) (manifest.Entry, error) {
	first, last := &sources[0], &sources[len(sources)-1]
	atBase, err := manifest.ReadIndex(ctx, p.cfg.Store, first)
	if err == nil && len(atBase.ProducersAtBase) == 0 {
		err = errNoState
	}
	if err != nil {
		return manifest.Entry{}, p.skip(first, err)
	}
	// A snapshot can have 30 MB, and a view would keep the other one of its index, too.
	producersAtBase := bytes.Clone(atBase.ProducersAtBase)
	atEnd, err := manifest.ReadIndex(ctx, p.cfg.Store, last)
	if err != nil {
		return manifest.Entry{}, p.skip(last, err)
	}
	b := manifest.SegmentBuilder{Dir: p.cfg.Dir, Base: first.Base, Limit: last.Next()}
	var held [][]byte
	for i := range sources {
		batches, err := p.readSegment(ctx, &sources[i], &b)
		if err != nil {
			return manifest.Entry{}, p.skip(&sources[i], err)
		}
		held = append(held, batches...)
	}
	return p.putChecked(ctx, &b, held, writer, manifest.Index{
		Epochs: atEnd.Epochs, ProducersAtBase: producersAtBase, ProducersAtEnd: bytes.Clone(atEnd.ProducersAtEnd),
	})
}

// putChecked stores a segment that is held in memory and its index, and reads both back.
func (p *Partition) putChecked(ctx context.Context, b *manifest.SegmentBuilder, batches [][]byte, writer string, x manifest.Index) (manifest.Entry, error) {
	header, index, entry := b.Finish(writer, x)
	stream := heldBody(header, batches, &entry)
	p.cfg.Limiter.charge(entry.Length)
	if err := manifest.PutNewStream(ctx, p.cfg.Store, entry.Key, stream); err != nil {
		return entry, err
	}
	if err := manifest.PutNew(ctx, p.cfg.Store, entry.Index, index); err != nil {
		return entry, err
	}
	same, err := stream.Matches(ctx, func(offset, length int64) ([]byte, error) { return p.cfg.Store.Get(ctx, entry.Key, offset, length) })
	if err != nil {
		return entry, fmt.Errorf("read back %s: %w", entry.Key, err)
	}
	stored, err := p.cfg.Store.Get(ctx, entry.Index, 0, -1)
	if err != nil {
		return entry, fmt.Errorf("read back %s: %w", entry.Index, err)
	}
	if !same || !bytes.Equal(stored, index) {
		return entry, fmt.Errorf("read back %s: %w: the store returns other bytes than were sent", entry.Key, manifest.ErrCorrupt)
	}
	return entry, nil
}

// readSegment returns the checked batches of an entry, and adds them to b.
func (p *Partition) readSegment(ctx context.Context, e *manifest.Entry, b *manifest.SegmentBuilder) ([][]byte, error) {
	data, err := p.cfg.Store.Get(ctx, e.Key, e.Position, e.Length)
	if err != nil {
		return nil, err
	}
	// Unlike the checksums of the batches, that of the entry also covers their offsets and epochs.
	if sum := manifest.CRC(data); sum != e.CRC || int64(len(data)) != e.Length {
		return nil, fmt.Errorf("%w: %s has %d bytes with CRC-32C %08x, the manifest says %d with %08x",
			manifest.ErrCorrupt, e.Key, len(data), sum, e.Length, e.CRC)
	}
	batches, err := manifest.SplitBatches(data)
	for i := 0; i < len(batches) && err == nil; i++ {
		err = b.Add(batches[i])
	}
	if err == nil && b.Next() != e.Next() {
		err = fmt.Errorf("%w: its batches end at offset %d, the manifest says %d", manifest.ErrCorrupt, b.Next(), e.Next())
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", e.Key, err)
	}
	return batches, nil
}

// skip makes later merges begin after e, if err will not go away. It returns err.
func (p *Partition) skip(e *manifest.Entry, err error) error {
	for _, lasting := range []error{errNoState, objstore.ErrNotFound, manifest.ErrCorrupt, record.ErrCorrupt} {
		if errors.Is(err, lasting) {
			p.mergeFrom = e.Next()
		}
	}
	return err
}

// commitMerge writes a manifest with the merge that PrepareMerge has stored, if there is one. It
// tries once: after an error the objects are orphans, unless the manifest was written.
func (p *Partition) commitMerge(ctx context.Context, marks SourceState) error {
	p.mu.Lock()
	m := p.merged
	p.mu.Unlock()
	if m == nil {
		return nil
	}
	// Until the new manifest is published, PrepareMerge would choose the same segments again.
	defer p.dropMerge()
	next := p.w.Current().Clone()
	// Retention, a repair, a new page or another leader may have changed the entries since.
	i := slices.Index(next.Entries, m.sources[0])
	end := i + len(m.sources)
	if i < 0 || end > len(next.Entries) || !slices.Equal(next.Entries[i:end], m.sources) {
		return nil
	}
	if err := checkStored(ctx, p.cfg.Store, &m.entry); err != nil {
		return err
	}
	now, err := p.cfg.Store.Now(ctx)
	if err != nil || now.Sub(m.began) > mergeAgeMax {
		return err
	}
	if err := next.Merge(i, end, m.entry, now.UnixMilli()); err != nil {
		return fmt.Errorf("archive %s-%d: %w", p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
	}
	next.Forget(p.deleted)
	if err := p.commit(ctx, next, marks, false, now.UnixMilli()); err != nil {
		return err
	}
	p.deleted = nil
	return nil
}

// dropMerge forgets the prepared merge.
func (p *Partition) dropMerge() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.merged = nil
}
