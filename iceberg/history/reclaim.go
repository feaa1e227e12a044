package history

import (
	"context"
	"errors"
	"fmt"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// reclaim gives one table of a topic its first name, and returns "A to B" for each rename. The
// table of another topic makes room, unless stays is true for that topic.
func reclaim(ctx context.Context, c catalog.Catalog, ident catalog.Ident, k tableKind, topic record.TopicID,
	stays func(record.TopicID) bool,
) (renames []string, _ error) {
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
	name := catalog.Ident{Namespace: ident.Namespace, Name: ident.Name + string(k)}
	if name.Validate() != nil {
		return nil, nil // too long with the suffix
	}
	t, owner, err := loadOwned(ctx, c, name)
	if err != nil {
		return nil, err
	}
	if t != nil {
		// A topic that is called like dead letters keeps its table, also if it is not restored.
		if owner.IsZero() || stays(owner) || k == deadTable && !columns.OfDeadLetters(t.Metadata.Schemas()) {
			return nil, nil
		}
		if err := rename(t, name, snapshot.AsideNames(name, owner)...); err != nil {
			return nil, err
		}
	}
	for _, aside := range snapshot.AsideNames(name, topic) {
		t, owner, err := loadOwned(ctx, c, aside)
		if err != nil {
			return nil, err
		}
		// Long names are shortened, so both tables of a topic may have either of these names.
		if owner == topic && columns.OfDeadLetters(t.Metadata.Schemas()) == (k == deadTable) {
			err := rename(t, aside, name)
			if errors.Is(err, catalog.ErrView) {
				err = nil // a view keeps the name, like the table of an engine
			}
			return renames, err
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
	owner, _ = snapshot.OwnerOf(t.Metadata)
	return t, owner, nil
}
