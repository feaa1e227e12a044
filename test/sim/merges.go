package sim

import (
	"context"
	"time"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/translate"
)

// In a history with Shape.Merges, two writers merge the table's small files at the same time:
//
//   - The broker that writes the table merges between its rounds, as in the product.
//   - An outside writer on each broker's machine rewrites all small files, as Spark's
//     rewrite_data_files does. It is a second committer that has no records to translate.
//
// A merge takes two turns, so that rounds, crashes, restores and the other writers get between the
// merged file and its commit. The final audit compares table and log.

// merger merges files with one committer.
type merger struct {
	committer *commit.Committer
	written   *maintain.Merge // waits for its commit
}

// turn commits the written merge, or writes the next one. It returns whether it has committed one.
func (m *merger) turn(ctx context.Context) (committed bool, err error) {
	if merge := m.written; merge != nil {
		m.written = nil
		err := m.committer.CommitMerge(ctx, merge)
		return err == nil, err
	}
	merge, err := m.committer.PlanMerge(ctx)
	if err != nil || merge == nil {
		return false, err
	}
	if err := merge.Write(ctx); err != nil {
		return false, err
	}
	m.written = merge
	return false, nil
}

// startMerges starts both writers of a process.
func startMerges(ctx context.Context, proc *process) {
	w := proc.w
	var own, outside merger
	proc.every("merge", 400*time.Millisecond, func() error {
		// A merge that is written is committed even if the broker no longer writes the table.
		if own.committer = proc.tier.committer; own.committer == nil || own.written == nil && !proc.commits() {
			return nil
		}
		committed, err := own.turn(ctx)
		if committed {
			w.stats.Merges++
		}
		return err
	})
	proc.every("rewrite", 500*time.Millisecond, func() (err error) {
		if proc.tier.committer == nil || w.closing {
			return nil
		}
		if outside.committer == nil {
			if outside.committer, err = proc.newCommitter(proc.tier.tableIn, func() []translate.Source { return nil }); err != nil {
				return err
			}
		}
		if outside.written == nil {
			// The round prepares the committer, and the job loads the table's newest state.
			if _, err := outside.committer.RunOnce(ctx); err != nil {
				return err
			}
			if _, err := outside.committer.Maintain(ctx, maintain.Job{Kind: maintain.JobOptimize}); err != nil {
				return err
			}
		}
		committed, err := outside.turn(ctx)
		if committed {
			w.stats.Rewrites++
		}
		return err
	})
}
