package restore

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The log of a partition at a past time. A log only grows at its end and shrinks at its start, so
// the past log is made of the objects of the present one, and of those that were retired since:
//
//	restore point            ├───────────────────────────────┤
//	retired segments     ├───────┼───────┤
//	newest manifest                      ├───────┼───────────────┼───────┤
//	tail objects                                                      ├──┼──┼──┤
//	manifest 1           ├───────┼───────┼───────┼───────────────┼───────┼─────┤
//	manifest 2           ├───────┼───────┼───────┼─── copy ──┤ End
//
// Manifest 1 has the later records too, because they say how the transactions ended that were open
// at the time (Config.Extend). Manifest 2 ends the log (rewind.go).

// pastLog is the log that a recovery puts together.
type pastLog struct {
	*recovery
	m       *manifest.Manifest // has no pages
	current []manifest.Entry   // of the source's newest manifest
	retired []manifest.Entry   // segments that it lists as retired; only keys and offsets are known
	sizes   map[string]int64   // of the objects in the folders that were listed
	listed  map[string]bool
}

// past is run for a restore to a past time. want are the offsets that the log had then.
func (r *recovery) past(ctx context.Context, want manifest.Span) (Partition, error) {
	reader := manifest.NewReader(r.cfg.Store, r.dir)
	now := &manifest.Manifest{MaxProducerID: -1}
	if err := reader.Load(ctx); err == nil {
		now = reader.Current()
	} else if !errors.Is(err, objstore.ErrNotFound) {
		return Partition{}, err
	}
	// The old cluster may still run, and delete any object of this topic at any moment.
	if r.later.deleting[manifest.TopicFolder(r.dir.Topic, r.dir.ID.Topic)] {
		now = &manifest.Manifest{Epoch: now.Epoch, MaxProducerID: now.MaxProducerID}
	}
	if err := r.tail.dropLost(ctx, now); err != nil {
		return Partition{}, err
	}
	l := &pastLog{recovery: r, sizes: map[string]int64{}, listed: map[string]bool{}}
	l.m = &manifest.Manifest{Topic: r.dir.Topic, Partition: r.dir.ID, LogStart: want.Start, End: want.Start,
		MaxProducerID: now.MaxProducerID, Epochs: slices.Clone(now.Epochs), Retired: slices.Clone(now.Retired)}
	if err := l.find(ctx, now, want); err != nil {
		return Partition{}, err
	}
	to := r.dir
	to.Layout = r.plan.Layout
	p := Partition{Dir: to, FloorTerm: floor(now, l.tail.extents), Began: began(l.tail.extents), openUntil: l.tail.openUntil,
		Compacted: compacted(now), whole: l.m, shortened: now.LogStart > want.Start}
	w, err := r.writer(ctx, &p, l.m)
	if err != nil {
		return p, err
	}
	if err := l.join(ctx, &p, w, want); err != nil {
		return p, err
	}
	r.maxProducer = l.m.MaxProducerID
	p.LogStart, p.newest, l.m.StableTo = l.m.LogStart, l.m.End, stableTo(now, l.tail.extents, l.m.End)
	for _, x := range l.tail.extents {
		p.newest = max(p.newest, x.Next)
	}
	p.newest = max(p.newest, now.End)
	if err := writePaged(ctx, r.cfg.Store, p.Dir, w, l.m); err != nil {
		return p, err
	}
	return p, p.EndAt(ctx, r.cfg.Store, min(want.End, l.m.End))
}

// find collects the segments that still exist and have offsets from the wanted start on.
func (l *pastLog) find(ctx context.Context, now *manifest.Manifest, want manifest.Span) error {
	named, err := namedSegments(ctx, l.cfg.Store, now)
	if err != nil {
		return err
	}
	retired := retiredSegments(now.Retired)
	// The source may have compacted more since checkPast.
	if err := checkCompaction(now, slices.Concat(named, retired), l.cfg.point(), want); err != nil {
		return err
	}
	retired = withoutReplaced(retired, named)
	// The source's tail objects are deleted after a grace period. Its successor has their records.
	if !l.later.deleting[manifest.TopicFolder(l.dir.Topic, l.dir.ID.Topic)] {
		retired = append(retired, l.later.copies[l.dir.ID]...)
	}
	// A merged segment comes before the small ones that it has replaced.
	slices.SortStableFunc(retired, func(a, b manifest.Entry) int { return cmp.Or(cmp.Compare(a.Base, b.Base), cmp.Compare(b.Last, a.Last)) })
	for _, e := range slices.Concat(retired, named) {
		if e.Next() <= want.Start {
			continue
		}
		if ok, err := l.exist(ctx, e.Key, e.Index); err != nil {
			return err
		} else if ok && e.Length == 0 {
			l.retired = append(l.retired, e)
		} else if ok {
			l.current = append(l.current, e)
		}
	}
	return nil
}

// retiredSegments returns the segments in a list of retired objects. A manifest retires a segment
// and its index one after the other.
func retiredSegments(list []manifest.Retired) (segments []manifest.Entry) {
	for i := 0; i+1 < len(list); i++ {
		r, kind := manifest.ParseObjectKey(list[i].Key)
		x, next := manifest.ParseObjectKey(list[i+1].Key)
		if kind == "segment" && next == "index" && x.Base == r.Base && x.Last == r.Last {
			segments = append(segments, manifest.Entry{Kind: manifest.KindSegment, Key: list[i].Key,
				Index: list[i+1].Key, Base: r.Base, Last: r.Last, LastEpoch: r.Epoch})
		}
	}
	return segments
}

// exist reports whether the bucket has all of the objects. It lists each folder once.
func (l *pastLog) exist(ctx context.Context, keys ...string) (bool, error) {
	for _, key := range keys {
		if key == "" {
			continue
		}
		folder := key[:strings.LastIndexByte(key, '/')+1]
		for after := ""; !l.listed[folder]; {
			page, err := l.cfg.Store.List(ctx, folder, after, 0)
			if err != nil {
				return false, fmt.Errorf("list %s: %w", folder, err)
			}
			for _, o := range page.Objects {
				l.sizes[o.Key], after = o.Size, o.Key
			}
			// Manifests sort after all segments.
			l.listed[folder] = !page.More || len(page.Objects) == 0 || strings.HasPrefix(after, folder+"manifest/")
		}
		if l.sizes[key] == 0 {
			return false, nil
		}
	}
	return true, nil
}

// join appends to the manifest all that follows the wanted start without a gap, and notes what is
// missing of the wanted offsets.
func (l *pastLog) join(ctx context.Context, p *Partition, w *manifest.Writer, want manifest.Span) error {
	m := l.m
	for {
		added, err := l.appendSegment(ctx)
		if err == nil && !added {
			added, err = l.appendTail(ctx, p, w)
		}
		if err != nil || !added && m.End >= want.End {
			return err
		}
		if added {
			continue
		}
		// There is a gap. A log has none, so it keeps either the records before the gap or those after
		// it.
		next, err := l.nextAfter(ctx, m.End, want.End)
		if err != nil {
			return err
		}
		if next == want.End && m.End > m.LogStart {
			p.Missing = append(p.Missing, manifest.Span{Start: m.End, End: want.End})
			return nil
		}
		p.Missing = []manifest.Span{{Start: want.Start, End: next}}
		m.Entries, m.LogStart, m.End = nil, next, next
	}
}

// nextAfter returns the lowest offset above o at which a segment or an intact tail extent begins.
// The result is at most limit.
func (l *pastLog) nextAfter(ctx context.Context, o, limit record.Offset) (record.Offset, error) {
	next := limit
	for _, e := range slices.Concat(l.current, l.retired) {
		if e.Base > o {
			next = min(next, e.Base)
		}
	}
	for i := range l.tail.extents {
		if x := &l.tail.extents[i]; o < x.Base && x.Base < next {
			if s, err := l.tail.pick(ctx, x, func(record.Batch) bool { return true }); err != nil {
				return 0, err
			} else if s.Length > 0 {
				next = x.Base
			}
		}
	}
	return next, nil
}

// appendSegment appends the segment that continues the manifest, and reports whether there is one.
// Only the first one may begin below the manifest's end.
func (l *pastLog) appendSegment(ctx context.Context) (bool, error) {
	m := l.m
	for _, list := range []*[]manifest.Entry{&l.current, &l.retired} {
		for len(*list) > 0 && (*list)[0].Base <= m.End {
			e := (*list)[0]
			*list = (*list)[1:]
			if e.Next() <= m.End || e.Base < m.End && len(m.Entries) > 0 {
				continue
			}
			if e.Length == 0 {
				if err := l.revive(ctx, &e); err != nil {
					return false, err
				}
			}
			return true, m.Append(e)
		}
	}
	return false, nil
}

// revive completes the entry of a retired segment from its objects.
func (l *pastLog) revive(ctx context.Context, e *manifest.Entry) error {
	body, err := l.cfg.Store.Get(ctx, e.Index, 0, -1)
	if err != nil {
		return err
	}
	x, err := manifest.DecodeIndex(body)
	if err != nil {
		return fmt.Errorf("read %s: %w", e.Index, err)
	}
	// The header of a segment ends with the checksum of the batches, its own length and its own
	// checksum.
	const trailer = 12
	e.Length, e.Position = x.Length, l.sizes[e.Key]-x.Length
	if body, err = l.cfg.Store.Get(ctx, e.Key, max(e.Position-trailer, 0), trailer+record.HeaderBytes); err != nil {
		return err
	}
	if len(body) < trailer+record.HeaderBytes || int64(binary.BigEndian.Uint32(body[4:])) != e.Position || x.Base != e.Base || x.Next != e.Next() {
		return fmt.Errorf("read %s: %w: it does not match its index", e.Key, manifest.ErrCorrupt)
	}
	e.CRC, e.FirstEpoch = binary.BigEndian.Uint32(body), record.Batch(body[trailer:]).Epoch()
	e.MaxTimestamp, e.MaxProducerID = -1, l.m.MaxProducerID
	for _, b := range x.Blocks {
		e.MaxTimestamp = max(e.MaxTimestamp, b.MaxTimestamp)
	}
	// The newest manifest may have forgotten the epochs of deleted records.
	epochs := slices.Concat(l.m.Epochs, x.Epochs)
	slices.SortFunc(epochs, func(a, b logio.EpochStart) int {
		return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Start, b.Start))
	})
	l.m.Epochs = slices.CompactFunc(epochs, func(a, b logio.EpochStart) bool { return a.Epoch == b.Epoch })
	return nil
}

// appendTail stores the tail batches that continue the manifest, up to the next segment, and
// reports whether there are any.
func (l *pastLog) appendTail(ctx context.Context, p *Partition, w *manifest.Writer) (added bool, err error) {
	limit := noLimit
	for _, list := range [][]manifest.Entry{l.current, l.retired} {
		if len(list) > 0 {
			limit = min(limit, list[0].Base)
		}
	}
	pieces, _, err := l.tail.after(ctx, l.m, limit)
	if err != nil {
		return false, err
	}
	return len(pieces) > 0, l.copyTail(ctx, p, l.m, w, pieces)
}
