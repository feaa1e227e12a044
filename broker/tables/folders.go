package tables

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/guard"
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
	var mu sync.Mutex // guards folders
	return folders, requests(ctx, len(topics), func(ctx context.Context, i int) error {
		t := topics[i]
		s := t.OwnSettings() // a topic with faults may still have a table
		if !s.Iceberg.On() {
			return nil
		}
		for _, name := range snapshot.Names(Ident(t.Name, s.Iceberg.Namespace), t.ID) {
			table, err := loadOwned(ctx, tables, name, t.ID)
			if err != nil {
				return err
			}
			if table != nil {
				folder := strings.TrimPrefix(table.Metadata.Location(), bucket.Root()+"/")
				mu.Lock()
				folders[strings.TrimSuffix(folder, "/")+"/"] = t.ID
				mu.Unlock()
			}
		}
		return nil
	})
}

// loadOwned returns the table of a name, or nil unless it can be read and belongs to the topic.
func loadOwned(ctx context.Context, tables catalog.Catalog, name catalog.Ident, topic record.TopicID) (table *catalog.Table, err error) {
	// Users write the metadata, and a panic in a goroutine of requests would end the process.
	err = guard.Call(func() (err error) { table, err = tables.LoadTable(ctx, name); return err })
	if catalog.Unusable(err) {
		return nil, nil
	}
	if err != nil || !ownedBy(table.Metadata, topic) {
		return nil, err
	}
	return table, nil
}
