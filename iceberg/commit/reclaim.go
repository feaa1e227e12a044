package commit

import (
	"context"
	"errors"
	"fmt"

	"tidewater/catalog"
	"tidewater/iceberg/schema"
	"tidewater/internal/record"
)

// Reclaim gives the tables of a restored topic their first names (table_names.go), after a later
// topic has had them. That topic's tables are set aside. restored has the ids of all topics that
// exist; their tables stay. Reclaim returns "A to B" for each rename, and can run again after a
// crash.
func Reclaim(ctx context.Context, c catalog.Catalog, ident catalog.Ident, topic record.TopicID, restored map[record.TopicID]bool) (renames []string, _ error) {
	rename := func(t *catalog.Table, from catalog.Ident, choices ...catalog.Ident) (err error) {
		for _, to := range choices {
			if err = c.RenameTable(ctx, from, to, t.Metadata.TableUUID()); err == nil {
				renames = append(renames, fmt.Sprintf("%s to %s", from, to))
			}
			if !errors.Is(err, catalog.ErrExists) {
				break
			}
		}
		return err
	}
	for i, name := range []catalog.Ident{ident, deadIdent(ident)} {
		if name.Validate() != nil {
			continue // too long with the suffix
		}
		t, owner, err := loadOwned(ctx, c, name)
		if err != nil {
			return nil, err
		}
		if t != nil {
			// A topic that is called like dead letters keeps its table, also if it is not restored.
			if owner.IsZero() || restored[owner] || i > 0 && !schema.OfDeadLetters(t.Metadata.Schemas()) {
				continue
			}
			if err := rename(t, name, asideNames(name, owner)...); err != nil {
				return nil, err
			}
		}
		for _, aside := range asideNames(name, topic) {
			t, owner, err := loadOwned(ctx, c, aside)
			if err != nil {
				return nil, err
			}
			// Long names are shortened, so both tables of a topic may have either of these names.
			if owner != topic || schema.OfDeadLetters(t.Metadata.Schemas()) != (i > 0) {
				continue
			}
			if err := rename(t, aside, name); err != nil {
				return nil, err
			}
			break
		}
	}
	return renames, nil
}

// loadOwned returns a table, nil if there is none, and its topic, zero if it has none.
func loadOwned(ctx context.Context, c catalog.Catalog, name catalog.Ident) (t *catalog.Table, owner record.TopicID, err error) {
	t, err = c.LoadTable(ctx, name)
	if catalog.Unusable(err) {
		return nil, owner, nil
	}
	if err != nil {
		return nil, owner, fmt.Errorf("load table %s: %w", name, err)
	}
	owner, _ = OwnerOf(t.Metadata)
	return t, owner, nil
}
