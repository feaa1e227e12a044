package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/guard"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Rewind is the part of a restore that concerns tables. A fault of one table fails no restore: the
// restore names the table, and its committer tries again.
type Rewind struct {
	Bucket *objstore.Config
	Store  objstore.Store
	// Layout is the new incarnation.
	Layout manifest.Layout
	Topics []*cluster.Topic
	// RestoreWindow is how far back a later restore can go.
	RestoreWindow time.Duration
	// RemovalTime, if not 0, replaces the time limits for each removal of rows, in tests on slow
	// machines.
	RemovalTime time.Duration

	largeMetadataBytes int64 // 0 is largeMetadataBytesMax
}

// RestoreWindow returns how far back a restore can go, by the cluster's settings and those of all
// its brokers. It is at least the default of delete-grace.
func RestoreWindow(v *cluster.View) time.Duration {
	set, files := v.Settings(), kafkaconfig.ParseCluster(v.Inherited(nil))
	return max(set.RestoreWindow, set.DeleteGrace, files.RestoreWindow, files.DeleteGrace, kafkaconfig.DeleteGraceDefault)
}

// each calls fn for the topics that have a table. Only an outage of the store is an error. Other
// errors of fn become faults, each with the name of its table.
func (r *Rewind) each(ctx context.Context, fn func(*snapshot.Config, *history.Config) error) (faults []string, _ error) {
	metadata, removals := &metadataStore{Store: r.Store}, &removalClock{limit: r.RemovalTime}
	config := catalogConfig(r.Bucket, metadata, r.Layout)
	config.KeepOldMetadata = true
	tables, err := server.New(config)
	if err != nil {
		return nil, fmt.Errorf("open catalog: %w", err)
	}
	forks := newForkCache(func(ctx context.Context, incarnation uint64) (Forks, error) {
		return ReadForks(ctx, r.Store, r.Layout, incarnation)
	})
	for _, t := range r.Topics {
		ident, _, err := Of(t.Name, t.Configs, nil)
		if err != nil {
			continue // it has no table
		}
		cfg := &snapshot.Config{Catalog: tables, FS: tablefs.FS{Store: r.Store, Root: r.Bucket.Root()}, Ident: ident,
			Owner: snapshot.Owner{Topic: t.ID, Incarnation: uint64(r.Layout.Incarnation)}, Now: time.Now, Random: rand.Uint64,
			Log: slog.New(slog.DiscardHandler), RestoreWindow: func() time.Duration { return r.RestoreWindow }}
		past := &history.Config{RemovalTime: removals.start,
			Forks: func(ctx context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
				return forks.of(ctx, t.ID, incarnation)
			}}
		metadata.smallOnly = metadata.read.Load() >= cmp.Or(r.largeMetadataBytes, largeMetadataBytesMax)
		// The files of users can make Iceberg's library panic.
		err = guard.Call(func() error { return fn(cfg, past) })
		if errors.Is(err, errLargeMetadata) {
			err = errLargeMetadata
		}
		if err != nil && snapshot.Outage(ctx, err) {
			return nil, fmt.Errorf("tables of topic %s: %w", t.Name, err)
		}
		if err != nil {
			faults = append(faults, fmt.Sprintf("%s: %s", ident, strings.ReplaceAll(err.Error(), "\n", "; ")))
		}
	}
	return faults, nil
}

// Match removes the rows of aborted transactions from the tables. It renames those that the
// restored cluster replaces by copies, and returns their new names. The other tables get the names
// back that a later topic has taken; moved describes these renames. faults has "TABLE: cause" for
// each topic whose tables may still not match. No file is deleted.
//
// The incarnation must be complete. Before that the restore may fail, and the next one may choose a
// state that needs the tables as they are.
func (r *Rewind) Match(ctx context.Context) (renamed, moved, faults []string, err error) {
	restored := map[record.TopicID]bool{}
	for _, t := range r.Topics {
		restored[t.ID] = true
	}
	faults, err = r.each(ctx, func(cfg *snapshot.Config, past *history.Config) error {
		names, renames, err := history.Match(ctx, cfg, past, restored)
		renamed, moved = append(renamed, names...), append(moved, renames...)
		return err
	})
	return renamed, moved, faults, err
}
