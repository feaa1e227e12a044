package deletes

import (
	"context"
	"fmt"
	"math"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// filesMax bounds the delete files that an Index keeps. All further manifests count as one opaque
// delete file for all older data files.
const filesMax = 10_000

// Index says which data files may have deleted rows. It reads no delete file, and each manifest
// once. It never misses a delete (Iceberg specification, "Scan Planning"): where a manifest leaves
// open which data files a delete file is for, all older ones count, in all table partitions.
//
// The zero value is that of a table without deletes. An Index is for one caller at a time.
type Index struct {
	byManifest map[string][]indexEntry
	// one has the delete files that are for a single data file, by its path. Most engines write such
	// files.
	one  map[string][]indexEntry
	many []indexEntry
}

// indexEntry is a delete file. It may apply to the data files up to sequence number seq, whose path
// is between first and last, all inclusive. An empty last is no upper bound.
type indexEntry struct {
	seq, rows   int64
	first, last string
	opaque      bool
}

// Estimate is what the manifests say about the deleted rows of a data file.
type Estimate struct {
	// Files is the number of delete files that may apply, and Newest their highest sequence number.
	Files  int
	Newest int64
	// Rows is the most rows that these files delete by position.
	Rows int64
	// Opaque is set if rows may be deleted by their values, or if there are too many delete files.
	Opaque bool
}

// Empty reports whether the table has no delete files.
func (x *Index) Empty() bool { return len(x.one) == 0 && len(x.many) == 0 }

// Bytes estimates the memory of the index.
func (x *Index) Bytes() int64 {
	bytes := entryBytes * (len(x.one) + len(x.many))
	for path, files := range x.byManifest {
		bytes += manifestBytes(path, files)
	}
	return int64(bytes)
}

const entryBytes = 128

// manifestBytes estimates the memory of one item of Index.byManifest.
func manifestBytes(path string, files []indexEntry) int {
	bytes := entryBytes + len(path)
	for _, f := range files {
		bytes += entryBytes + len(f.first) + len(f.last)
	}
	return bytes
}

// Estimate returns what may be deleted of a data file by the delete files from sequence number seq
// on. For all deletes, seq is the data file's own number.
func (x *Index) Estimate(path string, seq int64) (e Estimate) {
	for _, files := range [][]indexEntry{x.one[path], x.many} {
		for i := range files {
			if f := &files[i]; seq <= f.seq && path >= f.first && (f.last == "" || path <= f.last) {
				e = Estimate{Files: e.Files + 1, Newest: max(e.Newest, f.seq), Rows: e.Rows + f.rows, Opaque: e.Opaque || f.opaque}
			}
		}
	}
	return e
}

// Load makes x the index of the snapshot with these manifests. After an error x is as it was.
func (x *Index) Load(ctx context.Context, fs tablefs.FS, meta icetable.Metadata, manifests []ice.ManifestFile) error {
	next, room := Index{byManifest: map[string][]indexEntry{}, one: map[string][]indexEntry{}}, filesMax
	ahead := fs.ReadAhead()
	ahead.ExpectManifests(manifests, func(m ice.ManifestFile) bool {
		_, known := x.byManifest[m.FilePath()]
		return !known && m.ManifestContent() != ice.ManifestContentData
	})
	rest, bytes := indexEntry{seq: math.MinInt64}, 0 // rest stands for the manifests that do not fit
	for _, m := range manifests {
		if m.ManifestContent() == ice.ManifestContentData {
			continue
		}
		files, known := x.byManifest[m.FilePath()]
		// The counts in the manifest list save reading a manifest that cannot fit.
		tooMany := !known && int64(m.AddedDataFiles())+int64(m.ExistingDataFiles()) > int64(room)
		if !known && !tooMany {
			var err error
			if files, err = readManifest(ctx, ahead.FS, meta, m, room); err != nil {
				return err
			}
		}
		// A manifest that does not fit is not kept, so that it is read when there is room again.
		if tooMany || len(files) > room {
			rest = indexEntry{seq: max(rest.seq, m.SequenceNum()), opaque: true}
			continue
		}
		bytes += manifestBytes(m.FilePath(), files)
		if err := turns.Keep(ctx, int64(bytes)); err != nil {
			return err
		}
		next.byManifest[m.FilePath()], room = files, room-len(files)
		for _, f := range files {
			if f.first != "" && f.first == f.last {
				next.one[f.first] = append(next.one[f.first], f)
			} else {
				next.many = append(next.many, f)
			}
		}
	}
	if rest.opaque {
		next.many = append(next.many, rest)
	}
	*x = next
	return nil
}

// readManifest returns the live delete files of a manifest, but at most one more than room.
func readManifest(ctx context.Context, fs tablefs.FS, meta icetable.Metadata, m ice.ManifestFile, room int) (files []indexEntry, _ error) {
	for e, err := range manifestfile.Entries(fs.IO(ctx), meta, m) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		// Equality deletes name values and no file, so their range stays open.
		one := indexEntry{seq: e.SequenceNum(), opaque: true}
		if f := e.DataFile(); f.ContentType() == ice.EntryContentPosDeletes {
			one.rows, one.opaque = min(max(f.Count(), 0), tablefile.RowsMax), false
			// A writer may shorten the bounds, but they still enclose every path in the file.
			one.first, one.last = string(f.LowerBoundValues()[FieldPath]), string(f.UpperBoundValues()[FieldPath])
			if path := f.ReferencedDataFile(); path != nil && *path != "" {
				one.first, one.last = *path, *path
			}
			if max(len(one.first), len(one.last)) > tablefile.PathBytesMax {
				one.first, one.last = "", "" // too large to keep: it may apply to any file
			}
		}
		if files = append(files, one); len(files) > room {
			break
		}
	}
	return files, nil
}
