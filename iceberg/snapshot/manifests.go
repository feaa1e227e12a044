package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/bits"
	"slices"

	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/internal/manifestfile"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// mergedFilesMax is the number of files from which on a manifest is not merged with others. Without
// it, manifests would grow beyond what tablefile lets a reader decode.
const mergedFilesMax = 2048

// listsKeptMax limits the manifest lists that commits keep for the expiry of snapshots. A table
// whose snapshots never expire would gather them without end.
const listsKeptMax = 256

// manifests returns the manifests of the next snapshot: the present ones, small
// ones merged, and the change's own. deleted gets the deletes of the change.
func (t *Table) manifests(ctx context.Context, c *Change, deleted *deleteChange) ([]ice.ManifestFile, error) {
	var have []ice.ManifestFile
	if s := t.Meta.CurrentSnapshot(); s != nil {
		var err error
		if have, err = t.Manifests(ctx, s); err != nil {
			return nil, err
		}
		// The snapshot's expiry needs the same list. If the list is large, the expiry reads it again, and
		// counts its memory. In an external catalog the expiry deletes no file, and needs no list.
		if t.own.list == s.ManifestList && t.own.manifests != nil && len(t.lists) < listsKeptMax && !t.Config.External {
			t.keepList(s, have)
		}
		// Manifests that only say which files were removed belong to the snapshot that removed them.
		have = slices.DeleteFunc(have, OnlyRemoves)
	}
	if c.Deletes != nil {
		marks, fs, err := c.Deletes(ctx)
		if err == nil && len(marks) > 0 {
			if t.Config.Faults.DeleteInNewPartition && len(c.Files) > 0 {
				deleted.partitionOf = c.Files[0]
			}
			t.Activity.Deletes++
			have, err = deleted.mark(ctx, fs, have, marks)
		}
		if err != nil {
			return nil, err
		}
	}
	have, err := t.merged(ctx, c, have)
	if err != nil {
		return nil, err
	}
	if len(c.Files) == 0 {
		return have, nil
	}
	if c.manifest == nil {
		spec := t.Meta.PartitionSpecByID(int(c.Files[0].SpecID()))
		if spec == nil {
			return nil, fmt.Errorf("the table has no partition spec %d, by which the files were written", c.Files[0].SpecID())
		}
		if c.manifest, err = t.writeManifest(ctx, c.ID, *spec, AddedEntries(c.ID, c.Files)); err != nil {
			return nil, err
		}
		t.own.wroteManifest(c.manifest, c.Files)
	}
	return append([]ice.ManifestFile{c.manifest}, have...), nil
}

// tier is the size class of a manifest: how many files it lists, in powers of manifestTier; -1 when
// it is not ours to merge. Nothing is merged before ChooseSpec, as when a person resolves a table
// that stopped: a later commit does it.
func (t *Table) tier(m ice.ManifestFile) int {
	if t.Spec == nil || m.ManifestContent() != ice.ManifestContentData || int(m.PartitionSpecID()) != t.Spec.ID() || m.Version() != t.Meta.Version() {
		return -1
	}
	n := uint(max(m.AddedDataFiles(), 0)) + uint(max(m.ExistingDataFiles(), 0))
	if n >= mergedFilesMax || !t.inside(m.FilePath()) {
		return -1
	}
	return bits.Len(n) / bits.Len(manifestTier-1)
}

// inside reports whether a file is in the table's folder. A writer can list the manifest of another
// table. A copy would show that writer the lowest and highest values of that table's columns.
func (t *Table) inside(location string) bool { return t.Config.FS.Inside(t.Meta.Location(), location) }

// merged puts the manifests of one tier together when there are manifestTier
// of them; at most one merge per commit keeps the cost even.
func (t *Table) merged(ctx context.Context, c *Change, have []ice.ManifestFile) ([]ice.ManifestFile, error) {
	// A manifest of this snapshot must keep the entries of the files that it removes.
	tier := func(m ice.ManifestFile) int {
		if m.SnapshotID() == c.ID {
			return -1
		}
		return t.tier(m)
	}
	count := map[int]int{}
	full := -1
	for _, m := range have {
		k := tier(m)
		if count[k]++; k >= 0 && count[k] >= manifestTier && (full < 0 || k < full) {
			full = k
		}
	}
	if full < 0 {
		return have, nil
	}
	var entries []ice.ManifestEntry
	var rest []ice.ManifestFile
	files := t.Config.FS.ReadAhead()
	files.ExpectManifests(have, func(m ice.ManifestFile) bool { return tier(m) == full && !t.own.has(m) })
	io := files.IO(ctx) // one limit for all entries that are kept
	for _, m := range have {
		if tier(m) != full {
			rest = append(rest, m)
			continue
		}
		if kept := t.own.takeEntries(m); kept != nil {
			entries = append(entries, kept...)
			continue
		}
		for e, err := range manifestfile.Entries(io, t.Meta, m) {
			if err != nil {
				return nil, fmt.Errorf("read manifest %.1024s: %w", m.FilePath(), err)
			}
			id, seq := e.SnapshotID(), e.SequenceNum()
			entries = append(entries, ice.NewManifestEntry(ice.EntryStatusEXISTING, &id, &seq, e.FileSequenceNum(), e.DataFile()))
		}
	}
	merged, err := t.writePieces(ctx, c.ID, *t.Spec, entries, len(entries))
	return append(merged, rest...), err
}

// pieceBytesMax limits the decompressed size of a new manifest. The smallest broker reads manifests
// of 32 MiB.
const pieceBytesMax = 24 << 20

// writePieces writes the entries to manifests of at most filesMax files and pieceBytesMax.
func (t *Table) writePieces(ctx context.Context, snapshot int64, spec ice.PartitionSpec, entries []ice.ManifestEntry, filesMax int,
) (manifests []ice.ManifestFile, _ error) {
	for len(entries) > 0 {
		n := firstPiece(entries[:min(filesMax, len(entries))])
		m, err := t.writeManifest(ctx, snapshot, spec, entries[:n])
		if err != nil {
			return nil, err
		}
		manifests, entries = append(manifests, m), entries[n:]
	}
	return manifests, nil
}

// firstPiece returns how many entries fit into pieceBytesMax, but at least one.
func firstPiece(entries []ice.ManifestEntry) int {
	bytes := 0
	for i, e := range entries {
		if bytes += encodedBytes(e.DataFile()); bytes > pieceBytesMax && i > 0 {
			return i
		}
	}
	return len(entries)
}

// encodedBytes estimates the size of a file's entry before compression.
func encodedBytes(f ice.DataFile) int {
	const fileBytes, columnBytes, valueBytes = 200, 30, 8
	bytes := fileBytes + len(f.FilePath()) + columnBytes*len(f.ValueCounts())
	for _, bounds := range []map[int][]byte{f.LowerBoundValues(), f.UpperBoundValues()} {
		for _, bound := range bounds {
			bytes += valueBytes + len(bound)
		}
	}
	for _, value := range f.Partition() {
		text, _ := value.(string)
		binary, _ := value.([]byte)
		bytes += valueBytes + len(text) + len(binary)
	}
	return bytes
}

func (t *Table) writeManifest(ctx context.Context, snapshot int64, spec ice.PartitionSpec, entries []ice.ManifestEntry) (ice.ManifestFile, error) {
	location := fmt.Sprintf("%s/metadata/%s-m.avro", t.Meta.Location(), t.Config.NewName())
	job := turns.JobOf(ctx)
	readable := tablefile.BudgetFor(job, tablefile.DecodedMax)
	body, m, err := manifestfile.Manifest{
		Location: location, Version: t.Meta.Version(), Spec: spec, Schema: t.Meta.CurrentSchema(), SnapshotID: snapshot, Entries: entries,
		// Engines decide how large the entries are. The body may be copied once more while it grows.
		Progress: func(bytes int) error {
			return cmp.Or(readable.CheckSize(int64(bytes)), job.CheckRoom(int64(bytes)), job.Compute(ctx))
		},
	}.Encode()
	job.Idle()
	if err == nil {
		err = t.Config.FS.Write(ctx, location, body)
	}
	if err != nil {
		return nil, fmt.Errorf("write manifest %s: %w", location, err)
	}
	return m, nil
}

// writeList writes the snapshot's manifest list, with the offsets that the table has in it. From
// format version 3 on it gives the rows their ids.
func (t *Table) writeList(ctx context.Context, s *icetable.Snapshot, offsets Offsets, manifests []ice.ManifestFile) error {
	texts := textPartitions(t.Meta)
	for i, m := range manifests {
		manifests[i] = withEmptyText(m, texts[int(m.PartitionSpecID())])
	}
	list, err := manifestfile.EncodeList(t.Meta, s, manifests)
	if err != nil {
		return err
	}
	if err := t.Config.FS.Write(ctx, s.ManifestList, withOffsets(list.Body, offsets)); err != nil {
		return err
	}
	t.own.wroteList(s.ManifestList, list.Manifests)
	return nil
}

// textPartitions returns, by spec id, whether each partition field has strings or bytes. The
// library copies a spec or a column at each lookup, and a user decides how large they are. So this
// looks at each only once.
func textPartitions(meta icetable.Metadata) map[int][]bool {
	schema, sources, texts := meta.CurrentSchema(), map[int]ice.Type{}, map[int][]bool{}
	for _, spec := range meta.PartitionSpecs() {
		for _, field := range spec.Fields() {
			source, known := sources[field.SourceID()]
			if !known {
				source, _ = schema.FindTypeByID(field.SourceID())
				sources[field.SourceID()] = source
			}
			text := false
			switch field.Transform.ResultType(source).(type) {
			case ice.StringType, ice.BinaryType:
				text = true
			}
			texts[spec.ID()] = append(texts[spec.ID()], text)
		}
	}
	return texts
}

// withEmptyText returns m with the ranges of its partition values as they must be listed:
// iceberg-go 0.7.0 takes an empty text for none, and where a range has no bounds engines
// pass the manifest over. text is from textPartitions.
func withEmptyText(m ice.ManifestFile, text []bool) ice.ManifestFile {
	ranges := m.Partitions()
	if len(ranges) != len(text) || m.FirstRowID() != nil {
		return m // with row ids it was listed before, as it must be
	}
	changed := false
	for i := range ranges {
		for _, bound := range []**[]byte{&ranges[i].LowerBound, &ranges[i].UpperBound} {
			if text[i] && (*bound == nil || **bound == nil) {
				*bound, changed = &[]byte{}, true
			}
		}
	}
	if !changed {
		return m
	}
	return ice.NewManifestFile(m.Version(), m.FilePath(), m.Length(), m.PartitionSpecID(), m.SnapshotID()).
		SequenceNum(m.SequenceNum(), m.MinSequenceNum()).Content(m.ManifestContent()).
		AddedFiles(m.AddedDataFiles()).ExistingFiles(m.ExistingDataFiles()).DeletedFiles(m.DeletedDataFiles()).
		AddedRows(m.AddedRows()).ExistingRows(m.ExistingRows()).DeletedRows(m.DeletedRows()).
		Partitions(ranges).KeyMetadata(m.KeyMetadata()).Build()
}

// OnlyRemoves reports whether all files of a manifest were removed from the table.
func OnlyRemoves(m ice.ManifestFile) bool {
	return m.Version() >= 2 && m.DeletedDataFiles() > 0 && m.AddedDataFiles() == 0 && m.ExistingDataFiles() == 0
}

// manifestFilesMax bounds the files that a manifest lists after a merge, since each merge writes
// the manifests of its sources again.
const manifestFilesMax = 4096

// AddedEntries returns the manifest entries of files that a snapshot adds.
func AddedEntries(snapshot int64, files []ice.DataFile) (entries []ice.ManifestEntry) {
	for _, f := range files {
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &snapshot, nil, nil, f))
	}
	return entries
}

// EntriesAfter returns the entries that the live files of m have in a snapshot that removes some of
// them, and the removed files.
func EntriesAfter(io iceio.IO, meta icetable.Metadata, snapshot int64, m ice.ManifestFile, gone func(ice.DataFile) bool,
) (entries []ice.ManifestEntry, removed []ice.DataFile, _ error) {
	for e, err := range manifestfile.Entries(io, meta, m) {
		if err != nil {
			return nil, nil, fmt.Errorf("read manifest %.1024s: %w", m.FilePath(), err)
		}
		f, status, id, seq := e.DataFile(), ice.EntryStatusEXISTING, e.SnapshotID(), e.SequenceNum()
		if gone(f) {
			removed, status, id = append(removed, f), ice.EntryStatusDELETED, snapshot
		}
		entries = append(entries, ice.NewManifestEntry(status, &id, &seq, e.FileSequenceNum(), f))
	}
	return entries, removed, nil
}

// WriteManifests writes manifests with the entries, all of data files or all of delete files.
func (t *Table) WriteManifests(ctx context.Context, snapshot int64, all []ice.ManifestEntry) (manifests []ice.ManifestFile, _ error) {
	bySpec := map[int][]ice.ManifestEntry{}
	for _, e := range all {
		id := int(e.DataFile().SpecID())
		bySpec[id] = append(bySpec[id], e)
	}
	for _, id := range slices.Sorted(maps.Keys(bySpec)) {
		spec := t.Meta.PartitionSpecByID(id)
		if spec == nil {
			return nil, fmt.Errorf("table %s has no partition spec %d, by which files were written", t.Ident, id)
		}
		pieces, err := t.writePieces(ctx, snapshot, *spec, bySpec[id], manifestFilesMax)
		if err != nil {
			return nil, err
		}
		manifests = append(manifests, pieces...)
	}
	return manifests, nil
}
