package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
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
	"tidewater/internal/phrase"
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
	forks := r.forks()
	for _, t := range r.Topics {
		cfg, past := r.configs(t, tables, forks)
		if cfg == nil {
			continue
		}
		past.RemovalTime = removals.start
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
			faults = append(faults, fmt.Sprintf("%s: %s", cfg.Ident, strings.ReplaceAll(phrase.Message(err.Error()), "\n", "; ")))
		}
	}
	return faults, nil
}

func (r *Rewind) forks() *forkCache {
	return new(newForkCache(func(ctx context.Context, incarnation uint64) (Forks, error) {
		return ReadForks(ctx, r.Store, r.Layout, incarnation)
	}))
}

// configs returns what package history needs for a topic, or nil if the topic has no table.
func (r *Rewind) configs(t *cluster.Topic, tables *server.Server, forks *forkCache) (*snapshot.Config, *history.Config) {
	s := t.OwnSettings() // compiles no schema, and a topic with faults may still have a table
	if !s.Iceberg.On() {
		return nil, nil
	}
	ident := Ident(t.Name, s.Iceberg.Namespace)
	cfg := &snapshot.Config{Catalog: tables, FS: tablefs.FS{Store: r.Store, Root: r.Bucket.Root(), Concurrent: requests}, Ident: ident,
		Owner: snapshot.Owner{Topic: t.ID, Incarnation: uint64(r.Layout.Incarnation)}, Now: time.Now, Random: rand.Uint64,
		Point: tables.PointTable, Log: slog.New(slog.DiscardHandler), RestoreWindow: func() time.Duration { return r.RestoreWindow }}
	return cfg, &history.Config{Forks: func(ctx context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
		return forks.of(ctx, t.ID, incarnation)
	}}
}

// unmatched returns the topics whose tables may need a change.
//
// Most tables need none, but it takes dozens of requests to see that. Changes share limits on time
// and memory, and names, so they run one at a time. Therefore history.Match first runs for many
// topics at a time, on a store that allows only small reads of the catalog. A topic is left out if
// that run succeeds without asking for more.
func (r *Rewind) unmatched(ctx context.Context, restored map[record.TopicID]bool) ([]*cluster.Topic, error) {
	left, forks := slices.Clone(r.Topics), r.forks()
	err := requests(ctx, len(left), func(ctx context.Context, i int) error {
		pointers, files := objstore.NewReadOnly(r.Store, 0), objstore.NewReadOnly(r.Store, 1)
		tables, err := server.New(catalogConfig(r.Bucket, lightStore{pointers}, r.Layout))
		if err != nil {
			return fmt.Errorf("open catalog: %w", err)
		}
		removes := false
		if cfg, past := r.configs(left[i], tables, forks); cfg != nil {
			cfg.FS.Store = files
			past.RemovalTime = func(ctx context.Context) (context.Context, context.CancelFunc) {
				removes = true
				return context.WithTimeout(ctx, 0)
			}
			err = guard.Call(func() error { _, _, err := history.Match(ctx, cfg, past, restored); return err })
		}
		if errors.Is(err, objstore.ErrUnavailable) {
			return fmt.Errorf("tables of topic %s: %w", left[i].Name, err)
		}
		if err == nil && !removes && pointers.Usage().Writes == 0 && files.Usage() == (objstore.Usage{}) {
			left[i] = nil
		}
		return nil
	})
	return slices.DeleteFunc(left, func(t *cluster.Topic) bool { return t == nil }), err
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
	rest := *r
	if rest.Topics, err = r.unmatched(ctx, restored); err != nil {
		return nil, nil, nil, err
	}
	faults, err = rest.each(ctx, func(cfg *snapshot.Config, past *history.Config) error {
		names, renames, err := history.Match(ctx, cfg, past, restored)
		renamed, moved = append(renamed, names...), append(moved, renames...)
		return err
	})
	return renamed, moved, faults, err
}
