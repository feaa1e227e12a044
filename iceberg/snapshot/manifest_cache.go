package snapshot

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"unique"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
)

// rememberedBytesMax is the size up to which the data files of a manifest stay in memory. The
// manifests of tables with very many columns are larger.
const rememberedBytesMax = 32 << 10

// MemoryBytes estimates the memory of the entries of data files. Their manifest is compressed, so
// its length says little.
func MemoryBytes(files []ice.DataFile) (bytes int64) {
	const fileBytes, columnBytes = 1024, 200
	for _, f := range files {
		bytes += fileBytes + columnBytes*int64(len(f.ValueCounts()))
		for _, bounds := range []map[int][]byte{f.LowerBoundValues(), f.UpperBoundValues()} {
			for _, bound := range bounds {
				bytes += 2 * int64(len(bound)) // the library keeps each in a list and in a map
			}
		}
		for _, value := range f.Partition() {
			text, _ := value.(string)
			binary, _ := value.([]byte)
			bytes += columnBytes + int64(len(text)+len(binary))
		}
	}
	return bytes
}

// manifestCache has the contents of the newest manifest list and the smallest manifests that a
// committer has written for a table, so that the next commits need not read them. Such files never
// change, and their locations are never used again. So an entry is right whether its commit
// succeeded or not. The zero value has nothing.
type manifestCache struct {
	list      string
	manifests []ice.ManifestFile // of list; nil if it is too large to keep
	// added has the data files of manifests of the lowest tier, by location. A merge ends that tier at
	// manifestTier manifests.
	added map[string]addedFiles
}

// addedFiles has the data files of a manifest, and their MemoryBytes.
type addedFiles struct {
	files []ice.DataFile
	bytes int64
}

// WrittenBytes estimates the memory of the manifests and the list that commits have cached.
func (t *Table) WrittenBytes() (bytes int64) {
	const manifestBytes, summaryBytes = 320, 128
	for _, m := range t.own.manifests {
		bytes += int64(manifestBytes + len(m.FilePath()))
		for _, p := range m.Partitions() {
			bytes += int64(summaryBytes + boundBytes(p.LowerBound) + boundBytes(p.UpperBound))
		}
	}
	for _, added := range t.own.added {
		bytes += added.bytes
	}
	return bytes
}

func boundBytes(bound *[]byte) int {
	if bound == nil {
		return 0
	}
	return len(*bound)
}

// DropWritten frees the cached manifests, and also the list if it has more than keptBytes. Later
// commits read them.
func (t *Table) DropWritten(keptBytes int64) {
	if t.own.added = nil; t.WrittenBytes() > keptBytes {
		t.own = manifestCache{}
	}
}

// wroteManifest remembers a manifest that adds files.
func (o *manifestCache) wroteManifest(m ice.ManifestFile, files []ice.DataFile) {
	if len(files) >= manifestTier {
		return
	}
	bytes := MemoryBytes(files)
	if bytes > rememberedBytesMax {
		return
	}
	// A manifest is forgotten when a list omits it. This limit holds also if no list is written.
	if o.added == nil || len(o.added) > 2*manifestTier {
		o.added = map[string]addedFiles{}
	}
	o.added[m.FilePath()] = addedFiles{files, bytes}
}

// wroteList remembers a manifest list in place of the last one.
func (o *manifestCache) wroteList(location string, manifests []ice.ManifestFile) {
	o.list, o.manifests = location, manifests
	maps.DeleteFunc(o.added, func(location string, _ addedFiles) bool {
		return !slices.ContainsFunc(manifests, func(m ice.ManifestFile) bool { return m.FilePath() == location })
	})
}

// Manifests returns the manifests of a snapshot, in a slice that the caller may change.
func (t *Table) Manifests(ctx context.Context, s *icetable.Snapshot) ([]ice.ManifestFile, error) {
	return t.manifestsIn(ctx, t.Config.FS, s)
}

func (t *Table) manifestsIn(ctx context.Context, fs tablefs.FS, s *icetable.Snapshot) ([]ice.ManifestFile, error) {
	if t.own.manifests != nil && t.own.list == s.ManifestList {
		return slices.Clone(t.own.manifests), nil
	}
	manifests, err := tablefs.ReadList(fs.IO(ctx), s)
	if err != nil {
		return nil, fmt.Errorf("read manifest list %.1024s: %w", s.ManifestList, err)
	}
	return manifests, nil
}

// has reports whether the files of m need no read. After an upgrade of the table, only reading
// gives them their row ids.
func (o *manifestCache) has(m ice.ManifestFile) bool {
	return m.FirstRowID() == nil && o.added[m.FilePath()].files != nil
}

// takeEntries returns the entries with which a later manifest keeps the files of m, or nil if m has
// to be read. It forgets m: a user's list may name m many times, and only reading has a limit.
func (o *manifestCache) takeEntries(m ice.ManifestFile) (entries []ice.ManifestEntry) {
	defer delete(o.added, m.FilePath())
	if !o.has(m) {
		return nil
	}
	for _, f := range o.added[m.FilePath()].files {
		// A file that a manifest adds inherits the snapshot and both sequence numbers from the list.
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusEXISTING, new(m.SnapshotID()), new(m.SequenceNum()), new(m.SequenceNum()), f))
	}
	return entries
}

// manifestPathsBytesMax limits the memory for the locations of a table's manifests, each of which
// takes handleBytes more for each snapshot that lists it. It is enough for 1,000 snapshots of
// 7,000.
const manifestPathsBytesMax, handleBytes = 64 << 20, 8

// MetadataFiles returns the manifest lists, manifests and statistics files of the snapshots ids,
// which are sorted. nil means all snapshots, and the table's earlier metadata files, too.
func (t *Table) MetadataFiles(ctx context.Context, ids []int64) (map[string]bool, error) {
	out := map[string]bool{}
	wanted := func(id int64) bool {
		_, found := slices.BinarySearch(ids, id)
		return found || ids == nil
	}
	for f := range t.Meta.Statistics() {
		if wanted(f.SnapshotID) {
			out[f.StatisticsPath] = true
		}
	}
	for f := range t.Meta.PartitionStatistics() {
		if wanted(f.SnapshotID) {
			out[f.StatisticsPath] = true
		}
	}
	if ids == nil {
		for f := range t.Meta.PreviousFiles() {
			out[f.MetadataFile] = true
		}
	}
	lists, bytes := map[string]bool{}, 0
	all, files := t.Meta.Snapshots(), t.Config.FS.ReadAhead()
	files.Expect(len(all), func(i int) string {
		if _, known := t.lists[all[i].ManifestList]; known || !wanted(all[i].SnapshotID) {
			return ""
		}
		return all[i].ManifestList
	})
	for _, s := range all {
		if lists[s.ManifestList] = true; !wanted(s.SnapshotID) || s.ManifestList == "" {
			continue
		}
		out[s.ManifestList] = true
		manifests, err := t.manifestPaths(ctx, files.FS, &s)
		if err != nil {
			return nil, err
		}
		for _, m := range manifests {
			if bytes += handleBytes; !out[m.Value()] {
				out[m.Value()], bytes = true, bytes+tablefs.LocationBytes+len(m.Value())
			}
		}
		if bytes > manifestPathsBytesMax {
			t.lists = nil
			return nil, fmt.Errorf("the snapshots of table %s list more manifests than fit into %d bytes: "+
				"expire snapshots and rewrite manifests with an engine", t.Ident, manifestPathsBytesMax)
		}
		if err := ReserveGathered(ctx, "locations of manifests", int64(bytes)); err != nil {
			return nil, err
		}
	}
	// The cache keeps only the lists of snapshots that still exist.
	maps.DeleteFunc(t.lists, func(list string, _ []unique.Handle[string]) bool { return !lists[list] })
	return out, nil
}

// manifestPaths returns the manifests of a snapshot. A manifest list never changes, so it is read
// once and kept as long as its snapshot exists.
func (t *Table) manifestPaths(ctx context.Context, fs tablefs.FS, s *icetable.Snapshot) ([]unique.Handle[string], error) {
	if known, ok := t.lists[s.ManifestList]; ok {
		return known, nil
	}
	manifests, err := t.manifestsIn(ctx, fs, s)
	if err != nil {
		return nil, err
	}
	return t.keepList(s, manifests), nil
}

// keepList keeps the locations of a snapshot's manifests, and returns them.
func (t *Table) keepList(s *icetable.Snapshot, manifests []ice.ManifestFile) []unique.Handle[string] {
	locations := make([]unique.Handle[string], len(manifests))
	for i, m := range manifests {
		locations[i] = unique.Make(m.FilePath())
	}
	if t.lists == nil {
		t.lists = map[string][]unique.Handle[string]{}
	}
	t.lists[s.ManifestList] = locations
	return locations
}

// ListsBytes estimates the memory that DropLists frees.
func (t *Table) ListsBytes() (bytes int64) {
	const uniqueBytes = 128
	seen := map[unique.Handle[string]]bool{}
	for list, locations := range t.lists {
		bytes += int64(len(list) + handleBytes*len(locations))
		for _, l := range locations {
			if !seen[l] {
				seen[l], bytes = true, bytes+int64(uniqueBytes+len(l.Value()))
			}
		}
	}
	return bytes
}

// DropLists frees the manifest lists that MetadataFiles has cached.
func (t *Table) DropLists() { t.lists = nil }
