package offline

import (
	"context"
	"log/slog"

	"tidewater/internal/record"
	"tidewater/tiering/restore"
)

// Tables are the tables of the topics that a restore brings back.
type Tables interface {
	// Truncate removes the rows from the first aborted offset of each partition on.
	Truncate(ctx context.Context, first map[record.TopicID]map[int32]record.Offset) error
	// SetAside renames the tables that do not match their logs, and returns their new names. moved
	// has the renames of tables whose names a later topic had taken.
	SetAside(ctx context.Context) (renamed, moved []string, err error)
}

// truncateTables runs before the incarnation is complete. A restore to a past time changes no table
// at that point: if it fails, the operator may choose another time.
func (r *restorer) truncateTables(ctx context.Context, plan *restore.Plan) error {
	if !r.at.IsZero() || len(plan.Aborted) == 0 {
		return nil
	}
	tables, err := r.cfg.Tables(r.store, plan)
	if err != nil {
		return err
	}
	return tables.Truncate(ctx, plan.FirstAborted())
}

// setTablesAside runs when the incarnation is complete. An error does not fail the restore, because
// the restored cluster does the same for each table before it writes it.
func (r *restorer) setTablesAside(ctx context.Context, plan *restore.Plan) {
	if r.at.IsZero() && len(plan.Aborted) == 0 {
		return
	}
	tables, err := r.cfg.Tables(r.store, plan)
	if err == nil {
		r.setAside, r.renamed, err = tables.SetAside(ctx)
	}
	if err != nil {
		slog.Warn("failed to rename tables that have later rows; the broker renames them after its start", "error", err)
	}
}
