package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/deviation"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
	"tidewater/internal/record"
)

// A table stops before events of Debezium that do not say enough to keep it right.

var errEarlyUpdate = errors.New("an update from MongoDB has no document; waiting for the delete that would explain that")

// stopForEvents stops the table until an operator accepts, which sets the properties in accept. It
// also stores the reason in the table, for Stopped.
func (u *upserter) stopForEvents(ctx context.Context, t *snapshot.Table, reason string, accept ice.Properties) error {
	at := versionOf(t)
	if err := t.Commit(ctx, snapshot.SetProperties(ice.Properties{snapshot.PropertyStopped: stopPrefix(t) + reason})...); err != nil {
		return err
	}
	accept[snapshot.PropertyStopped] = ""
	u.missedAt, u.missed, u.accept = at, t.Stopped(reason, snapshot.Accept), accept
	if u.replaces != nil {
		u.dropAccept() // a choice applies only to the old table
	}
	return u.missed
}

// dropAccept frees the properties of a stop, which can have megabytes. The table stays stopped.
func (u *upserter) dropAccept() { clear(u.accept) }

// repeatDroppedStop makes the next round find the stop again, if dropAccept has freed its
// properties.
func (u *upserter) repeatDroppedStop() {
	if u.accept != nil && len(u.accept) == 0 {
		u.missed, u.accept = nil, nil
	}
}

// stopPrefix returns the start of a PropertyStopped that holds for the table's present offsets.
func stopPrefix(t *snapshot.Table) string { return t.Offsets.Hash() + " " }

// checkDocuments stops the table if the last event of a key is an update without a document.
// MongoDB also sends such an update for a document that was deleted a moment later, so the table
// first waits for that delete.
func (u *upserter) checkDocuments(ctx context.Context, t *snapshot.Table, p *upsert.Plan, c *snapshot.Change) error {
	accepted, err := t.OffsetsProperty(snapshot.PropertyAcceptedUpdates)
	if err != nil {
		return err
	}
	var oldest *upsert.Origin
	next := snapshot.PartitionOffsets{}
	maps.Copy(next, accepted)
	for i, o := range p.NoDocument {
		partition := o.Row.Partition
		if at := record.Offset(o.Row.Offset); at < accepted[partition] || u.replaces != nil && at < u.replaces.Offsets.Marks[partition].End {
			continue
		}
		if oldest == nil || o.Millis < oldest.Millis {
			oldest = &p.NoDocument[i]
		}
		next[partition] = max(next[partition], record.Offset(o.Row.Offset+1))
	}
	switch {
	case oldest == nil:
		// The choice holds once. After a restore, these offsets have other records.
		maps.DeleteFunc(next, func(partition int32, below record.Offset) bool { return below <= c.To[partition].End })
		if len(next) < len(accepted) {
			c.Properties[snapshot.PropertyAcceptedUpdates] = next.String()
		}
		return nil
	case u.waitsForDelete(oldest.Millis):
		return errEarlyUpdate
	}
	return u.stopForEvents(ctx, t, fmt.Sprintf("the update from MongoDB at partition %d offset %d has no document. Give the connector "+
		"capture.mode=change_streams_update_full and capture.mode.full.update.type=post_image, enable changeStreamPreAndPostImages for the "+
		"collection, and let Debezium take a snapshot. The choice %s continues, and such documents have no row until their next event",
		oldest.Row.Partition, oldest.Row.Offset, snapshot.Accept), ice.Properties{snapshot.PropertyAcceptedUpdates: next.String()})
}

// keysAccepted reports whether the old table of a rebuild would continue with the keys of a round.
func (u *upserter) keysAccepted(round *upsert.Round) bool {
	if u.replaces == nil {
		return false
	}
	old := u.replaces.Meta.Properties()
	layouts, conflict := round.CheckLayouts(old[snapshot.PropertyKeyLayouts])
	_, returned := round.CheckSources(old[snapshot.PropertySourceTables], layouts)
	return conflict == nil && returned == nil
}

// ambiguousKeys returns the reason for a stop if two texts may count as one key with the layouts
// next, but not with kept. replaces is nil, or the old table of a rebuild, whose choice holds.
func ambiguousKeys(replaces *snapshot.Table, kept, next string) string {
	name, found := upsert.NewAmbiguousField(kept, next)
	if found && replaces != nil {
		name, found = upsert.NewAmbiguousField(replaces.Meta.Properties()[snapshot.PropertyKeyLayouts], next)
	}
	if !found {
		return ""
	}
	return fmt.Sprintf("the key %q has texts like timestamps, with fractions of different lengths. Texts such as 10:15:00.5Z and 10:15:00.50Z "+
		"count as one key, so one row may replace another. If the source can have both, add another column to message.key.columns, and let "+
		"Debezium take a snapshot into a new topic. Otherwise, as for a column of timestamps, continue with the choice %s", name, snapshot.Accept)
}

// truncates returns those of the table. In a rebuild they have the resets of the old table.
func (u *upserter) truncates() upsert.Truncates {
	own := snapshot.TruncatedAt(u.tables.Main.Meta)
	if u.replaces != nil {
		own.CopyResets(snapshot.TruncatedAt(u.replaces.Meta))
	}
	return own
}

// inherit gives the complete table of a rebuild the choices that operators have made for the old
// one. A reset may be newer than the last round.
func (u *upserter) inherit(ctx context.Context) error {
	if u.keys == nil {
		return nil
	}
	t := u.tables.Main
	next := deviation.Inherited(u.replaces.Meta, t.Meta)
	next[snapshot.PropertyTruncated] = u.truncates().String()
	maps.DeleteFunc(next, func(key, value string) bool { return t.Meta.Properties()[key] == value })
	if len(next) == 0 {
		return nil
	}
	return t.Attempt(ctx, &snapshot.Change{ID: u.cfg.NewID(), Properties: next})
}
