package tables

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/commit"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Rewind says which logs a restore to a past time has made.
type Rewind struct {
	// Layout is the new incarnation, and Source the one whose logs it continues.
	Layout manifest.Layout
	Source uint32
	Topics []*cluster.Topic
	Ends   map[record.PartitionID]record.Offset
}

// SetAside renames the tables that have rows which the restored logs lack, and returns their new
// names. Their topics then get new tables, made from the logs. The other tables get the names
// back that a later topic has taken; moved describes these renames. No row or file is deleted.
func (r *Rewind) SetAside(ctx context.Context, bucket *objstore.Config, store objstore.Store) (renamed, moved []string, err error) {
	tables, err := server.New(catalogConfig(bucket, store, r.Layout))
	if err != nil {
		return nil, nil, fmt.Errorf("open catalog: %w", err)
	}
	restored := map[record.TopicID]bool{}
	for _, t := range r.Topics {
		restored[t.ID] = true
	}
	for _, t := range r.Topics {
		ident, _, err := Of(t.Name, t.Configs, nil)
		if err != nil {
			continue // it has no table
		}
		names, err := r.setAside(ctx, tables, commit.Names(ident, t.ID), t.ID)
		if err != nil {
			return nil, nil, fmt.Errorf("set aside the table of topic %s: %w", t.Name, err)
		}
		renames, err := commit.Reclaim(ctx, tables, ident, t.ID, restored)
		if err != nil {
			return nil, nil, fmt.Errorf("give the tables of topic %s their names back: %w", t.Name, err)
		}
		renamed, moved = append(renamed, names...), append(moved, renames...)
	}
	return renamed, moved, nil
}

// setAside renames a topic's table and its dead letters, if one of them is ahead of the log.
func (r *Rewind) setAside(ctx context.Context, tables *server.Server, names []catalog.Ident, topic record.TopicID) (renamed []string, err error) {
	var own []catalog.Ident
	var loaded []*catalog.Table
	ahead := false
	for _, name := range names {
		table, err := tables.LoadTable(ctx, name)
		if catalog.Unusable(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		offsets, err := commit.ParseOffsets(table.Metadata.Properties()[commit.PropertyOffsets])
		if err != nil || offsets.Owner().Topic != topic {
			continue
		}
		own, loaded = append(own, name), append(loaded, table)
		// After an earlier restore, the table may have other records at the same offsets.
		ahead = ahead || offsets.Owner().Incarnation > uint64(r.Source)
		for p, m := range offsets.Marks {
			ahead = ahead || m.End > r.Ends[record.PartitionID{Topic: topic, Partition: p}]
		}
	}
	for i := 0; ahead && i < len(own); i++ {
		id, suffix := loaded[i].Metadata.TableUUID(), fmt.Sprintf("__before_restore_%d", r.Layout.Incarnation)
		var to catalog.Ident
		// Long names are cut, so two tables may want the same one. A user may have taken it, too.
		for _, suffix := range []string{suffix, suffix + "_" + uuid.NewString()[:8]} {
			to = catalog.Ident{Namespace: own[i].Namespace, Name: own[i].Name[:min(len(own[i].Name), catalog.LevelBytesMax-len(suffix))] + suffix}
			if err = tables.RenameTable(ctx, own[i], to, id); !errors.Is(err, catalog.ErrExists) && !errors.Is(err, catalog.ErrUnreadable) {
				break
			}
		}
		if err != nil {
			return nil, err
		}
		renamed = append(renamed, to.String())
	}
	return renamed, nil
}
