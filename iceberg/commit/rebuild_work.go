package commit

import (
	"context"
	"errors"
	"maps"

	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// comparisonsMax is how often the old table is read before it counts as unreadable. A snapshot can
// expire while it is read.
const comparisonsMax = 3

// tableBuild fills the new tables of one rebuild. Its work shares no state with the topic's rounds.
type tableBuild struct {
	id   string
	next *Committer
	// old has the offsets at which next stops. Each plan replaces it.
	old *oldTables

	// done of total offsets are in the new table. moved: the last round has made progress. complete:
	// it has ended without an error.
	done, total     int64
	moved, complete bool
	// losses are those that compared has found. unread counts the comparisons that failed in a row.
	compared comparison
	losses   []rebuildLoss
	unread   int
	// near: the tables were compared, and a later round has reached old again.
	near bool
}

func newTableBuild(cfg Config, id string) (_ *tableBuild, err error) {
	b, bucketEnd := &tableBuild{id: id}, cfg.BucketEnd
	cfg.Ident = snapshot.RebuildIdent(cfg.Ident, id)
	// The new table has no history, and is never replaced itself.
	cfg.Point, cfg.RestoreWindow, cfg.History.Origin, cfg.HasUpsert = nil, nil, nil, nil
	// Right after the switch the table has two names. A former committer that still writes to this one
	// must not delete files of the other.
	cfg.Maintain.KeepExpired = true
	cfg.BucketEnd = func(id record.PartitionID) record.Offset {
		if b.next.tables.Main.Meta == nil {
			return bucketEnd(id) // any record may bring the columns of the partition spec
		}
		return min(bucketEnd(id), b.old.Main.Offsets.Marks[id.Partition].End)
	}
	if b.next, err = New(cfg); err != nil {
		return nil, err
	}
	return b, nil
}

func (b *tableBuild) reached() bool { return b.complete && b.done == b.total }

func (b *tableBuild) isCompared() bool { return b.compared.identity == b.identity() }

// identity returns a text that changes if a user drops or edits one of the new tables.
func (b *tableBuild) identity() string {
	var parts []any
	for _, t := range b.next.tables.All() {
		parts = append(parts, t.Meta.TableUUID(), t.Meta.Properties()[catalog.PropertyEdited])
	}
	return shortHash(parts...)
}

// work does one round. Each one that reaches the old table is followed by a comparison.
func (b *tableBuild) work(ctx context.Context) error {
	b.near = false
	if err := b.round(ctx); err != nil || !b.reached() {
		return err
	}
	again := b.isCompared() // the first comparison is long, so the old table is ahead after it
	err := b.compare(ctx)
	b.near = again && err == nil
	return err
}

// compare updates losses with the offsets that are not compared yet. The build has reached old.
func (b *tableBuild) compare(ctx context.Context) error {
	c := b.compared
	if !b.isCompared() {
		c = comparison{identity: b.identity()}
	}
	lost, returned, err := compareRows(ctx, b.old.Tables, b.next.tables, c.ends, comparedOffsetsMax)
	// A rebuild also repairs a table with damaged files, if the operator accepts the risk.
	if errors.Is(err, errOldUnread) && !snapshot.Passing(ctx, err) {
		if b.unread++; b.unread >= comparisonsMax || c.unread != nil {
			c.unread, err = err, nil
		}
	}
	if err != nil {
		return err
	}
	c.ends, c.lost, c.returned = maps.Clone(b.old.Main.Offsets.Marks), c.lost+lost, c.returned+returned
	b.compared, b.losses, b.unread = c, c.losses(b.old.Tables, b.next.tables), 0
	for i := range b.losses {
		b.losses[i].key += "-" + b.id // a rebuild that begins again with other types may lose other rows
	}
	return nil
}

// round moves the new table towards the offsets of the old one, and counts how far it is.
func (b *tableBuild) round(ctx context.Context) error {
	goal := b.old.Main.Offsets.Marks
	// The old table may end inside a transaction. It has passed only those whose markers are uploaded.
	b.next.uploaded = map[int32]record.Offset{}
	for p, m := range goal {
		b.next.uploaded[p] = m.End
	}
	b.next.ready = b.next.ready && b.complete // after a panic, too
	b.complete, b.next.evolver.replaces = false, b.old.Main.Meta
	round, err := b.next.RunOnce(ctx)
	// A rebuild has no part of unfinishedBytesMax, and may wait long for its next round.
	if err == nil && b.next.ready && unfinishedBytes(b.next) > unfinishedFreeBytes {
		err = b.next.evolver.addColumns(ctx, b.next.tables.Main, &b.next.cfg.Topic)
	}
	if err != nil && unfinishedBytes(b.next) > unfinishedFreeBytes {
		dropUnfinished(b.next)
	}
	if b.moved = round.Moved || round.Behind; err != nil {
		return err
	}
	if !b.next.ready && !b.moved {
		return errNoValues
	}
	var done, total record.Offset
	for p, old := range goal {
		m, begun := b.next.tables.Main.Offsets.Marks[p]
		if !begun {
			o, err := b.next.cfg.LogOffsets(p)
			if err != nil {
				return err
			}
			m = snapshot.Mark{Start: o.LogStart, End: o.LogStart}
		}
		done, total = done+m.End-m.Start, total+max(old.End, m.End)-m.Start
	}
	b.done, b.total, b.complete = int64(done), int64(total), b.next.ready
	return nil
}
