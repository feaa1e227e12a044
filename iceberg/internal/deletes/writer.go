package deletes

import (
	"context"
	"fmt"
	"strconv"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// Rows are all deleted rows of one data file.
type Rows struct {
	// File gives the delete file its table partition and its partition spec. Most engines do not apply
	// a delete file of another partition.
	File ice.DataFile
	// Positions count the file's rows from 0. They must not be empty.
	Positions *dv.RoaringPositionBitmap
}

// Writer writes the delete files of a table of format version 2 or later.
type Writer struct {
	FS    tablefs.FS
	Table icetable.Metadata
	// Name returns a name that no other file has.
	Name func() string
}

// Write uploads the delete files, and returns their manifest entries, one for each element of all.
// No snapshot refers to them yet. A data file must be in all only once.
func (w Writer) Write(ctx context.Context, all []Rows) (files []ice.DataFile, _ error) {
	for _, rows := range all {
		if w.spec(rows.File.SpecID()) == nil {
			return nil, fmt.Errorf("delete rows of %s: the table has no partition spec %d", rows.File.FilePath(), rows.File.SpecID())
		}
	}
	// Each data file gets a delete file of its own. Some engines read a position delete file for
	// several data files once for each of them, which makes them a hundred times slower. And if one
	// Puffin file has several vectors, DuckDB 1.5.5 can apply the wrong one without an error: its cache
	// returns the start of an earlier read.
	write := w.positions
	if w.Table.Version() >= 3 {
		write = w.vector
	}
	for _, rows := range all {
		f, err := write(ctx, rows)
		if err != nil {
			return nil, fmt.Errorf("write the deleted rows of %s: %w", rows.File.FilePath(), err)
		}
		files = append(files, f)
	}
	return files, nil
}

func (w Writer) spec(id int32) *ice.PartitionSpec { return w.Table.PartitionSpecByID(int(id)) }

func (w Writer) location(extension string) string {
	return w.Table.Location() + "/data/" + w.Name() + "-deletes" + extension
}

// vector writes one Puffin file.
func (w Writer) vector(ctx context.Context, rows Rows) (ice.DataFile, error) {
	out := dv.NewDVWriter(w.FS.WriterIO(ctx, w.Table.Location()+"/"), w.spec)
	out.Load(rows.File.FilePath(), rows.Positions, rows.File.SpecID(), rows.File.Partition())
	files, err := out.Flush(ctx, w.location(".puffin"))
	if err != nil {
		return nil, err
	}
	if len(files) != 1 {
		return nil, fmt.Errorf("the library has written %d deletion vectors", len(files))
	}
	return files[0], nil
}

// positions writes one position delete file.
func (w Writer) positions(ctx context.Context, rows Rows) (ice.DataFile, error) {
	// The file is encoded in memory, and the positions may be from a vector of a few kilobytes.
	const positionBytes = 4
	if rows.Positions.Cardinality() > tablefile.PositionsMax {
		return nil, fmt.Errorf("%w: more than %d of its rows are deleted; compact the table with an engine", tablefile.ErrRefused, tablefile.PositionsMax)
	}
	var memory turns.Reservation
	defer memory.Release()
	if err := memory.Grow(ctx, positionBytes*rows.Positions.Cardinality()); err != nil {
		return nil, err
	}
	out, path := NewEncoder(), rows.File.FilePath()
	for position := range rows.Positions.Positions() {
		if err := out.Add(path, int64(position)); err != nil {
			return nil, err
		}
	}
	body, err := out.Close()
	if err != nil {
		return nil, err
	}
	location := w.location(".parquet")
	b, err := ice.NewDataFileBuilder(*w.spec(rows.File.SpecID()), ice.EntryContentPosDeletes, location, ice.ParquetFile,
		rows.File.Partition(), nil, nil, rows.Positions.Cardinality(), int64(len(body)))
	if err != nil {
		return nil, err
	}
	// Engines find the data file by these bounds. With shortened ones, they would read this file for
	// every data file of the partition.
	whole := map[int][]byte{FieldPath: []byte(path)}
	return b.LowerBoundValues(whole).UpperBoundValues(whole).Build(), w.FS.Write(ctx, location, body)
}

// Shift adds to into the positions that newly deleted rows have in a copy of their data file. The
// copy lacks the rows of dropped, which may be nil, and its first row has position start. now has
// all rows that are deleted now.
//
//	data file   0  1  2  3  4      dropped: 1    now: 1, 3
//	copy        7     8  9  10     start: 7      into gets 9
//
// ok is false if a dropped row is not deleted now, as after a rollback. The copy then lacks a row.
func Shift(into, dropped, now *dv.RoaringPositionBitmap, start int64) (ok bool) {
	if dropped == nil {
		dropped = dv.NewRoaringPositionBitmap()
	}
	before := int64(0) // dropped rows below position
	for position := range now.Positions() {
		if dropped.Contains(position) {
			before++
		} else {
			into.Set(position + uint64(start-before))
		}
	}
	return before == dropped.Cardinality()
}

// Count adds the delete files that a snapshot adds and removes to its summary (Iceberg
// specification, "Optional Snapshot Summary Fields"). p must have the totals without that change.
// A total that p lacks stays unknown.
func Count(p ice.Properties, added, removed []ice.DataFile) {
	add := func(key string, n int64) {
		before, _ := strconv.ParseInt(p[key], 10, 64) // 0 at first
		p[key] = strconv.FormatInt(before+n, 10)
	}
	for sign, files := range map[int64][]ice.DataFile{1: added, -1: removed} {
		prefix := map[int64]string{1: "added-", -1: "removed-"}[sign]
		for _, f := range files {
			kind, rows, size := "position-delete-files", "position-deletes", f.FileSizeBytes()
			if f.ContentType() == ice.EntryContentEqDeletes {
				kind, rows = "equality-delete-files", "equality-deletes"
			} else if part := f.ContentSizeInBytes(); part != nil {
				kind, size = "dvs", *part // vectors share their file
			}
			add(prefix+kind, 1)
			for name, n := range map[string]int64{"delete-files": 1, rows: f.Count(), "files-size": size} {
				add(prefix+name, n)
				if _, known := p["total-"+name]; known {
					add("total-"+name, sign*n)
				}
			}
		}
	}
	// An engine may have left a total that was too low. None is better than a wrong one.
	for _, name := range []string{"delete-files", "position-deletes", "equality-deletes", "files-size"} {
		if total, _ := strconv.ParseInt(p["total-"+name], 10, 64); total < 0 {
			delete(p, "total-"+name)
		}
	}
}
