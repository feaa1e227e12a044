package tables

import (
	"context"
	"errors"
	"fmt"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/scan"
)

// Inspect loads a topic's table, and that of its dead letters, which may be nil. The error is
// catalog.ErrNoTable if the topic has no table yet. It checks no ACL, and causes no commit.
func (t *Tables) Inspect(ctx context.Context, topic *cluster.Topic) (rows, dead *scan.Table, err error) {
	p, ident := t.place(), t.tableOf(topic)
	if rows, err = scan.Open(ctx, p.catalog, p.files, ident); err != nil {
		return nil, nil, err
	}
	// Two topics may stand for one name (a.b and a_b), and a deleted topic may have left its table.
	if owner, ok := commit.OwnerOf(rows.Metadata); !ok || owner != topic.ID {
		return nil, nil, fmt.Errorf("%w: %s does not belong to topic %s", catalog.ErrNoTable, ident, topic.Name)
	}
	letters, err := commit.DeadLetters(ctx, p.catalog, ident, topic.ID)
	switch {
	case errors.Is(err, catalog.ErrNoTable):
		return rows, nil, nil
	case err != nil:
		return nil, nil, err
	}
	return rows, scan.At(p.files, letters.Ident, letters.Metadata), nil
}
