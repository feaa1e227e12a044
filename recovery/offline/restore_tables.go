package offline

import (
	"context"
	"log/slog"

	"tidewater/tiering/restore"
)

// Tables are the tables of the topics that a restore brings back.
type Tables interface {
	// SetAside renames the tables that do not match their logs, and returns their new names. moved
	// has the renames of tables whose names a later topic had taken.
	SetAside(ctx context.Context) (renamed, moved []string, err error)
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
