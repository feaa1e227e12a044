package offline

import (
	"context"
	"errors"
	"fmt"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/partition"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// BucketCheck compares replicas with the bucket, before one of them continues alone.
type BucketCheck struct {
	Store    objstore.Store // nil if the configuration has no bucket
	Identity *datadir.Identity

	tails map[record.PartitionID]restore.TailEnd // nil before the first check
}

// End returns where the bucket's records of a partition end, if it has committed records that the
// replica lacks, and 0 otherwise. The recovered log assigns these offsets a second time, to other
// records. End fails where that would do harm: the bucket has the records in segments, or the
// topic has a table, which may have their rows and would miss the new ones. The lost leader's tail
// objects do no harm: once the recovered log continues in a later epoch, nothing reads them.
func (c *BucketCheck) End(ctx context.Context, t *cluster.Topic, g *journal.Group, committed record.Offset) (record.Offset, error) {
	s := t.OwnSettings()
	id, store := c.Identity, c.Store
	if !s.Tiered || !id.InBucket {
		return 0, nil
	}
	if store == nil {
		return 0, fmt.Errorf("topic %s is tiered: set --bucket, so that the recovery can check whether the bucket has newer records than this broker", t.Name)
	}
	l := manifest.Layout{ClusterID: id.ClusterID, Incarnation: uint32(id.Incarnation)}
	archived, m := record.Offset(0), manifest.NewReader(store, manifest.Dir{Layout: l, Topic: t.Name, ID: g.ID})
	switch err := m.Load(ctx); {
	case err == nil:
		archived = m.Current().End
	case !errors.Is(err, objstore.ErrNotFound):
		return 0, fmt.Errorf("read the manifest of %s-%d: %w", t.Name, g.ID.Partition, err)
	}
	if c.tails == nil {
		var err error
		cfg := restore.Config{Store: store, AtOnce: parallel.AtMost(requestsAtOnce), Work: restore.NewWorkspace("")}
		defer cfg.Work.Close()
		if c.tails, err = restore.TailEnds(ctx, cfg, l); err != nil {
			return 0, err
		}
	}
	end, tail := archived, c.tails[g.ID]
	// Two logs that have a record of one epoch at the same offset are equal up to there. So a
	// replica that has the newest record of the tail lacks nothing, even if it does not know it to
	// be committed.
	if tail.Next > max(archived, committed) && !partition.JournalHas(g, tail.Next, tail.Epoch) {
		end = tail.Next
	}
	if end <= committed {
		return 0, nil
	}
	if archived > committed || s.Iceberg.On() {
		return end, fmt.Errorf("the bucket has the records of %s-%d up to offset %d, this broker only up to %d: "+
			"use 'tidewater restore' instead, which loses fewer records",
			t.Name, g.ID.Partition, end, committed)
	}
	return end, nil
}
