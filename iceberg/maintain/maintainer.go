package maintain

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
)

// MergeBytesDefault is the default of Config.MergeBytes.
const MergeBytesDefault = 128 << 20

// Config has the limits of maintenance.
type Config struct {
	// SnapshotsMin snapshots of main are kept whatever their age (default 20),
	// SnapshotsMax are kept at most (default 100), SnapshotAge is how long in
	// between (default 24 h), for tables whose properties do not say it.
	SnapshotsMin, SnapshotsMax int
	SnapshotAge                time.Duration
	// MergeFiles small files of about the same size are merged into one (default 32). MergeBytes is
	// how large a merged file gets (default 128 MiB); files of half that size are never merged again.
	MergeFiles int
	MergeBytes int64
	// KeepExpired leaves the files of expired snapshots to a later JobClean.
	KeepExpired bool
	// OtherFolders returns the folders of the catalog's other tables (tablefs.Folder). It is called
	// before orphans or the files of expired snapshots are deleted. Nil: no other table has the same
	// folder.
	OtherFolders func(ctx context.Context, except catalog.Ident) ([]string, error)
}

// Maintainer maintains the tables of one topic. It is for one caller at a time.
type Maintainer struct {
	cfg              *Config
	tables           *snapshot.Tables
	planners         map[*snapshot.Table]*mergePlanner
	lettersFirst     bool // the last planned merge was of the topic's table
	merged           Merges
	expired, deleted int64         // snapshots and orphans
	optimization     *optimization // the last one; nil if there was none
	// unused has the orphans of both tables that wait for their deletion, sorted by key.
	unused []unusedFile
}

// New returns the maintainer of a topic's tables. It fills in the defaults of cfg.
func New(cfg *Config, tables *snapshot.Tables) *Maintainer {
	cfg.SnapshotsMin, cfg.SnapshotsMax = cmp.Or(cfg.SnapshotsMin, 20), cmp.Or(cfg.SnapshotsMax, 100)
	cfg.SnapshotAge = cmp.Or(cfg.SnapshotAge, 24*time.Hour)
	cfg.MergeFiles, cfg.MergeBytes = cmp.Or(cfg.MergeFiles, 32), cmp.Or(cfg.MergeBytes, MergeBytesDefault)
	return &Maintainer{cfg: cfg, tables: tables, planners: map[*snapshot.Table]*mergePlanner{}}
}

// Counts returns what was merged, and how many snapshots and orphans were removed, since New.
func (mt *Maintainer) Counts() (merged Merges, expired, deleted int64) {
	merged = mt.merged
	merged.Waiting = int64(mt.currentPlanners()[0].small)
	return merged, mt.expired, mt.deleted
}

// Run does JobOptimize, JobExpire or JobClean. The tables must just have been loaded, and no files
// may wait for their commit. JobOptimize only starts the work, which PlanMerge then hands out.
func (mt *Maintainer) Run(ctx context.Context, job Job) (Report, error) {
	switch job.Kind {
	case JobOptimize:
		return mt.optimize(ctx, job.DryRun)
	case JobExpire:
		return mt.expireNow(ctx, job)
	case JobClean:
		return mt.clean(ctx, job)
	}
	return Report{}, fmt.Errorf("%w: a maintainer does not run %q", ErrInvalidJob, job.Kind)
}
