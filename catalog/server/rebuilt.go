package server

import (
	"context"
	"fmt"
	"slices"
	"strconv"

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

// marked adds the properties to a client's change that describe it, and returns the new result.
func marked(cfg *Config, old *entry, c *tableChange, after table.Metadata) (table.Metadata, error) {
	marks, has := map[string]string{}, after.Properties()
	// Snapshots expire, so only a property tells a later rebuild that it would undo this commit.
	if edits(old.metadata, after) {
		marks[catalog.PropertyEdited] = old.record.Commit
	}
	// The client chooses a snapshot's operation, so a rewrite is checked, too.
	if head := after.CurrentSnapshot(); head != nil && old.record.Topic != "" && has[catalog.PropertyUpsert] != "" {
		since, mark := lastShared(old.metadata, after), has[catalog.PropertyUnchecked]
		earlier, _ := strconv.ParseInt(mark, 10, 64) // any other text stays
		if head.SequenceNumber > since && (mark == "" || since < earlier) {
			marks[catalog.PropertyUnchecked] = strconv.FormatInt(since, 10)
		}
	}
	if len(marks) == 0 {
		return after, nil
	}
	c.Updates = append(slices.Clip(c.Updates), table.NewSetPropertiesUpdate(marks))
	return apply(cfg, old, *c)
}

// lastShared returns the sequence number of the newest snapshot that main has before and after a
// commit. If that has expired, it returns a number below that of main's new head.
func lastShared(before, after table.Metadata) int64 {
	old, head := before.CurrentSnapshot(), after.CurrentSnapshot()
	if old == nil {
		return 0
	}
	all, byID := slices.Concat(after.Snapshots(), before.Snapshots()), map[int64]*table.Snapshot{}
	for i := range all {
		byID[all[i].SnapshotID] = &all[i]
	}
	// Users write the parents, so the walk is bounded.
	for a, b, left := head, old, len(all); a != nil && left > 0; a, left = byID[*a.ParentSnapshotID], left-1 {
		if a.SnapshotID == b.SnapshotID {
			return a.SequenceNumber
		}
		if a.SequenceNumber < b.SequenceNumber {
			a, b = b, a
		}
		if a.ParentSnapshotID == nil {
			break
		}
	}
	return min(old.SequenceNumber, head.SequenceNumber-1)
}

// rewritesMax is the number of snapshots from which on a commit counts as an edit in any case.
const rewritesMax = 16
