package history

import (
	"context"

	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Config says what restores, mounts and elections have done to a topic's log.
type Config struct {
	// Forks returns, by partition, how much of the log is the same as in an earlier incarnation. known
	// is false, or Forks is nil, if the bucket does not say.
	Forks func(ctx context.Context, incarnation uint64) (forks map[int32]Fork, known bool, err error)
	// Origin returns the topic whose history the tables of a mounted or restored topic have yet to
	// get, or nil. It may be nil.
	Origin func(context.Context) (*Origin, error)
	// LeaderOffsets returns the offsets of a partition at its leader. It is called only if a source
	// ends before the table. Nil: a log that lost records without a restore is noticed at its next
	// record.
	LeaderOffsets func(context.Context, record.PartitionID) (logio.Offsets, error)
	// RemovalTime returns a context that ends when Match has had enough time to remove rows from one
	// table. Match then renames the table instead. Nil: the time has no limit.
	RemovalTime func(context.Context) (context.Context, context.CancelFunc)
	// CopyBytes bounds the files that one call of Inherit copies.
	CopyBytes int64
}

// Reconciler makes the tables of one topic fit its log. It is for one caller at a time.
type Reconciler struct {
	cfg    *Config
	tables *snapshot.Tables
	// translator finds aborted records in the log.
	translator  *translate.Translator
	inheritance tableInheritor
	// forked has the tables whose offsets were compared with the forks of a restore.
	forked map[*snapshot.Table]bool
	// compared has, by partition, the leader epoch in which the log was found to fit the tables.
	compared map[int32]record.LeaderEpoch
	// uncommitted has the offsets from which the log has to say which rows are aborted.
	uncommitted snapshot.PartitionOffsets
}

// New returns a reconciler that has compared nothing.
func New(cfg *Config, tables *snapshot.Tables, translator *translate.Translator) *Reconciler {
	r := &Reconciler{cfg: cfg, tables: tables, translator: translator, forked: map[*snapshot.Table]bool{}, compared: map[int32]record.LeaderEpoch{}}
	r.inheritance = tableInheritor{cfg: cfg, tables: tables, findAborted: r.findAborted}
	return r
}

// Inherit takes the next steps that give the tables of a restored or mounted topic their history.
// It returns ErrCopying if more follow. Call it before the tables are loaded or created.
func (r *Reconciler) Inherit(ctx context.Context) error {
	if r.tables.Config.External {
		return r.inheritance.forgetOrigin(ctx)
	}
	return r.inheritance.run(ctx)
}

// Check compares the loaded tables with a restored log, and removes the rows of aborted
// transactions. It stops a table that has rows of lost records. Call it before the first commit.
func (r *Reconciler) Check(ctx context.Context) error {
	compare := r.compareRestored
	if r.tables.Config.External {
		compare = r.reconcileExternal
	}
	found, err := compare(ctx)
	if err != nil {
		return err
	}
	all, err := r.storeDivergence(ctx, found)
	if err != nil || len(all) == 0 {
		return err
	}
	// A stopped table has no rounds, so compare its other partitions here. Retention would otherwise
	// delete the records that prove their losses.
	if err := r.compareAllElected(ctx, all, found); err != nil {
		return err
	}
	return r.CheckDiverged(ctx, found)
}

// Reset forgets all comparisons, because the topic has another table.
func (r *Reconciler) Reset() {
	r.uncommitted = nil
	clear(r.compared)
}

// SafeOffsets returns the offsets of the topic's table, but only up to where it diverges from the
// log or may have aborted rows. Retention must keep the records from there on.
func (r *Reconciler) SafeOffsets() snapshot.Offsets {
	diverged, _ := r.tables.Main.Divergence() // Check reports the error
	safe, _ := r.tables.Main.Offsets.Below(diverged)
	safe, _ = safe.Below(r.uncommitted)
	return safe
}

// forksOf returns where the logs have left those of a table's offsets. known is false if the table
// is not from before a restore, or if the bucket does not say.
func (c *Config) forksOf(ctx context.Context, t *snapshot.Table) (_ map[int32]Fork, known bool, _ error) {
	if !t.Restored() || c.Forks == nil {
		return nil, false, nil
	}
	return c.Forks(ctx, t.Offsets.Owner.Incarnation)
}
