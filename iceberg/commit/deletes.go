package commit

import (
	"context"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/tablefile"
)

// Engines delete single rows with delete files, which readers apply to data files. A merged file
// has a new path and a new sequence number, so no delete file applies to it: deleted rows would
// come back. So a data file is merged only if no delete file can apply to it.
//
// The rules are those of the Iceberg specification, "Scan Planning". Where a manifest leaves open
// which data files a delete file is for, all older ones count.

const (
	// fieldFilePath is the field id of the column in which position deletes name their data file.
	fieldFilePath = 2147483546
	// deleteFilesMax bounds the delete files that are looked at one by one. Each further manifest
	// counts as one delete file for all older data files.
	deleteFilesMax = 10_000
)

// deleteFile says to which data files a delete file may apply: those up to sequence number seq,
// whose path is between first and last, all inclusive. An empty last is no upper bound.
type deleteFile struct {
	seq         int64
	first, last string
}

// deleteFiles are the live delete files of a snapshot.
type deleteFiles struct {
	// one has, for a data file's path, the newest of the delete files that are for it alone. Spark
	// and Trino write such files.
	one  map[string]int64
	many []deleteFile
}

// apply reports whether rows of a data file may be deleted.
func (d *deleteFiles) apply(path string, seq int64) bool {
	if newest, ok := d.one[path]; ok && seq <= newest {
		return true
	}
	return slices.ContainsFunc(d.many, func(f deleteFile) bool {
		return seq <= f.seq && path >= f.first && (f.last == "" || path <= f.last)
	})
}

// deleteFiles returns the live delete files of a snapshot's manifests.
func (t *table) deleteFiles(ctx context.Context, manifests []ice.ManifestFile) (*deleteFiles, error) {
	all := &deleteFiles{one: map[string]int64{}}
	current := map[string][]deleteFile{} // what to keep in t.deletes
	room := deleteFilesMax
	for _, m := range manifests {
		if m.ManifestContent() == ice.ManifestContentData || empty(m) {
			continue
		}
		// A manifest never changes, so it is read once.
		files, known := t.deletes[m.FilePath()]
		if !known {
			var err error
			if files, err = t.readDeleteFiles(ctx, m, room); err != nil {
				return nil, err
			}
		}
		current[m.FilePath()], room = files, room-len(files)
		for _, f := range files {
			if f.first != "" && f.first == f.last {
				all.one[f.first] = max(all.one[f.first], f.seq)
			} else {
				all.many = append(all.many, f)
			}
		}
	}
	t.deletes = current
	return all, nil
}

// readDeleteFiles returns the delete files of a manifest. If there are more than room, it returns
// one that stands for all of them.
func (t *table) readDeleteFiles(ctx context.Context, m ice.ManifestFile, room int) ([]deleteFile, error) {
	var files []deleteFile
	for e, err := range m.Entries(t.fs.IO(ctx), true) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		if len(files) >= room {
			return []deleteFile{{seq: m.SequenceNum()}}, nil
		}
		// Equality deletes name values and no file, so their range stays open.
		one := deleteFile{seq: e.SequenceNum()}
		if f := e.DataFile(); f.ContentType() == ice.EntryContentPosDeletes {
			// A writer may shorten the bounds, but they still enclose every path in the file.
			one.first, one.last = string(f.LowerBoundValues()[fieldFilePath]), string(f.UpperBoundValues()[fieldFilePath])
			if path := f.ReferencedDataFile(); path != nil && *path != "" {
				one.first, one.last = *path, *path
			}
			if max(len(one.first), len(one.last)) > tablefile.PathBytesMax {
				one.first, one.last = "", "" // too large to keep: it may apply to any file
			}
		}
		files = append(files, one)
	}
	return files, nil
}
