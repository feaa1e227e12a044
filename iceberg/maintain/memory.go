package maintain

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
)

// partitionText returns the text of a file's partition values, or false if it is too long. Records
// and manifests can have values of megabytes.
func partitionText(values map[int]any) (_ string, fits bool) {
	var all []byte
	for _, id := range slices.Sorted(maps.Keys(values)) {
		text, _ := values[id].(string)
		binary, _ := values[id].([]byte)
		if len(text)+len(binary) > partitionBytesMax {
			return "", false
		}
		if all = fmt.Appendf(all, " %d=%#v", id, values[id]); len(all) > partitionBytesMax {
			return "", false
		}
	}
	return string(all), true
}

// memoryBytes estimates the memory of a candidate.
func (f candidate) memoryBytes() int {
	const fileBytes, valueBytes = 384, 64
	return fileBytes + len(f.path) + 2*len(f.partition) + valueBytes*len(f.values)
}

// weight returns how much a file counts toward smallFilesMax.
func (f candidate) weight() int { return 1 + f.memoryBytes()/usualFileBytes }

// pathHash stands for a path in the notes that outlive DropCaches. These only influence when a file
// is merged or deleted, so a collision loses no rows.
type pathHash uint64

func hashOf(path string) pathHash { return pathHash(xxhash.Sum64String(path)) }

// MemoryBytes estimates the memory of a merge that waits for Write.
func (m *Merge) MemoryBytes() (bytes int64) {
	const groupBytes = 1 << 10
	for _, g := range m.groups {
		bytes += groupBytes
		for _, f := range g.files {
			bytes += int64(f.memoryBytes())
		}
	}
	return bytes
}

// ErrManyMerges reports that a merge does not fit into the memory that all merges share.
var ErrManyMerges = errors.New("too many large merges of other tables are waiting; try again later")

// positionsBytes estimates the memory of the deleted positions in the merge's files. A writer can
// list a file many times, with different numbers of rows. Each entry then gets the positions that
// were read for the one in read.
func (m *Merge) positionsBytes(read map[string]*scan.Deletes, positions map[string]*scan.Positions) (bytes int64) {
	for _, g := range m.groups {
		for _, f := range g.files {
			if p := positions[f.path]; p != nil {
				bytes += snapshot.BitmapBytes(p.Bitmap.Cardinality(), read[f.path].Rows)
			}
		}
	}
	return bytes
}

// CachedBytes estimates the memory that DropCaches frees.
func (mt *Maintainer) CachedBytes() (bytes int64) {
	const manifestBytes = 96
	for _, t := range mt.currentPlanners() {
		bytes += t.ListsBytes() + t.deleted.index.Bytes()
		for key, files := range t.listed {
			bytes += int64(manifestBytes + len(key.path))
			for _, f := range files {
				bytes += int64(f.memoryBytes())
			}
		}
	}
	return bytes
}

// DropCaches frees what was read of manifests and their lists. Later jobs read it again. A merge
// may be in progress.
func (mt *Maintainer) DropCaches() {
	for _, t := range mt.currentPlanners() {
		t.listed, t.deleted.index = nil, deletes.Index{}
		t.DropLists()
	}
}
