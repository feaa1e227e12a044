package tablefs

import (
	"context"
	"fmt"
	"iter"

	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"tidewater/internal/tablefile"
)

// firstSnapshots are read one at a time. Most searches end there, and would waste what they have
// read ahead.
const firstSnapshots = 4

// LocationBytes is about the memory that a kept location takes besides its text.
const LocationBytes = 192

// Manifest is a manifest of some snapshot.
type Manifest struct {
	File ice.ManifestFile
	// FS has read the manifest ahead.
	FS FS
	// List is set only with an error. It is the location of the manifest list that was not read.
	List string
}

// ReadList returns the manifests of a snapshot. The error of a malformed list wraps
// tablefile.ErrRefused.
func ReadList(files iceio.IO, s *table.Snapshot) ([]ice.ManifestFile, error) {
	manifests, err := s.Manifests(files)
	return manifests, tablefile.LibraryError(err)
}

// Manifests yields the manifests of snapshots, each of them once, and the error of each list that
// it cannot read. It leaves out all further manifests once their locations exceed pathBytesMax.
func (f FS) Manifests(ctx context.Context, snapshots []table.Snapshot, pathBytesMax int) iter.Seq2[Manifest, error] {
	return func(yield func(Manifest, error) bool) {
		lists, later := f.ReadAhead(), snapshots[min(firstSnapshots, len(snapshots)):]
		lists.Expect(len(later), func(i int) string { return later[i].ManifestList })
		seen, pathBytes := map[string]bool{}, 0
		var found []ice.ManifestFile
		var foundBytes int
		for i, s := range snapshots {
			listed, err := ReadList(lists.IO(ctx), &s)
			if err != nil && !yield(Manifest{List: s.ManifestList}, fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)) {
				return
			}
			for _, m := range listed {
				if !seen[m.FilePath()] && pathBytes <= pathBytesMax {
					seen[m.FilePath()], pathBytes = true, pathBytes+LocationBytes+len(m.FilePath())
					found, foundBytes = append(found, m), foundBytes+entryBytes(m)
				}
			}
			// Most snapshots add one manifest, so those of several snapshots are read together.
			if i >= firstSnapshots && i < len(snapshots)-1 && len(found) < RequestsMax && foundBytes < aheadBytes {
				continue
			}
			files := f.ReadAhead()
			files.ExpectManifests(found, nil)
			for _, m := range found {
				if !yield(Manifest{File: m, FS: files.FS}, nil) {
					return
				}
			}
			found, foundBytes = nil, 0
		}
	}
}

// entryBytes estimates the memory of an entry of a manifest list. A user decides that size.
func entryBytes(m ice.ManifestFile) int {
	const rangeBytes = 64
	n := len(m.FilePath()) + len(m.KeyMetadata())
	for _, r := range m.Partitions() {
		n += rangeBytes
		for _, bound := range []*[]byte{r.LowerBound, r.UpperBound} {
			if bound != nil {
				n += len(*bound)
			}
		}
	}
	return n
}
