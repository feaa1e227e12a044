package snapshot

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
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

// DeadSuffix ends the name of a table's dead-letter table.
const DeadSuffix = "__dlq"

// IDDigits is how much of a topic's id is in a name. If that name exists, the whole id is used.
const IDDigits = 8

// AsideNames returns the names that a topic's table may get if another topic needs its name, the
// first choice first.
func AsideNames(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	id := hex.EncodeToString(topic[:])
	return []catalog.Ident{WithSuffix(ident, "__"+id[:IDDigits]), WithSuffix(ident, "__"+id)}
}

// DeadIdent returns the name of the dead letters of table ident, if no other table has it.
func DeadIdent(ident catalog.Ident) catalog.Ident {
	return catalog.Ident{Namespace: ident.Namespace, Name: ident.Name + DeadSuffix}
}

// DeadNames returns all names that the dead letters of a topic may have, the first choice first.
func DeadNames(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	dead := DeadIdent(ident)
	names := AsideNames(dead, topic)
	if dead.Validate() != nil {
		return names // the name with the suffix is too long
	}
	return append([]catalog.Ident{dead}, names...)
}

// Names returns all names that the tables of a topic may have; ident is the first. A caller that
// looks for the tables must compare their owner (OwnerOf).
func Names(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	names := append([]catalog.Ident{ident}, AsideNames(ident, topic)...)
	return append(names, DeadNames(ident, topic)...)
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
	for _, name := range DeadNames(ident, topic) {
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

// WithSuffix returns a name with a suffix. Catalogs limit the length of names, so it shortens the
// name if necessary, and never the suffix.
func WithSuffix(ident catalog.Ident, suffix string) catalog.Ident {
	return catalog.Ident{Namespace: ident.Namespace, Name: ident.Name[:min(len(ident.Name), catalog.LevelBytesMax-len(suffix))] + suffix}
}
