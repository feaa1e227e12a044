package commit

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// The names of a topic's tables. ID is the beginning of the topic's id, in hexadecimal.
//
//	NAME            the table
//	NAME__dlq       its dead letters
//	NAME__ID        the table, once a later topic needs the name
//	NAME__dlq__ID   its dead letters then; also if another table had the name NAME__dlq
//
// The name alone does not say to which topic a table belongs. Its property tidewater.offsets does.
// So every function here compares the owner before it uses or renames a table.

// idDigits is how much of a topic's id is in a name. If that name exists, the whole id is used.
const idDigits = 8

// asideNames returns the names that a topic's table may get if another topic needs its name, the
// first choice first.
func asideNames(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	id := hex.EncodeToString(topic[:])
	var names []catalog.Ident
	for _, digits := range []string{id[:idDigits], id} {
		suffix := "__" + digits
		// Catalogs limit the length of names, so shorten the topic's part and not the suffix.
		name := ident.Name[:min(len(ident.Name), catalog.LevelBytesMax-len(suffix))]
		names = append(names, catalog.Ident{Namespace: ident.Namespace, Name: name + suffix})
	}
	return names
}

// deadIdent returns the name of the dead letters of table ident, if no other table has it.
func deadIdent(ident catalog.Ident) catalog.Ident {
	return catalog.Ident{Namespace: ident.Namespace, Name: ident.Name + DeadSuffix}
}

// deadNames returns all names that the dead letters of a topic may have, the first choice first.
func deadNames(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	dead := deadIdent(ident)
	names := asideNames(dead, topic)
	if dead.Validate() != nil {
		return names // the name with the suffix is too long
	}
	return append([]catalog.Ident{dead}, names...)
}

// Names returns all names that the tables of a topic may have; ident is the first. A caller that
// looks for the tables must compare their owner (OwnerOf).
func Names(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	names := append([]catalog.Ident{ident}, asideNames(ident, topic)...)
	return append(names, deadNames(ident, topic)...)
}

// OwnerOf returns the topic from which a table is made, and false if the table is not made from a
// topic.
func OwnerOf(meta icetable.Metadata) (record.TopicID, bool) {
	offsets, err := ParseOffsets(meta.Properties()[PropertyOffsets])
	if err != nil {
		return record.TopicID{}, false
	}
	return offsets.Owner.Topic, true
}

// DeadLetters loads the table of a topic's dead letters. The error is catalog.ErrNoTable if there
// is none.
func DeadLetters(ctx context.Context, c catalog.Catalog, ident catalog.Ident, topic record.TopicID) (*catalog.Table, error) {
	for _, name := range deadNames(ident, topic) {
		t, err := c.LoadTable(ctx, name)
		if errors.Is(err, catalog.ErrNoTable) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("load dead letters %s: %w", name, err)
		}
		// Another topic's table may have the name.
		if owner, ok := OwnerOf(t.Metadata); ok && owner == topic {
			return t, nil
		}
	}
	return nil, fmt.Errorf("load dead letters of %s: %w", ident, catalog.ErrNoTable)
}

// takenError: a table of that name exists, and is not this topic's.
type takenError struct {
	ident catalog.Ident
	meta  icetable.Metadata
	owner record.TopicID // zero if it is not made from a topic
}

func (e *takenError) Error() string {
	if e.owner.IsZero() {
		return fmt.Sprintf("table %s is no topic's", e.ident)
	}
	return fmt.Sprintf("table %s belongs to topic %s", e.ident, e.owner)
}

// makeRoom renames the table that has this topic's name, so that the topic starts with an empty
// one. That table may be of an earlier topic with the same name, which also has dead letters. Or it
// may be the dead letters of another topic: those of "orders" have the name of a topic
// "orders__dlq".
func (c *Committer) makeRoom(ctx context.Context, taken *takenError) error {
	if c.cfg.External {
		return taken // it has just been created; the next round chooses another name
	}
	// A table that Tidewater did not create is never renamed.
	if taken.owner.IsZero() {
		return c.main.stopped("it exists and was not made by this broker (no property " + PropertyOffsets +
			"): drop or rename it, or give the topic another namespace")
	}
	if !columns.OfDeadLetters(taken.meta.Schemas()) {
		// Rename its dead letters first. If a crash follows, the next attempt finds the table here again,
		// and continues.
		dead := table{cfg: &c.cfg, ident: deadIdent(taken.ident), fs: c.cfg.FS}
		var letters *takenError
		switch err := dead.load(ctx); {
		case errors.As(err, &letters):
			// The dead letters of a third topic stay.
			if letters.owner != taken.owner {
				break
			}
			if err := c.setAside(ctx, letters); err != nil {
				return err
			}
		case err != nil && !catalog.Unusable(err):
			return err
		}
	}
	return c.setAside(ctx, taken)
}

// setAside renames a table of another topic.
//
// This broker may be cut off from the others. Then this topic may have been deleted, and the table
// may be the one of its successor. So first the cluster's newest state must confirm that this topic
// exists and that the owner does not need the name. The rename names the table's UUID: it has no
// effect on a table that gets the name after that check.
func (c *Committer) setAside(ctx context.Context, taken *takenError) error {
	// Without the cluster's state an operator has to decide.
	if c.cfg.MayHave == nil {
		return c.main.stopped(taken.Error() + ": rename it")
	}
	if err := c.cfg.MayHave(ctx, taken.ident, taken.owner); err != nil {
		return fmt.Errorf("%w, which may need it: %w", taken, err)
	}
	var err error
	// The short name may exist already; then try the one with the whole id.
	for _, to := range asideNames(taken.ident, taken.owner) {
		err = c.cfg.Catalog.RenameTable(ctx, taken.ident, to, taken.meta.TableUUID())
		if err == nil {
			c.cfg.Log.Info("renamed the table of another topic that had this topic's table name", "table", taken.ident.String(), "to", to.String(),
				"owner", taken.owner.String(), "topic", c.cfg.Owner.Topic.String())
		}
		if !errors.Is(err, catalog.ErrExists) {
			break
		}
	}
	if errors.Is(err, catalog.ErrNoTable) {
		return nil // another committer of this topic has renamed it
	}
	return err
}

// makeRoomForDead makes the first name for dead letters free if the dead letters of an earlier
// topic have it. It reports whether the name is free. Any other table keeps the name, and the dead
// letters get another one.
func (c *Committer) makeRoomForDead(ctx context.Context) (free bool, err error) {
	first := table{cfg: &c.cfg, ident: deadIdent(c.main.ident), fs: c.cfg.FS}
	var taken *takenError
	// Only the dead letters of another topic are renamed. If there is no table, the name is free.
	if err := first.load(ctx); !errors.As(err, &taken) || c.cfg.External || taken.owner.IsZero() || !columns.OfDeadLetters(taken.meta.Schemas()) {
		return errors.Is(err, catalog.ErrNoTable) && !errors.Is(err, catalog.ErrView), nil
	}
	return true, c.setAside(ctx, taken)
}

// findDead loads the topic's dead letters into t. If there are none, the error is
// catalog.ErrNoTable, and t has the first name that is free.
func (c *Committer) findDead(ctx context.Context, t *table) error {
	var free []catalog.Ident
	// Look at all names before deciding that there is none: the table may have been renamed.
	for _, name := range deadNames(c.main.ident, c.cfg.Owner.Topic) {
		t.ident = name
		err := t.load(ctx)
		var taken *takenError
		switch {
		case errors.Is(err, catalog.ErrView):
		case errors.Is(err, catalog.ErrNoTable):
			free = append(free, name)
		// Found, or an error that says nothing about the other names.
		case !errors.As(err, &taken):
			return err
		}
	}
	if len(free) == 0 {
		return c.main.stopped("other tables or views have all names that its dead letters could have: rename " + deadIdent(c.main.ident).String())
	}
	t.ident = free[0]
	return fmt.Errorf("load dead letters of %s: %w", c.cfg.Ident, catalog.ErrNoTable)
}
