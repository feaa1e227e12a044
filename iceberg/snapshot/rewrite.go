package snapshot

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

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

// rewritePieceBytes bounds the decoded rows of an engine's file that are written together, and the
// copy of any other file while it is in memory.
const rewritePieceBytes = 32 << 20

// rowSetWordsMax bounds a rowSet to about 50 MiB. That is enough for 64 million dense offsets.
const rowSetWordsMax = 1 << 20

// Rewriter writes the rows of data files that are below Ends, not Dropped, and not deleted by an
// engine, into new files. No delete file applies to a new file, so it must not have the deleted
// rows.
type Rewriter struct {
	From *scan.Table
	// Into has the same columns and field ids as From. It may be the same table.
	Into *Table
	// Ends are the first offsets to leave out. Other partitions keep all rows.
	Ends    map[int32]record.Offset
	Dropped RowSpans
	// Starts, if not nil, are the first offsets to keep. Other partitions then keep no row.
	Starts map[int32]record.Offset
}

// Keeps reports whether the row of a record stays.
func (r *Rewriter) Keeps(partition int32, offset int64) bool {
	if start, ok := r.Starts[partition]; r.Starts != nil && (!ok || record.Offset(offset) < start) {
		return false
	}
	end, ok := r.Ends[partition]
	return (!ok || record.Offset(offset) < end) && !r.Dropped.Has(partition, record.Offset(offset))
}

// mayCut reports whether a file may have rows to leave out.
func (r *Rewriter) mayCut(part *scan.Part) bool {
	for p, end := range r.Ends {
		if part.MayHave(p, int64(end), math.MaxInt64) {
			return true
		}
	}
	for p, spans := range r.Dropped {
		if part.MayHave(p, int64(spans[0].From), int64(spans[len(spans)-1].To)) {
			return true
		}
	}
	return r.Starts != nil
}

// Rewrite writes the rows of a file that stay. spec is the file's partition spec in Into, or nil if
// that has none like it. If all rows stay and copyable is set, it writes nothing and reports whole.
func (r *Rewriter) Rewrite(ctx context.Context, part *scan.Part, spec *ice.PartitionSpec, copyable bool) (_ []ice.DataFile, whole bool, _ error) {
	// For most files the manifest shows that all rows stay.
	if copyable && !part.Deletes() && !r.mayCut(part) {
		return nil, true, nil
	}
	stay, err := r.staying(ctx, part)
	if err != nil || copyable && stay.count == part.Count() {
		return nil, err == nil, err
	}
	files, err := r.write(ctx, part, stay, spec)
	return files, false, err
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
func (r *Rewriter) staying(ctx context.Context, part *scan.Part) (*rowSet, error) {
	// The result tells what the file and its delete files have, so they must be the table's own.
	if err := r.From.CheckOwnFiles(ctx, part); err != nil {
		return nil, err
	}
	const wordBytes, reserveEvery = 50, 1024 // an entry of the map, and rows
	// Only the rows of our own files are copied by the bits. Their offsets are dense, so the set is
	// small. But any writer can name a file like ours.
	s, ours := &rowSet{bits: map[[2]int64]uint64{}}, Wrote(r.From.Metadata.Location(), part.FilePath())
	return s, r.From.PartOffsets(ctx, part, func(partition int32, offset int64) error {
		if !r.Keeps(partition, offset) {
			s.cut++
		} else if s.count++; ours {
			s.bits[[2]int64{int64(partition), offset >> 6}] |= 1 << (offset & 63)
		}
		if len(s.bits) > rowSetWordsMax {
			s.bits, ours = nil, false
		}
		if s.count%reserveEvery != 0 {
			return nil
		}
		return turns.Keep(ctx, wordBytes*int64(len(s.bits)))
	})
}

// write is Rewrite for the rows in stay.
func (r *Rewriter) write(ctx context.Context, part *scan.Part, stay *rowSet, spec *ice.PartitionSpec) ([]ice.DataFile, error) {
	if stay.count == 0 {
		return nil, nil
	}
	// A file of ours stays one of ours, so that merges and the console can still read it. Only one
	// with a very large row group is left to the library.
	if spec != nil && len(stay.bits) > 0 {
		cfg := translate.Config{FS: r.Into.Config.FS, Name: r.Into.Config.NewName, FileBytes: rewritePieceBytes}
		request := translate.MergeRequest{Schemas: r.From.Metadata.Schemas(), Spec: *spec, Partition: part.Partition(), Location: r.Into.Meta.Location(),
			Files: []translate.MergeFile{{Path: part.FilePath(), Bytes: part.FileSizeBytes(), Rows: part.Count()}}}
		files, err := translate.FilterFile(ctx, cfg, request, stay.has)
		if err != nil && !errors.Is(err, translate.ErrOtherLayout) && !errors.Is(err, tablefile.ErrRefused) {
			return nil, err
		}
		if TotalsOf(files).Rows == stay.count {
			return files, nil
		}
	}
	files, err := r.writeAny(ctx, part, spec)
	if err != nil {
		return nil, fmt.Errorf("copy the rows of %.1024s: %w", part.FilePath(), err)
	}
	if rows := TotalsOf(files).Rows; rows != stay.count {
		return nil, fmt.Errorf("copy the rows of %.1024s: the new files have %d rows instead of %d", part.FilePath(), rows, stay.count)
	}
	return files, nil
}

// writeAny is write for a file of any layout. The Iceberg library writes it.
func (r *Rewriter) writeAny(ctx context.Context, part *scan.Part, spec *ice.PartitionSpec) ([]ice.DataFile, error) {
	// Reserve before the schema is copied, because many tables can wait here.
	fields := columns.CountFields(new(r.Into.Meta.CurrentSchema().AsStruct()))
	if err := reserveGathered(ctx, "columns", "drop unused columns", encoderBytes*int64(fields)); err != nil {
		return nil, err
	}
	// The properties write.* could send the files to any folder, or make them take any amount of
	// memory.
	settings := slices.DeleteFunc(slices.Sorted(maps.Keys(r.Into.Meta.Properties())), func(key string) bool { return !strings.HasPrefix(key, "write.") })
	updates := []icetable.Update{icetable.NewRemovePropertiesUpdate(settings),
		icetable.NewSetPropertiesUpdate(withoutLongBounds(r.Into.Meta.CurrentSchema()))}
	// Arrow sorts in goroutines that do not recover from a panic. The rows keep their order instead.
	updates = append(updates, icetable.NewAddSortOrderUpdate(new(icetable.UnsortedSortOrder)), icetable.NewSetDefaultSortOrderUpdate(-1))
	// By the file's own spec all its rows are in one partition, so each piece becomes one file.
	if spec != nil && translate.CheckSpec(*spec, r.Into.Meta.CurrentSchema()) == nil {
		updates = append(updates, icetable.NewSetDefaultSpecUpdate(spec.ID()))
	}
	meta, err := icetable.UpdateTableMetadata(r.Into.Meta, updates, "")
	if err != nil {
		return nil, err
	}
	if err := translate.CheckSpec(meta.PartitionSpec(), meta.CurrentSchema()); err != nil {
		return nil, fmt.Errorf("the table's partition spec cannot be used: %w", err)
	}
	if err := tablefile.CheckWritable(r.From.Metadata.CurrentSchema().Fields(), meta.CurrentSchema().Fields()); err != nil {
		return nil, err
	}
	layout, err := icetable.SchemaToArrowSchema(r.From.Metadata.CurrentSchema(), nil, true, false)
	if err != nil {
		return nil, err
	}
	folder := strings.TrimSuffix(meta.Location(), "/") + "/data/"
	open := func(ctx context.Context) (iceio.IO, error) {
		return r.Into.Config.FS.WriterIO(ctx, folder), nil
	}
	w := &pieceWriter{target: icetable.New([]string{r.Into.Ident.Name}, meta, "", open, nil), schema: meta.CurrentSchema(),
		layout: layout, fields: fields, bytesMax: rewritePieceBytes}
	err = r.From.ReadPart(ctx, part, nil, func(b arrow.RecordBatch) error {
		kept, err := r.filter(b)
		if err != nil {
			return err
		}
		return w.add(ctx, kept)
	})
	if err == nil {
		err = w.flush(ctx)
	}
	return w.files, err
}

// filter returns the rows of a batch that stay.
func (r *Rewriter) filter(b arrow.RecordBatch) (arrow.RecordBatch, error) {
	var gone []bool
	err := scan.EachOffset(b, func(partition int32, offset int64) error {
		gone = append(gone, !r.Keeps(partition, offset))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return scan.Without(b, gone)
}

// PartsToRead returns the data files that may have rows to remove, by their manifests. It refuses a
// table that lists one of them twice.
func (r *Rewriter) PartsToRead(ctx context.Context) (parts []*scan.Part, _ error) {
	all, err := r.From.Parts(ctx)
	if err != nil {
		return nil, err
	}
	for i, part := range all {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !r.mayCut(part) {
			continue
		}
		// The files are sorted by path. The other entry may have other bounds, so look at both sides.
		if path := part.FilePath(); i > 0 && all[i-1].FilePath() == path || i+1 < len(all) && all[i+1].FilePath() == path {
			return nil, fmt.Errorf("%w: it lists file %.1024s twice", ErrChanged, path)
		}
		parts = append(parts, part)
	}
	return parts, nil
}
