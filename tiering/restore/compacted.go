package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Compaction removes a value when a later record has its key. A log that is cut between the two has
// no value for that key, so a restore must not go back to a time before a compaction.

// ErrCompacted reports that compaction has changed a log since the time of a restore.
var ErrCompacted = errors.New("compaction may have removed values that it had then")

// compactedMargin is how long before a restore point a compaction counts as later than it. The
// point has a broker's time and ends that are a little older. A segment has the store's time.
const compactedMargin = time.Minute

// namedSegments returns the entries of m and of its pages. A later incarnation may have deleted a
// page. Its records are then named as missing.
func namedSegments(ctx context.Context, store objstore.Store, m *manifest.Manifest) (named []manifest.Entry, _ error) {
	for _, page := range m.Pages {
		entries, err := manifest.ReadPage(ctx, store, page)
		if err != nil && !errors.Is(err, objstore.ErrNotFound) {
			return nil, err
		}
		named = append(named, entries...)
	}
	return append(named, m.Entries...), nil
}

// checkCompaction fails if compaction has rewritten wanted offsets since the restore point.
// segments are those that now names or has retired.
func checkCompaction(now *manifest.Manifest, segments []manifest.Entry, point *manifest.Point, want manifest.Span) error {
	// Compaction goes by the records in segments only.
	if now.End <= want.End || want.Start == want.End {
		return nil
	}
	var last time.Time
	for _, e := range segments {
		// A segment that begins at the end counts, because Config.Extend may need it.
		if at, ok := manifest.CompactedAt(e.Key); ok && e.Base <= want.End && e.Next() > want.Start && at.After(last) {
			last = at
		}
	}
	safe := last.Add(compactedMargin)
	if safe.UnixMilli() <= point.Created {
		return nil
	}
	return fmt.Errorf("topic %s cannot go back to that time: %w; "+
		"choose a later time (not before %s), leave out --at, or use 'tidewater restore --topics' without this topic",
		now.Topic, ErrCompacted, safe.UTC().Format(time.RFC3339))
}

// checkPast makes checkCompaction for all logs of a restore to a past time. It only reads, so a
// refused restore fences nothing.
func (cfg *Config) checkPast(ctx context.Context, newest manifest.Layout) error {
	if cfg.point() == nil {
		return nil
	}
	plan := &Plan{Metadata: cfg.At.Metadata}
	if err := plan.choose(cfg); err != nil {
		return err
	}
	topics, err := cfg.Topics(plan.Blob)
	if err != nil {
		return fmt.Errorf("read topics of cluster metadata %d: %w", plan.Metadata.Number, err)
	}
	wanted, err := plan.wanted(ctx, cfg)
	if err != nil {
		return err
	}
	var dirs []manifest.Dir
	for _, t := range topics {
		for n := range t.Partitions {
			dirs = append(dirs, manifest.Dir{Layout: plan.Source, Topic: t.Name, ID: record.PartitionID{Topic: t.ID, Partition: n}})
		}
	}
	refusals := make([]error, len(dirs))
	err = cfg.EachLog(ctx, len(dirs), func(i int) string { return dirs[i].Topic }, func(ctx context.Context, i int) error {
		reader := manifest.NewReader(cfg.Store, dirs[i])
		if err := reader.Load(ctx); errors.Is(err, objstore.ErrNotFound) {
			return nil
		} else if err != nil {
			return err
		}
		now := reader.Current()
		named, err := namedSegments(ctx, cfg.Store, now)
		if err != nil {
			return err
		}
		if err = checkCompaction(now, append(named, retiredSegments(now.Retired)...), cfg.point(), wanted[dirs[i].ID]); err == nil {
			err = cfg.checkLaterCompaction(ctx, dirs[i], newest, named, wanted[dirs[i].ID])
		}
		if errors.Is(err, ErrCompacted) {
			refusals[i], err = err, nil
		}
		return err
	})
	// Name all such topics, each once, so that the operator needs only one more run.
	named := map[string]bool{}
	for i, dir := range dirs {
		if named[dir.Topic] {
			refusals[i] = nil
		}
		named[dir.Topic] = named[dir.Topic] || refusals[i] != nil
	}
	return cmp.Or(errors.Join(refusals...), err)
}

// checkLaterCompaction fails if a later incarnation has compacted a log, and wanted segments of the
// source are gone. The source's manifest, which names them, says nothing about that compaction.
func (cfg *Config) checkLaterCompaction(ctx context.Context, dir manifest.Dir, newest manifest.Layout, named []manifest.Entry, want manifest.Span) error {
	later, rewritten := dir, false
	for later.Layout = newest; later.Layout.Incarnation > dir.Layout.Incarnation && !rewritten; later.Layout.Incarnation-- {
		reader := manifest.NewReader(cfg.Store, later)
		if err := reader.Load(ctx); err == nil {
			rewritten = compacted(reader.Current()).End > 0
		} else if !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, manifest.ErrCorrupt) {
			return err
		}
	}
	l := &pastLog{recovery: &recovery{cfg: *cfg}, sizes: map[string]int64{}, listed: map[string]bool{}}
	for _, e := range named {
		if !rewritten || e.Next() <= want.Start || e.Base >= want.End {
			continue
		}
		if ok, err := l.exist(ctx, e.Key, e.Index); err != nil {
			return err
		} else if !ok {
			return fmt.Errorf("topic %s cannot go back to that time: %w; "+
				"choose a later time, leave out --at, or use 'tidewater restore --topics' without this topic", dir.Topic, ErrCompacted)
		}
	}
	return nil
}

// withoutReplaced removes the segments that compaction has replaced from retired, which is in the
// order of retirement. They may have values whose tombstones are gone.
func withoutReplaced(retired, named []manifest.Entry) (left []manifest.Entry) {
	var later []manifest.Entry // compacted after the segment in hand was retired
	for _, e := range named {
		if e.Generation > 0 {
			later = append(later, e)
		}
	}
	for _, e := range slices.Backward(retired) {
		if _, ok := manifest.CompactedAt(e.Key); ok {
			e.Generation = 1
		}
		if !slices.ContainsFunc(later, func(x manifest.Entry) bool { return x.Base <= e.Last && e.Base <= x.Last }) {
			left = append(left, e)
		}
		if e.Generation > 0 {
			later = append(later, e)
		}
	}
	slices.Reverse(left)
	return left
}
