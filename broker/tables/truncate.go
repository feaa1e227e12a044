package tables

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"tidewater/internal/guard"
	"tidewater/catalog/server"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/tablefs"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// Truncate removes the rows of transactions that a restore has aborted. first has the first aborted
// offset of each partition, by topic. A table that another writer has changed there is renamed
// instead, as by SetAside. Truncate returns the new names of those.
func (r *Rewind) Truncate(ctx context.Context, bucket *objstore.Config, store objstore.Store, first map[record.TopicID]map[int32]record.Offset) (renamed []string, err error) {
	tables, err := server.New(catalogConfig(bucket, store, r.Layout))
	if err != nil {
		return nil, fmt.Errorf("open catalog: %w", err)
	}
	for _, t := range r.Topics {
		ident, _, err := Of(t.Name, t.Configs, nil)
		if err != nil || len(first[t.ID]) == 0 {
			continue // it has no table, or keeps all its records
		}
		x := commit.Truncation{Catalog: tables, FS: tablefs.FS{Store: store, Root: bucket.Root()}, Ident: ident, Ends: first[t.ID],
			Owner: commit.Owner{Topic: t.ID, Incarnation: uint64(r.Layout.Incarnation)}, Now: time.Now, Random: rand.Uint64}
		// The files of users can make Iceberg's library panic.
		err = guard.Call(func() error { return x.Run(ctx) })
		if fault := (*guard.PanicError)(nil); errors.Is(err, commit.ErrChanged) || errors.As(err, &fault) {
			for p, end := range first[t.ID] {
				r.Ends[record.PartitionID{Topic: t.ID, Partition: p}] = end
			}
			var names []string
			names, err = r.setAside(ctx, tables, commit.Names(ident, t.ID), t.ID)
			renamed = append(renamed, names...)
		}
		if err != nil {
			return nil, fmt.Errorf("topic %s: %w", t.Name, err)
		}
	}
	return renamed, nil
}
