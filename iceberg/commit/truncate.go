package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/tablefs"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// A restore may abort transactions whose records are in a table already. It then moves the table
// back to before them, in one commit:
//
//	log      ──────────┬ aborted ─ other records ─ aborted ─────┤
//	table    ──────────┼───────── rows are removed ───────┤ old offset
//	        new offset ▲ the committer continues here
//
// All rows from there on go, and not only the aborted ones. So the table matches the log whatever
// follows, also if this restore dies and the next one aborts fewer transactions.

// ErrChanged reports that rows cannot be removed, because of what another writer has done to the
// table.
var ErrChanged = errors.New("another writer has changed the table")

// Truncation moves the tables of a topic back. No committer may write to them meanwhile.
type Truncation struct {
	Catalog catalog.Catalog
	FS      tablefs.FS
	Ident   catalog.Ident
	Owner   Owner
	// Ends are the first offsets that the tables must not have, by partition.
	Ends   map[int32]record.Offset
	Now    func() time.Time
	Random func() uint64
}

// Run truncates the topic's table, and then its dead letters, which may be ahead of it. After an
// error it can run again.
func (x *Truncation) Run(ctx context.Context) error {
	cfg := &Config{Catalog: x.Catalog, FS: x.FS, Ident: x.Ident, Owner: x.Owner, Now: x.Now, Random: x.Random}
	var errs []error
	for _, ident := range Names(x.Ident, x.Owner.Topic) {
		t := &table{cfg: cfg, ident: ident, fs: x.FS}
		var taken *takenError
		err := t.load(ctx)
		if catalog.Unusable(err) || errors.As(err, &taken) {
			continue
		}
		if err == nil {
			err = t.truncate(ctx, x.Ends)
		}
		// A user can make a table fail in any way, and no table may keep a cluster from being restored.
		if err != nil && !errors.Is(err, ErrChanged) && !Passing(ctx, err) {
			err = fmt.Errorf("%w: %w", ErrChanged, err)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("remove rows of aborted transactions from table %s: %w", ident, err))
		}
		// An error of the store comes first: a caller continues after ErrChanged.
		if err != nil && !errors.Is(err, ErrChanged) {
			return errs[len(errs)-1]
		}
	}
	return errors.Join(errs...)
}

// truncatable reports whether rows can be removed from a table by their offsets.
func truncatable(t *table) bool {
	// Rows of older topics have the same offsets. From format version 3 on rows have ids, which a
	// copy would have to keep.
	return len(t.offsets.Owners) == 1 && t.meta.Version() == 2 && t.checkAncestry() == nil
}

// Passing reports whether an error is one of the bucket, the catalog or ctx, and not of the table.
func Passing(ctx context.Context, err error) bool {
	return ctx.Err() != nil || tablefs.Passing(err) || undecided(err) || errors.Is(err, ErrMoved) || errors.Is(err, catalog.ErrUnavailable) || errors.Is(err, catalog.ErrDenied) ||
		errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrReadLimit)
}

// truncate removes the rows from ends on, and moves the offsets back to there.
func (t *table) truncate(ctx context.Context, ends map[int32]record.Offset) error {
	next, cut := t.offsets.clone(), map[int32]record.Offset{}
	for p, end := range ends {
		if m := next.Marks[p]; m.End > end {
			next.Marks[p], cut[p] = m.backTo(end), end
		}
	}
	if len(cut) == 0 {
		return nil
	}
	if err := t.checkAncestry(); err != nil {
		return err
	}
	if !truncatable(t) {
		return ErrChanged
	}
	r := removal{t: t, snapshot: int64(t.cfg.Random() >> 1), files: map[string]bool{}}
	if err := r.copyRows(ctx, &rewriter{from: scan.At(t.fs, t.ident, t.meta), into: t, ends: cut}); err != nil {
		return err
	}
	manifests, err := r.manifests(ctx)
	if err != nil {
		return err
	}
	next.Seq++
	s, err := t.child(ctx, r.snapshot, 0, r.summary(next), next, manifests)
	if err != nil {
		return err
	}
	return t.send(ctx, t.requirements(), []icetable.Update{
		icetable.NewAddSnapshotUpdate(s),
		moveMain(t.meta, s.SnapshotID),
		icetable.NewSetPropertiesUpdate(ice.Properties{PropertyOffsets: next.String()}),
	})
}

// removal replaces the files that have rows from ends on by copies without these rows.
type removal struct {
	t              *table
	snapshot       int64
	files          map[string]bool
	added, removed []ice.DataFile
}

// copyRows finds the files that have rows to remove, and writes their other rows into new files.
func (r *removal) copyRows(ctx context.Context, w *rewriter) error {
	beyond, err := w.beyond(ctx)
	if err != nil {
		return err
	}
	parts, err := w.from.Parts(ctx)
	if err != nil {
		return err
	}
	for _, part := range parts {
		if !beyond[part.FilePath()] {
			continue
		}
		stay, err := w.staying(ctx, part)
		if err != nil {
			return err
		}
		if stay.cut == 0 {
			continue
		}
		if _, err := ownKey(ctx, w.from, part.FilePath()); err != nil {
			return err
		}
		rest, err := w.write(ctx, part, stay, r.t.meta.PartitionSpecByID(int(part.SpecID())))
		if err != nil {
			return err
		}
		r.files[part.FilePath()], r.added = true, append(r.added, rest...)
	}
	return nil
}

// manifests returns the manifests of the new snapshot.
func (r *removal) manifests(ctx context.Context) ([]ice.ManifestFile, error) {
	parent := r.t.meta.CurrentSnapshot()
	if parent == nil {
		return nil, nil
	}
	have, err := parent.Manifests(r.t.fs.IO(ctx))
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", parent.ManifestList, err)
	}
	out, err := listAdded(ctx, r.t, r.snapshot, r.added)
	if err != nil {
		return nil, err
	}
	for _, m := range slices.DeleteFunc(have, empty) {
		if m.ManifestContent() == ice.ManifestContentData && len(r.files) > 0 {
			if m, err = r.rewrite(ctx, m); err != nil {
				return nil, err
			}
		}
		out = append(out, m)
	}
	if len(r.removed) != len(r.files) {
		return nil, ErrChanged // it lists a file twice
	}
	return out, nil
}

// rewrite returns a manifest like m that lists the files as deleted. That is m itself if it lists
// none of them.
func (r *removal) rewrite(ctx context.Context, m ice.ManifestFile) (ice.ManifestFile, error) {
	spec, before := r.t.meta.PartitionSpecByID(int(m.PartitionSpecID())), len(r.removed)
	var entries []ice.ManifestEntry
	for e, err := range m.Entries(r.t.fs.IO(ctx), true) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		f, status, id, seq := e.DataFile(), ice.EntryStatusEXISTING, e.SnapshotID(), e.SequenceNum()
		if r.files[f.FilePath()] {
			r.removed, status, id = append(r.removed, f), ice.EntryStatusDELETED, r.snapshot
		}
		entries = append(entries, ice.NewManifestEntry(status, &id, &seq, e.FileSequenceNum(), f))
	}
	if len(r.removed) == before {
		return m, nil
	}
	if spec == nil {
		return nil, ErrChanged
	}
	return r.t.writeManifest(ctx, r.snapshot, *spec, entries)
}

// summary returns the summary of the snapshot, with which the table has the offsets next.
func (r *removal) summary(next Offsets) *icetable.Summary {
	p := ice.Properties{SummarySeq: strconv.FormatUint(next.Seq, 10), SummaryHash: next.Hash()}
	parent := r.t.meta.CurrentSnapshot()
	if parent == nil {
		return &icetable.Summary{Operation: icetable.OpOverwrite, Properties: p}
	}
	count := func(name, removedName string, size func(ice.DataFile) int64) {
		var added, removed int64
		for _, f := range r.added {
			added += size(f)
		}
		for _, f := range r.removed {
			removed += size(f)
		}
		p["added-"+name], p[removedName] = strconv.FormatInt(added, 10), strconv.FormatInt(removed, 10)
		text, _ := property(parent, "total-"+name)
		if before, err := strconv.ParseInt(text, 10, 64); err == nil { // else another writer left no total
			p["total-"+name] = strconv.FormatInt(before+added-removed, 10)
		}
	}
	count("records", "deleted-records", ice.DataFile.Count)
	count("data-files", "deleted-data-files", func(ice.DataFile) int64 { return 1 })
	count("files-size", "removed-files-size", ice.DataFile.FileSizeBytes)
	keepDeleteTotals(p, parent)
	return &icetable.Summary{Operation: icetable.OpOverwrite, Properties: p}
}
