package tables

import (
	"context"
	"fmt"
	"strings"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Folders returns the topic of each table that is made from one of topics, by the table's folder: a
// key prefix that ends in a slash. Dead letters count as a table. It only reads the bucket.
func Folders(ctx context.Context, bucket *objstore.Config, store objstore.Store, l manifest.Layout,
	topics []*cluster.Topic,
) (map[string]record.TopicID, error) {
	tables, err := server.New(catalogConfig(bucket, store, l))
	if err != nil {
		return nil, fmt.Errorf("open catalog: %w", err)
	}
	folders := map[string]record.TopicID{}
	for _, t := range topics {
		s := t.OwnSettings() // a topic with faults may still have a table
		if !s.Iceberg.On() {
			continue
		}
		for _, name := range snapshot.Names(Ident(t.Name, s.Iceberg.Namespace), t.ID) {
			table, err := tables.LoadTable(ctx, name)
			if catalog.Unusable(err) {
				continue
			}
			if err != nil {
				return nil, fmt.Errorf("load table %s: %w", name, err)
			}
			// The name may belong to the table of another topic.
			if owner, ok := snapshot.OwnerOf(table.Metadata); ok && owner == t.ID {
				folder := strings.TrimPrefix(table.Metadata.Location(), bucket.Root()+"/")
				folders[strings.TrimSuffix(folder, "/")+"/"] = owner
			}
		}
	}
	return folders, nil
}
