package commit

import (
	"context"
	"fmt"
	"maps"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
)

// rememberedBytesMax is the size up to which the data files of a manifest stay in memory. The
// manifests of tables with very many columns are larger.
const rememberedBytesMax = 32 << 10

// ownFiles has the contents of the newest manifest list and the smallest manifests that a committer
// has written for a table, so that the next commits need not read them. Such files never change,
// and their locations are never used again. So an entry is right whether its commit succeeded or
// not. The zero value has nothing.
type ownFiles struct {
	list      string
	manifests []ice.ManifestFile // of list; nil if it is too large to keep
	// added has the data files of manifests of the lowest tier, by location. A merge ends that tier at
	// manifestTier manifests.
	added map[string][]ice.DataFile
}

// wroteManifest remembers a manifest that adds files.
func (o *ownFiles) wroteManifest(m ice.ManifestFile, files []ice.DataFile) {
	if len(files) >= manifestTier || m.Length() > rememberedBytesMax {
		return
	}
	// A manifest is forgotten when a list omits it. This limit holds also if no list is written.
	if o.added == nil || len(o.added) > 2*manifestTier {
		o.added = map[string][]ice.DataFile{}
	}
	o.added[m.FilePath()] = files
}

// wroteList remembers a manifest list in place of the last one.
func (o *ownFiles) wroteList(location string, manifests []ice.ManifestFile) {
	o.list, o.manifests = location, manifests
	maps.DeleteFunc(o.added, func(location string, _ []ice.DataFile) bool {
		return !slices.ContainsFunc(manifests, func(m ice.ManifestFile) bool { return m.FilePath() == location })
	})
}

// manifestsOf returns the manifests of a snapshot, in a slice that the caller may change.
func (o *ownFiles) manifestsOf(ctx context.Context, fs tablefs.FS, s *icetable.Snapshot) ([]ice.ManifestFile, error) {
	if o.manifests != nil && o.list == s.ManifestList {
		return slices.Clone(o.manifests), nil
	}
	manifests, err := s.Manifests(fs.IO(ctx))
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)
	}
	return manifests, nil
}

// takeEntries returns the entries with which a later manifest keeps the files of m, or nil if m has
// to be read. It forgets m: a user's list may name m many times, and only reading has a limit.
func (o *ownFiles) takeEntries(m ice.ManifestFile) (entries []ice.ManifestEntry) {
	defer delete(o.added, m.FilePath())
	if m.FirstRowID() != nil {
		return nil // the table was upgraded, and only reading gives the files their row ids
	}
	for _, f := range o.added[m.FilePath()] {
		// A file that a manifest adds inherits the snapshot and both sequence numbers from the list.
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusEXISTING, new(m.SnapshotID()), new(m.SequenceNum()), new(m.SequenceNum()), f))
	}
	return entries
}
