package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/manifestfile"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

// rewriteFileBytes bounds a file that is written from the rows of an engine's file. It is in memory
// until it is complete.
const rewriteFileBytes = 32 << 20

// rowSetWordsMax bounds a rowSet to about 50 MiB. That is enough for 64 million dense offsets.
const rowSetWordsMax = 1 << 20

// ownKey returns the key of a table's file, or an error unless the table owns it. A writer can name
// any file, and the broker's key opens the whole bucket. A copy would let that writer read it.
func ownKey(ctx context.Context, t *scan.Table, location string) (string, error) {
	fs := tablefs.FS{Store: t.FS().Store, Root: t.FS().Root} // the table may be another cluster's
	key, err := fs.Key(location)
	if err != nil {
		return "", err
	}
	owns, err := fs.Folder(t.Metadata.Location()).Owns(ctx, key)
	if err == nil && !owns {
		err = fmt.Errorf("file %s is outside the folder of table %s", location, t.Ident)
	}
	return key, err
}

// rewriter writes the rows of data files that are below ends, not dropped, and not deleted by an
// engine, into new files. No delete file applies to a new file, so it must not have the deleted
// rows.
type rewriter struct {
	from *scan.Table
	// into has the same columns and field ids as from. It may be the same table.
	into *table
	// ends are the first offsets to leave out. Other partitions keep all rows.
	ends    map[int32]record.Offset
	dropped rowSpans
	// starts, if not nil, are the first offsets to keep. Other partitions then keep no row.
	starts map[int32]record.Offset
}

func (r *rewriter) keeps(partition int32, offset int64) bool {
	if start, ok := r.starts[partition]; r.starts != nil && (!ok || record.Offset(offset) < start) {
		return false
	}
	end, ok := r.ends[partition]
	return (!ok || record.Offset(offset) < end) && !r.dropped.has(partition, record.Offset(offset))
}

// mayCut reports whether a file may have rows to leave out.
func (r *rewriter) mayCut(part *scan.Part) bool {
	for p, end := range r.ends {
		if part.MayHave(p, int64(end), math.MaxInt64) {
			return true
		}
	}
	for p, spans := range r.dropped {
		if part.MayHave(p, int64(spans[0].From), int64(spans[len(spans)-1].To)) {
			return true
		}
	}
	return r.starts != nil
}

// rowSet is the rows of one file that stay.
type rowSet struct {
	// bits has a bit for each row, by its partition and its offset divided by 64.
	bits map[[2]int64]uint64
	// count is the number of these rows, and cut that of the other rows that are not deleted.
	count, cut int64
}

func (s *rowSet) has(partition int32, offset int64) bool {
	return s.bits[[2]int64{int64(partition), offset >> 6}]&(1<<(offset&63)) != 0
}

// staying reads which rows of a file stay.
func (r *rewriter) staying(ctx context.Context, part *scan.Part) (*rowSet, error) {
	// The rows that a delete file removes tell what that file has, so it must be the table's own, too.
	for path := range part.DeletePaths() {
		if _, err := ownKey(ctx, r.from, path); err != nil {
			return nil, err
		}
	}
	// Only the rows of our own files are copied by the bits. Their offsets are dense, so the set is
	// small. But any writer can name a file like ours.
	s, ours := &rowSet{bits: map[[2]int64]uint64{}}, Wrote(r.from.Metadata.Location(), part.FilePath())
	return s, r.from.PartOffsets(ctx, part, func(partition int32, offset int64) error {
		if !r.keeps(partition, offset) {
			s.cut++
		} else if s.count++; ours {
			s.bits[[2]int64{int64(partition), offset >> 6}] |= 1 << (offset & 63)
		}
		if len(s.bits) > rowSetWordsMax {
			s.bits, ours = nil, false
		}
		return nil
	})
}

// write writes the rows of a file that stay. spec is the file's partition spec in the table into,
// or nil if that has none like it.
func (r *rewriter) write(ctx context.Context, part *scan.Part, stay *rowSet, spec *ice.PartitionSpec) ([]ice.DataFile, error) {
	if stay.count == 0 {
		return nil, nil
	}
	// A file of ours stays one of ours, so that merges and the console can still read it.
	if spec != nil && len(stay.bits) > 0 {
		cfg := translate.Config{FS: r.into.fs, Name: func() string { return name(r.into.cfg.Random) }}
		request := translate.MergeRequest{Schemas: r.from.Metadata.Schemas(), Spec: *spec, Partition: part.Partition(), Location: r.into.meta.Location(),
			Files: []translate.MergeFile{{Path: part.FilePath(), Bytes: part.FileSizeBytes(), Rows: part.Count()}}}
		f, err := translate.FilterFile(ctx, cfg, request, stay.has)
		if err != nil && !errors.Is(err, translate.ErrOtherLayout) && !errors.Is(err, tablefile.ErrRefused) {
			return nil, err
		}
		if f != nil && f.Count() == stay.count {
			return []ice.DataFile{f}, nil
		}
	}
	files, err := r.writeAny(ctx, part, spec)
	if err != nil {
		return nil, fmt.Errorf("copy the rows of %s: %w", part.FilePath(), err)
	}
	rows := int64(0)
	for _, f := range files {
		rows += f.Count()
	}
	if rows != stay.count {
		return nil, fmt.Errorf("copy the rows of %s: the new files have %d rows instead of %d", part.FilePath(), rows, stay.count)
	}
	return files, nil
}

// errUnwanted ends a read whose batches are no longer wanted.
var errUnwanted = errors.New("the writer has ended")

// writeAny is write for a file of any layout. The Iceberg library writes it.
func (r *rewriter) writeAny(ctx context.Context, part *scan.Part, spec *ice.PartitionSpec) (files []ice.DataFile, _ error) {
	// The properties write.* could send the files to any folder, or make them take any amount of
	// memory.
	settings := slices.DeleteFunc(slices.Sorted(maps.Keys(r.into.meta.Properties())), func(key string) bool { return !strings.HasPrefix(key, "write.") })
	updates := []icetable.Update{icetable.NewRemovePropertiesUpdate(settings)}
	// By the file's own spec all its rows are in one partition, so one new file is open at a time.
	if spec != nil && translate.CheckSpec(*spec, r.into.meta.CurrentSchema()) == nil {
		updates = append(updates, icetable.NewSetDefaultSpecUpdate(spec.ID()))
	}
	meta, err := icetable.UpdateTableMetadata(r.into.meta, updates, "")
	if err != nil {
		return nil, err
	}
	// The library computes partitions in goroutines that do not recover from a panic.
	if err := translate.CheckSpec(meta.PartitionSpec(), meta.CurrentSchema()); err != nil {
		return nil, fmt.Errorf("the table's partition spec cannot be used: %w", err)
	}
	columns, err := icetable.SchemaToArrowSchema(r.from.Metadata.CurrentSchema(), nil, true, false)
	if err != nil {
		return nil, err
	}
	// This runs in a goroutine of the library. ReadPart returns a panic as an error.
	batches := func(yield func(arrow.RecordBatch, error) bool) {
		err := r.from.ReadPart(ctx, part, nil, func(b arrow.RecordBatch) error {
			kept, err := r.filter(b)
			if err == nil && !yield(kept, nil) { // the library releases it
				return errUnwanted
			}
			return err
		})
		if err != nil && !errors.Is(err, errUnwanted) {
			yield(nil, err)
		}
	}
	folder := strings.TrimSuffix(meta.Location(), "/") + "/data/"
	open := func(ctx context.Context) (iceio.IO, error) { return r.into.fs.WriterIO(ctx, folder), nil }
	target := icetable.New([]string{r.into.ident.Name}, meta, "", open, nil)
	limits := []icetable.WriteRecordOption{icetable.WithTargetFileSize(rewriteFileBytes),
		icetable.WithMaxWriteWorkers(1), icetable.WithRecordBatchBufferSize(1)}
	for f, err := range icetable.WriteRecords(ctx, target, columns, batches, limits...) {
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// filter returns the rows of a batch that stay.
func (r *rewriter) filter(b arrow.RecordBatch) (arrow.RecordBatch, error) {
	var gone []bool
	err := scan.EachOffset(b, func(partition int32, offset int64) error {
		gone = append(gone, !r.keeps(partition, offset))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return scan.Without(b, gone)
}

// listAdded writes the manifests of the files that a snapshot adds.
func listAdded(ctx context.Context, t *table, snapshot int64, files []ice.DataFile) ([]ice.ManifestFile, error) {
	return listEntries(ctx, t, snapshot, addedEntries(snapshot, files))
}

func addedEntries(snapshot int64, files []ice.DataFile) (entries []ice.ManifestEntry) {
	for _, f := range files {
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &snapshot, nil, nil, f))
	}
	return entries
}

// entriesAfter returns the entries that the live files of m have in a snapshot that removes some of
// them, and the removed files.
func entriesAfter(io iceio.IO, meta icetable.Metadata, snapshot int64, m ice.ManifestFile, gone func(ice.DataFile) bool,
) (entries []ice.ManifestEntry, removed []ice.DataFile, _ error) {
	for e, err := range manifestfile.Entries(io, meta, m) {
		if err != nil {
			return nil, nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		f, status, id, seq := e.DataFile(), ice.EntryStatusEXISTING, e.SnapshotID(), e.SequenceNum()
		if gone(f) {
			removed, status, id = append(removed, f), ice.EntryStatusDELETED, snapshot
		}
		entries = append(entries, ice.NewManifestEntry(status, &id, &seq, e.FileSequenceNum(), f))
	}
	return entries, removed, nil
}

// listEntries writes manifests with the entries, all of data files or all of delete files.
func listEntries(ctx context.Context, t *table, snapshot int64, all []ice.ManifestEntry) (manifests []ice.ManifestFile, _ error) {
	bySpec := map[int][]ice.ManifestEntry{}
	for _, e := range all {
		id := int(e.DataFile().SpecID())
		bySpec[id] = append(bySpec[id], e)
	}
	for _, id := range slices.Sorted(maps.Keys(bySpec)) {
		spec := t.meta.PartitionSpecByID(id)
		if spec == nil {
			return nil, fmt.Errorf("table %s has no partition spec %d, by which files were written", t.ident, id)
		}
		for entries := range slices.Chunk(bySpec[id], manifestFilesMax) {
			m, err := t.writeManifest(ctx, snapshot, *spec, entries)
			if err != nil {
				return nil, err
			}
			manifests = append(manifests, m)
		}
	}
	return manifests, nil
}
