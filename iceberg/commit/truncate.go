package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/tablefs"
	"tidewater/iceberg/translate"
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

// ErrChanged reports that rows cannot be removed, because another writer has changed the table.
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
		if err != nil && !errors.Is(err, ErrChanged) && !mayPass(err) {
			err = fmt.Errorf("%w: %w", ErrChanged, err)
		}
		if err != nil {
			return fmt.Errorf("remove rows of aborted transactions from table %s: %w", ident, err)
		}
	}
	return nil
}

// mayPass reports whether an error is one of the bucket or the catalog, and not of the table.
func mayPass(err error) bool {
	return tablefs.Passing(err) || undecided(err) || errors.Is(err, ErrMoved) || errors.Is(err, catalog.ErrUnavailable) || errors.Is(err, catalog.ErrDenied) ||
		errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrReadLimit)
}

// truncate removes the rows from ends on, and moves the offsets back to there.
func (t *table) truncate(ctx context.Context, ends map[int32]record.Offset) error {
	next := t.offsets.clone()
	var filter ice.BooleanExpression = ice.AlwaysFalse{}
	for _, p := range slices.Sorted(maps.Keys(ends)) {
		if m := next.Marks[p]; m.End > ends[p] {
			next.Marks[p] = m.backTo(ends[p])
			filter = ice.NewOr(filter, scan.Between(p, int64(ends[p]), math.MaxInt64))
		}
	}
	if maps.Equal(next.Marks, t.offsets.Marks) {
		return nil
	}
	// Rows of older topics have the same offsets. From format version 3 on rows have ids, which a
	// copy would have to keep.
	if len(next.Owners) > 1 || t.meta.Version() != 2 {
		return ErrChanged
	}
	if err := t.checkAncestry(); err != nil {
		return err
	}
	r := removal{table: t, snapshot: int64(t.cfg.Random() >> 1), ends: ends, files: map[string]bool{}}
	err := scan.At(t.fs, t.ident, t.meta).Offsets(ctx, filter, func(file string, _ int32, _ int64) error {
		r.files[file] = true
		return nil
	})
	if err != nil {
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
	*table
	snapshot       int64
	ends           map[int32]record.Offset
	files          map[string]bool
	added, removed []ice.DataFile
}

// manifests writes the copies, and returns the manifests of the new snapshot.
func (r *removal) manifests(ctx context.Context) (out []ice.ManifestFile, _ error) {
	parent := r.meta.CurrentSnapshot()
	if parent == nil {
		return nil, nil
	}
	have, err := parent.Manifests(r.fs.IO(ctx))
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", parent.ManifestList, err)
	}
	deletes, err := r.deleteFiles(ctx, have)
	if err != nil {
		return nil, err
	}
	for _, m := range slices.DeleteFunc(have, empty) {
		if m.ManifestContent() == ice.ManifestContentData && len(r.removed) < len(r.files) {
			if m, err = r.rewrite(ctx, m, deletes); err != nil {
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

// rewrite returns a manifest like m in which copies replace the files. That is m itself if it lists
// none of them.
func (r *removal) rewrite(ctx context.Context, m ice.ManifestFile, deletes *deleteFiles) (ice.ManifestFile, error) {
	spec, before := r.meta.PartitionSpecByID(int(m.PartitionSpecID())), len(r.removed)
	var entries []ice.ManifestEntry
	for e, err := range m.Entries(r.fs.IO(ctx), true) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		f, status, id, seq := e.DataFile(), ice.EntryStatusEXISTING, e.SnapshotID(), e.SequenceNum()
		if r.files[f.FilePath()] {
			// No delete file would apply to the copy, so rows that an engine has deleted would come back.
			if spec == nil || !r.wrote(f.FilePath()) || deletes.apply(f.FilePath(), seq) {
				return nil, ErrChanged
			}
			rest, err := r.filter(ctx, f, spec)
			if err != nil {
				return nil, err
			}
			if rest != nil {
				r.added = append(r.added, rest)
				entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &r.snapshot, nil, nil, rest))
			}
			r.removed, status, id = append(r.removed, f), ice.EntryStatusDELETED, r.snapshot
		}
		entries = append(entries, ice.NewManifestEntry(status, &id, &seq, e.FileSequenceNum(), f))
	}
	if len(r.removed) == before {
		return m, nil
	}
	return r.writeManifest(ctx, r.snapshot, *spec, entries)
}

// filter copies the rows of a file that stay.
func (r *removal) filter(ctx context.Context, f ice.DataFile, spec *ice.PartitionSpec) (ice.DataFile, error) {
	cfg := translate.Config{FS: r.fs, Name: func() string { return name(r.cfg.Random) }}
	request := translate.MergeRequest{Schemas: r.meta.Schemas(), Spec: *spec, Partition: f.Partition(), Location: r.meta.Location(),
		Files: []translate.MergeFile{{Path: f.FilePath(), Bytes: f.FileSizeBytes(), Rows: f.Count()}}}
	return translate.FilterFile(ctx, cfg, request, func(partition int32, offset int64) bool {
		end, ok := r.ends[partition]
		return !ok || record.Offset(offset) < end
	})
}

// summary returns the summary of the snapshot, with which the table has the offsets next.
func (r *removal) summary(next Offsets) *icetable.Summary {
	p := ice.Properties{SummarySeq: strconv.FormatUint(next.Seq, 10), SummaryHash: next.Hash()}
	parent := r.meta.CurrentSnapshot()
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
