package publish

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
)

// copiesFolder is below the table's location. The search for orphans leaves its files alone.
const copiesFolder = "/metadata/published/"

// writeCopy writes the metadata file of a publication, and returns its location. snapshot is 0 for
// a table without one.
func (p Publisher) writeCopy(ctx context.Context, meta icetable.Metadata, number, snapshot int64) (string, error) {
	body, err := pinned(meta, meta.SnapshotByID(snapshot))
	if err != nil {
		return "", fmt.Errorf("encode the metadata of table %s: %w", p.Ident, err)
	}
	// A second attempt may have another schema or location, so the content is part of the name.
	sum := sha256.Sum256(body)
	location := fmt.Sprintf("%s%s%d-%x.metadata.json", meta.Location(), copiesFolder, number, sum[:8])
	if err := p.FS.Write(ctx, location, body); err != nil {
		return "", fmt.Errorf("write %s: %w", location, err)
	}
	return location, nil
}

// pinned returns metadata that name no file except those of one snapshot, which may be nil. No tag
// protects the others.
func pinned(meta icetable.Metadata, s *icetable.Snapshot) ([]byte, error) {
	whole, err := json.Marshal(meta)
	if err != nil {
		return nil, err
	}
	var stored map[string]json.RawMessage
	if err := json.Unmarshal(whole, &stored); err != nil {
		return nil, err
	}
	fields := map[string]any{}
	for name, value := range stored {
		fields[name] = value
	}
	for _, name := range []string{"current-snapshot-id", "snapshots", "refs", "snapshot-log", "metadata-log", "statistics", "partition-statistics"} {
		delete(fields, name)
	}
	// To their maintenance, all of our newer files would look like orphans.
	properties := maps.Clone(meta.Properties())
	properties[icetable.GCEnabledKey] = "false"
	delete(properties, snapshot.PropertyOffsets) // they may be those of a later snapshot
	fields["properties"] = properties
	if s != nil {
		fields["current-snapshot-id"], fields["snapshots"] = s.SnapshotID, []*icetable.Snapshot{s}
		fields["refs"] = map[string]icetable.SnapshotRef{icetable.MainBranch: {SnapshotID: s.SnapshotID, SnapshotRefType: icetable.BranchRef}}
		fields["snapshot-log"] = []icetable.SnapshotLogEntry{{SnapshotID: s.SnapshotID, TimestampMs: s.TimestampMs}}
		// With these, the attempts during an outage write the same file, however the table grows.
		fields["last-updated-ms"], fields["last-sequence-number"] = s.TimestampMs, s.SequenceNumber
	}
	return json.Marshal(fields)
}

// deleteCopies deletes the metadata files of the publications for which goes is true. One page of
// the listing has those of many hours.
func (p Publisher) deleteCopies(ctx context.Context, meta icetable.Metadata, goes func(number int64) bool) error {
	prefix, err := p.FS.Key(meta.Location() + copiesFolder)
	if err != nil {
		return err
	}
	page, err := p.FS.Store.List(ctx, prefix, "", 1000)
	if err != nil {
		return fmt.Errorf("list %s: %w", prefix, err)
	}
	var keys []string
	for _, o := range page.Objects {
		digits, _, _ := strings.Cut(strings.TrimPrefix(o.Key, prefix), "-")
		if number, err := strconv.ParseInt(digits, 10, 64); err == nil && goes(number) {
			keys = append(keys, o.Key)
		}
	}
	if _, err = p.FS.Folder(meta.Location()).Delete(ctx, keys...); errors.Is(err, objstore.ErrDeleteRefused) {
		return nil
	}
	return err
}
