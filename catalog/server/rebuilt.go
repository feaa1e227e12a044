package server

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// PointTable gives a name to the table with the metadata file to, by one write. The name must have
// the file from (catalog.ErrConflict), or no table if from is empty (catalog.ErrExists). The table
// must belong to the topic with this id. It keeps any other name, so the caller has to drop that.
// It gets the ACLs of sibling, which is an existing table of the same topic.
func (s *Server) PointTable(ctx context.Context, ident, sibling catalog.Ident, topicID, from, to string) error {
	e, err := s.readMetadata(ctx, to, to)
	if err != nil {
		return err
	}
	// A user who can overwrite metadata must not get the files of another table this way.
	if ownerOf(e.metadata) != topicID || s.locationPolicy.metadataIn(to, e.metadata.Location()) != inLocation {
		return fmt.Errorf("%w: %s is not the metadata of a table of topic %s", catalog.ErrInvalid, to, topicID)
	}
	old := &entry{}
	if from == "" {
		old.record, err = s.vacant(ctx, ident, aTable)
	} else if old, err = s.existing(ctx, ident); err == nil && old.record.Metadata != from {
		err = fmt.Errorf("%w: table %s has changed", catalog.ErrConflict, ident)
	}
	if err == nil {
		err = s.fenced(old.record)
	}
	if err != nil {
		return err
	}
	r := s.newRecord(tableFormat, old.record.Number+1)
	r.Metadata, r.MetadataIn, r.Table, r.Topic = to, inLocation, e.metadata.TableUUID().String(), s.cfg.TopicOf(e.metadata)
	if r.Topic == "" { // a restore is running, or the topic has just been deleted; its ACLs still apply
		like, err := s.current(ctx, sibling)
		if err != nil {
			return err
		}
		if like.metadata == nil || ownerOf(like.metadata) != topicID {
			return fmt.Errorf("%w: table %s has changed", catalog.ErrConflict, sibling)
		}
		r.Topic = like.record.Topic
	}
	e.record = r
	return s.point(ctx, ident, e)
}

// edits reports whether a client's commit needs catalog.PropertyEdited. One that only rewrites
// files does not.
func edits(before, after table.Metadata) bool {
	if ownerOf(before) == "" {
		return false
	}
	if before.CurrentSchema().ID != after.CurrentSchema().ID || before.DefaultPartitionSpec() != after.DefaultPartitionSpec() ||
		before.DefaultSortOrder() != after.DefaultSortOrder() {
		return true
	}
	old, s := before.CurrentSnapshot(), after.CurrentSnapshot()
	if old == nil || s == nil {
		return old != s
	}
	// Users write the parents, so the walk is bounded.
	for range rewritesMax {
		if s != nil && s.SnapshotID == old.SnapshotID {
			return false
		}
		if s == nil || s.Summary == nil || s.Summary.Operation != table.OpReplace || s.ParentSnapshotID == nil {
			break
		}
		s = after.SnapshotByID(*s.ParentSnapshotID)
	}
	return true
}

// marked adds catalog.PropertyEdited to a client's change that needs it, and returns the result.
// Snapshots expire, so only a property tells a later rebuild that it would undo this commit.
func marked(ctx context.Context, cfg *Config, old *entry, c *tableChange, after table.Metadata) (table.Metadata, error) {
	if !edits(old.metadata, after) {
		return after, nil
	}
	c.Updates = append(slices.Clip(c.Updates), table.NewSetPropertiesUpdate(map[string]string{catalog.PropertyEdited: old.record.Commit}))
	return apply(ctx, cfg, old, *c)
}

// rewritesMax is the number of snapshots from which on a commit counts as an edit in any case.
const rewritesMax = 16
