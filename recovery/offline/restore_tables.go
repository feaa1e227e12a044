package offline

import (
	"context"
	"fmt"

	"tidewater/tiering/restore"
)

// Tables are the tables of the topics that a restore brings back.
type Tables interface {
	// Match removes the rows of aborted transactions. It renames the tables that do not match their
	// logs even so, and returns their new names. moved has the renames of tables whose names a later
	// topic had taken. A fault of one table is no error: faults names the table and the cause.
	Match(ctx context.Context) (renamed, moved, faults []string, err error)
}

// rewindTables runs when the incarnation is complete, and before a broker can start on it. An error
// fails the restore, because the broker's catalog would serve rows that the logs do not have.
func (r *restorer) rewindTables(ctx context.Context, plan *restore.Plan) error {
	if r.at.IsZero() && len(plan.Aborted) == 0 {
		return nil
	}
	tables, err := r.cfg.Tables(r.store, plan)
	if err == nil {
		r.setAside, r.renamed, r.tableFaults, err = tables.Match(ctx)
	}
	if err != nil {
		return fmt.Errorf("take later and aborted rows out of the tables: %w; run the command again when the bucket answers", err)
	}
	return nil
}
