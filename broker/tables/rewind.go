package tables

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"tidewater/broker/cluster"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/internal/guard"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Rewind is the part of a restore that concerns tables. A fault of one table fails no restore: its
// committer reports it.
type Rewind struct {
	Bucket *objstore.Config
	Store  objstore.Store
	// Layout is the new incarnation.
	Layout manifest.Layout
	Topics []*cluster.Topic
}

// each calls fn for the topics that have a table. It returns only errors of the store.
func (r *Rewind) each(ctx context.Context, fn func(commit.Config) error) error {
	tables, err := server.New(catalogConfig(r.Bucket, r.Store, r.Layout))
	if err != nil {
		return fmt.Errorf("open catalog: %w", err)
	}
	forks := newForkCache(func(ctx context.Context, incarnation uint64) (Forks, error) {
		return ReadForks(ctx, r.Store, r.Layout, incarnation)
	})
	for _, t := range r.Topics {
		ident, _, err := Of(t.Name, t.Configs, nil)
		if err != nil {
			continue // it has no table
		}
		cfg := commit.Config{Catalog: tables, FS: tablefs.FS{Store: r.Store, Root: r.Bucket.Root()}, Ident: ident,
			Owner: commit.Owner{Topic: t.ID, Incarnation: uint64(r.Layout.Incarnation)}, Now: time.Now, Random: rand.Uint64, Log: slog.New(slog.DiscardHandler),
			Forks: func(ctx context.Context, incarnation uint64) (map[int32]commit.Fork, bool, error) {
				return forks.of(ctx, t.ID, incarnation)
			}}
		// The files of users can make Iceberg's library panic.
		if err := guard.Call(func() error { return fn(cfg) }); err != nil && commit.Passing(ctx, err) {
			return fmt.Errorf("tables of topic %s: %w", t.Name, err)
		}
	}
	return nil
}

// Match removes the rows of aborted transactions from the tables. It renames those that the
// restored cluster replaces by copies, and returns their new names. The other tables get the names
// back that a later topic has taken; moved describes these renames. No file is deleted.
//
// The incarnation must be complete. Before that the restore may fail, and the next one may choose a
// state that needs the tables as they are.
func (r *Rewind) Match(ctx context.Context) (renamed, moved []string, err error) {
	restored := map[record.TopicID]bool{}
	for _, t := range r.Topics {
		restored[t.ID] = true
	}
	err = r.each(ctx, func(cfg commit.Config) error {
		names, renames, err := commit.Match(ctx, cfg, restored)
		renamed, moved = append(renamed, names...), append(moved, renames...)
		return err
	})
	return renamed, moved, err
}
