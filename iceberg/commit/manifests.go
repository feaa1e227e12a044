package commit

import (
	"context"
	"fmt"
	"math/bits"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/manifestfile"
)

// mergedFilesMax is the number of files from which on a manifest is not merged with others. Without
// it, manifests would grow beyond what tablefile lets a reader decode.
const mergedFilesMax = 2048

// listsKeptMax limits the manifest lists that commits keep for the expiry of snapshots. A table
// whose snapshots never expire would gather them without end.
const listsKeptMax = 256

// name returns a unique name for an object.
func name(random func() uint64) string { return fmt.Sprintf("%016x%016x", random(), random()) }

// manifests returns the manifests of the next snapshot: the present ones, small
// ones merged, and the change's own. deleted gets the deletes of the change.
func (t *table) manifests(ctx context.Context, c *change, deleted *deleteChange) ([]ice.ManifestFile, error) {
	var have []ice.ManifestFile
	if s := t.meta.CurrentSnapshot(); s != nil {
		var err error
		if have, err = t.own.manifestsOf(ctx, t.fs, s); err != nil {
			return nil, err
		}
		// The snapshot's expiry needs the same list. If the list is large, the expiry reads it again, and
		// counts its memory.
		if t.own.list == s.ManifestList && t.own.manifests != nil && len(t.lists) < listsKeptMax {
			t.keepList(s, have)
		}
		// Manifests that only say which files were removed belong to the snapshot that removed them.
		have = slices.DeleteFunc(have, empty)
	}
	var err error
	if c.upserts != nil {
		if have, err = c.upserts.apply(ctx, deleted, c, have); err != nil {
			return nil, err
		}
	}
	if have, err = t.merged(ctx, c, have); err != nil {
		return nil, err
	}
	if len(c.files) == 0 {
		return have, nil
	}
	if c.manifest == nil {
		entries := make([]ice.ManifestEntry, len(c.files))
		for i, f := range c.files {
			entries[i] = ice.NewManifestEntry(ice.EntryStatusADDED, &c.snapshot, nil, nil, f)
		}
		spec := t.meta.PartitionSpecByID(int(c.files[0].SpecID()))
		if spec == nil {
			return nil, fmt.Errorf("the table has no partition spec %d, by which the files were written", c.files[0].SpecID())
		}
		if c.manifest, err = t.writeManifest(ctx, c.snapshot, *spec, entries); err != nil {
			return nil, err
		}
		t.own.wroteManifest(c.manifest, c.files)
	}
	return append([]ice.ManifestFile{c.manifest}, have...), nil
}

// tier is the size class of a manifest: how many files it lists, in powers of manifestTier; -1 when
// it is not ours to merge. Nothing is merged before chooseSpec, as when a person resolves a table
// that stopped: a later commit does it.
func (t *table) tier(m ice.ManifestFile) int {
	if t.spec == nil || m.ManifestContent() != ice.ManifestContentData || int(m.PartitionSpecID()) != t.spec.ID() || m.Version() != t.meta.Version() {
		return -1
	}
	n := uint(max(m.AddedDataFiles(), 0)) + uint(max(m.ExistingDataFiles(), 0))
	if n >= mergedFilesMax {
		return -1
	}
	return bits.Len(n) / bits.Len(manifestTier-1)
}

// merged puts the manifests of one tier together when there are manifestTier
// of them; at most one merge per commit keeps the cost even.
func (t *table) merged(ctx context.Context, c *change, have []ice.ManifestFile) ([]ice.ManifestFile, error) {
	// A manifest of this snapshot must keep the entries of the files that it removes.
	tier := func(m ice.ManifestFile) int {
		if m.SnapshotID() == c.snapshot {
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
	io := t.fs.IO(ctx) // one limit for all entries that are kept
	for _, m := range have {
		if tier(m) != full {
			rest = append(rest, m)
			continue
		}
		if kept := t.own.takeEntries(m); kept != nil {
			entries = append(entries, kept...)
			continue
		}
		for e, err := range manifestfile.Entries(io, t.meta, m) {
			if err != nil {
				return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
			}
			id, seq := e.SnapshotID(), e.SequenceNum()
			entries = append(entries, ice.NewManifestEntry(ice.EntryStatusEXISTING, &id, &seq, e.FileSequenceNum(), e.DataFile()))
		}
	}
	m, err := t.writeManifest(ctx, c.snapshot, *t.spec, entries)
	if err != nil {
		return nil, err
	}
	return append([]ice.ManifestFile{m}, rest...), nil
}

func (t *table) writeManifest(ctx context.Context, snapshot int64, spec ice.PartitionSpec, entries []ice.ManifestEntry) (ice.ManifestFile, error) {
	location := fmt.Sprintf("%s/metadata/%s-m.avro", t.meta.Location(), name(t.cfg.Random))
	body, m, err := manifestfile.Manifest{
		Location: location, Version: t.meta.Version(), Spec: spec, Schema: t.meta.CurrentSchema(), SnapshotID: snapshot, Entries: entries,
	}.Encode()
	if err == nil {
		err = t.fs.Write(ctx, location, body)
	}
	if err != nil {
		return nil, fmt.Errorf("write manifest %s: %w", location, err)
	}
	return m, nil
}

// writeList writes the snapshot's manifest list, with the offsets that the table has in it. From
// format version 3 on it gives the rows their ids.
func (t *table) writeList(ctx context.Context, s *icetable.Snapshot, offsets Offsets, manifests []ice.ManifestFile) error {
	for i, m := range manifests {
		manifests[i] = t.withEmptyText(m)
	}
	list, err := manifestfile.EncodeList(t.meta, s, manifests)
	if err != nil {
		return err
	}
	if err := t.fs.Write(ctx, s.ManifestList, withOffsets(list.Body, offsets)); err != nil {
		return err
	}
	t.own.wroteList(s.ManifestList, list.Manifests)
	return nil
}

// withEmptyText returns m with the ranges of its partition values as they must be listed:
// iceberg-go 0.7.0 takes an empty text for none, and where a range has no bounds engines
// pass the manifest over.
func (t *table) withEmptyText(m ice.ManifestFile) ice.ManifestFile {
	spec := t.meta.PartitionSpecByID(int(m.PartitionSpecID()))
	ranges := m.Partitions()
	if spec == nil || len(ranges) != spec.NumFields() || m.FirstRowID() != nil {
		return m // with row ids it was listed before, as it must be
	}
	changed := false
	for i := range ranges {
		field := spec.Field(i)
		source, _ := t.meta.CurrentSchema().FindFieldByID(field.SourceID())
		switch field.Transform.ResultType(source.Type).(type) {
		case ice.StringType, ice.BinaryType:
			for _, bound := range []**[]byte{&ranges[i].LowerBound, &ranges[i].UpperBound} {
				if *bound == nil || **bound == nil {
					*bound, changed = &[]byte{}, true
				}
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
