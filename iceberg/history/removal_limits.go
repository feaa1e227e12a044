package history

import (
	"context"
	"errors"
	"fmt"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
)

// All topics wait while a restore removes rows from one table, and users decide how much work that
// is. So the removal has a budget. A table that exceeds it gets a copy, which delays no other
// topic.

const (
	// removalFilesMax and removalBytesMax bound the files that a restore reads to remove rows from one
	// table. A delete file counts once for each data file to which it may apply.
	removalFilesMax = 1024
	removalBytesMax = 1 << 30
	// undoReadsMax bounds the reads with which a restore looks for changes after its time. Each
	// rollback costs one.
	undoReadsMax = 32
)

// errOverBudget is a fault of one table. It wraps no error of a context, so it is no Outage.
var errOverBudget = errors.New("to remove the rows in place would hold up the restore")

// withFewReads returns a view of a table that can read undoReadsMax files, one at a time. Further
// reads fail with errOverBudget.
func withFewReads(t *snapshot.Table) *snapshot.Table {
	view, cfg := *t, *t.Config
	view.Config, cfg.FS.Store = &cfg, &countedStore{Store: cfg.FS.Store}
	return &view
}

type countedStore struct {
	objstore.Store
	reads int
}

// Get implements objstore.Store.
func (s *countedStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if s.reads++; s.reads > undoReadsMax {
		return nil, errOverBudget
	}
	return s.Store.Get(ctx, key, offset, length)
}

// checkBudget returns errOverBudget if a restore must not read the parts. Their manifests may
// understate the sizes; then Config.RemovalTime ends the work.
func checkBudget(parts []*scan.Part) error {
	files, bytes := 0, int64(0)
	for _, part := range parts {
		for size := range part.Sizes() {
			if files++; files > removalFilesMax || size > removalBytesMax-bytes {
				return fmt.Errorf("%w: it has to read more than %d files or %d MiB", errOverBudget, removalFilesMax, removalBytesMax>>20)
			}
			bytes += max(size, 0)
		}
	}
	return nil
}

// removeInTime is remove within the budget of a restore.
//
// Only the preparation can run out of time, and it leaves nothing but orphans. The commit runs with
// the caller's context: if it were cut off, it might still be applied after the caller has decided
// to replace the table.
func removeInTime(ctx context.Context, cfg *Config, t *snapshot.Table, w *snapshot.Rewriter, next snapshot.Offsets) error {
	updates, err := prepareInTime(ctx, cfg, t, w, next)
	if err != nil || updates == nil {
		return err
	}
	return t.Commit(ctx, updates...)
}

func prepareInTime(ctx context.Context, cfg *Config, t *snapshot.Table, w *snapshot.Rewriter, next snapshot.Offsets) ([]icetable.Update, error) {
	limit := cfg.RemovalTime
	if limit == nil {
		limit = context.WithCancel
	}
	limited, done := limit(ctx)
	defer done()
	// The removal would hide an unchecked edit. The commit of a count does no harm if it comes late.
	var updates []icetable.Update
	err := deviation.CheckEdits(limited, t)
	if err == nil {
		updates, err = prepareRemoval(limited, t, w, next, checkBudget)
	}
	// The libraries and the stores report the end of a context in many ways, so ask the contexts.
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case limited.Err() != nil:
		return nil, fmt.Errorf("%w: its time has ended", errOverBudget)
	}
	return updates, err
}
