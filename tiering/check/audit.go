package check

import (
	"context"
	"fmt"
	"strings"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Config says which cluster to examine.
type Config struct {
	Store objstore.Store
	// ClusterID is the cluster; zero is the only one in the bucket.
	ClusterID [16]byte
	// Topics reads the topics out of cluster metadata, whose format belongs to broker/cluster.
	Topics func(blob []byte) (Topics, error)
	// Tables returns the topic of each table by the table's folder, a key prefix that ends in a slash.
	// Only Inventory calls it. nil means that no topic has a table.
	Tables func(ctx context.Context, l manifest.Layout, blob []byte) (map[string]record.TopicID, error)
}

// Topics are the topics of one state of a cluster.
type Topics struct {
	// Tiered topics have their records in the bucket.
	Tiered []restore.Topic
	// Deleting are deleted topics whose objects may not be marked for deletion yet.
	Deleting []record.TopicID
}

// Source returns the newest complete incarnation of the cluster: the one that a restore continues.
func (cfg *Config) Source(ctx context.Context) (manifest.Layout, error) {
	return restore.Find(ctx, cfg.Store, "", cfg.ClusterID, func(blob []byte) ([]restore.Topic, error) {
		t, err := cfg.Topics(blob)
		return t.Tiered, err
	})
}

// topics reads the newest metadata of an incarnation.
func (cfg *Config) topics(ctx context.Context, l manifest.Layout) (Topics, []byte, error) {
	m, err := manifest.NewestMetadata(ctx, cfg.Store, l)
	if err != nil {
		return Topics{}, nil, err
	}
	t, err := cfg.Topics(m.Blob)
	return t, m.Blob, err
}

// each calls visit for every object under a prefix, in key order. It holds one page at a time.
func each(ctx context.Context, store objstore.Store, prefix string, visit func(objstore.Info) error) error {
	for after := ""; ; {
		page, err := store.List(ctx, prefix, after, 0)
		if err != nil {
			return fmt.Errorf("list %s: %w", prefix, err)
		}
		for _, o := range page.Objects {
			if err := visit(o); err != nil {
				return err
			}
			after = o.Key
		}
		if !page.More || len(page.Objects) == 0 {
			return nil
		}
	}
}

// parseTopicFolder splits the name of a topic's folder, <topic>~<topic id>.
func parseTopicFolder(folder string) (name string, id record.TopicID, ok bool) {
	name, text, ok := strings.Cut(folder, "~")
	id, err := record.ParseTopicID(text)
	return name, id, ok && err == nil
}
