package maintain

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
)

// An optimization merges all small files that the tables have when it starts, without waiting for
// enough files of one size. It also takes each file that has a deleted row. It consists of ordinary
// merges (merge.go), so it only changes which files a plan chooses. Files that arrive later are not
// part of it, so it ends on a busy topic, too.

// optimization is the state of JobOptimize. It does not survive the committer.
type optimization struct {
	// lastSeq has, for each table, the sequence number of its newest commit at the start.
	lastSeq map[uuid.UUID]int64
	// results are the files that the optimization wrote. They are merged again while they are small.
	results map[string]bool
	report  Report
	// failures counts the attempts that failed in a row, and err is the last one if it ended the
	// optimization.
	failures int
	err      error
}

// Optimizing reports whether there is an optimization that has not ended.
func (mt *Maintainer) Optimizing() bool {
	return mt.optimization != nil && mt.optimization.report.Running
}

// covers reports whether a file of a table is part of the optimization.
func (o *optimization) covers(table uuid.UUID, f candidate) bool {
	return f.seq <= o.lastSeq[table] || o.results[f.path]
}

// choose returns the files of one table partition that the optimization merges next, or none.
func (o *optimization) choose(t *mergePlanner, files []candidate) []candidate {
	id := t.Meta.TableUUID()
	covered := slices.DeleteFunc(slices.Clone(files), func(f candidate) bool { return !o.covers(id, f) })
	if len(covered) < 2 {
		return nil
	}
	// Any two small files fit into one, so each merge leaves fewer files.
	chosen, _ := t.upTo(covered)
	return chosen
}

// due reports whether the optimization takes a file for its deleted rows. It does not take its own
// results for that, so it ends although an engine keeps deleting rows.
func (o *optimization) due(t *mergePlanner, f candidate) bool {
	return f.seq <= o.lastSeq[t.Meta.TableUUID()]
}

// count notes a committed merge. That includes one which was planned before the start.
func (o *optimization) count(m *Merge) {
	o.failures = 0
	for _, g := range m.groups {
		for _, f := range g.sources() {
			if !o.covers(m.uuid, f) {
				continue
			}
			// Each file of the start counts once, however often its rows are written.
			if !o.results[f.path] {
				o.report.Files, o.report.Bytes = o.report.Files+1, o.report.Bytes+f.bytes
			}
			delete(o.results, f.path)
			if g.merged.File != nil {
				o.results[g.merged.File.FilePath()] = true
			}
		}
	}
}

// FailOptimization counts a failed attempt of the optimization, if one is running. A conflict with
// an engine is retried. An error that persists ends the optimization, so that the waiting command
// reports it.
func (mt *Maintainer) FailOptimization(err error) {
	if !mt.Optimizing() {
		return
	}
	o := mt.optimization
	if o.failures++; o.failures >= mergeTriesMax {
		o.end(err)
	}
}

// end ends the optimization. err is nil if it has merged everything.
func (o *optimization) end(err error) { o.report.Running, o.results, o.err = false, nil, err }

// optimize starts an optimization, unless one is running or this is a dry run. A dry run reports
// the files that an optimization would merge.
func (mt *Maintainer) optimize(ctx context.Context, dryRun bool) (Report, error) {
	if dryRun {
		var r Report
		for _, t := range mt.currentPlanners() {
			candidates, err := t.candidates(ctx)
			if err != nil {
				return Report{}, err
			}
			for _, files := range candidates {
				several := len(smallOf(t, files)) > 1
				for _, f := range files {
					if f.deleted > 0 || several {
						r.Files, r.Bytes = r.Files+1, r.Bytes+f.bytes
					}
				}
			}
		}
		return r, nil
	}
	if !mt.Optimizing() {
		mt.optimization = &optimization{lastSeq: map[uuid.UUID]int64{}, results: map[string]bool{}, report: Report{Running: true}}
		for _, t := range mt.currentPlanners() {
			mt.optimization.lastSeq[t.Meta.TableUUID()] = t.Meta.LastSequenceNumber()
		}
	}
	return mt.optimization.report, nil
}

// Progress does JobProgress. The error is the one that has ended the optimization, if any.
func (mt *Maintainer) Progress() (Report, error) {
	if mt.optimization == nil {
		return Report{}, fmt.Errorf("no optimization of table %s is known: the broker that writes it has changed or restarted; start the job again",
			mt.tables.Config.Ident)
	}
	return mt.optimization.report, mt.optimization.err
}
