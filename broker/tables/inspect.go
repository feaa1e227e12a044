package tables

import (
	"context"
	"errors"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
)

// Inspect loads a topic's table, and that of its dead letters, which may be nil. The error is
// catalog.ErrNoTable if the topic has no table yet. It checks no ACL, and causes no commit.
func (t *Tables) Inspect(ctx context.Context, topic *cluster.Topic) (rows, dead *scan.Table, err error) {
	v, err := t.external.loadTable(ctx, topic)
	if err != nil {
		return nil, nil, err
	}
	rows = scan.At(v.files, v.table.Ident, v.table.Metadata)
	letters, err := snapshot.DeadLetters(ctx, v.catalog, v.table.Ident, topic.ID)
	switch {
	case errors.Is(err, catalog.ErrNoTable):
		return rows, nil, nil
	case err != nil:
		return nil, nil, err
	}
	return rows, scan.At(v.files, letters.Ident, letters.Metadata), nil
}
