package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Losses of a restore that died.
//
// A restore reports what it did not find in the bucket. If it dies after its incarnation is
// complete, the report may never have been read. The next restore continues from that incarnation,
// whose logs have neither gaps nor open transactions:
//
//	incarnation 1   lost brokers ──┤
//	incarnation 2                  ├ restore, complete ✕ died, no broker started
//	incarnation 3                                      ├ restore, reports the losses of both
//
// Once a broker has started, the operator has had the report, and later restores leave it out.

// inherit adds to the plan what the restore that made the source did not find.
func (plan *Plan) inherit(ctx context.Context, cfg Config) error {
	before, err := manifest.ReadLosses(ctx, cfg.Store, plan.Source)
	if errors.Is(err, manifest.ErrCorrupt) {
		return fmt.Errorf("%w; if it stays so, delete %s: only the report about an earlier restore needs it", err, plan.Source.Losses())
	}
	if err != nil {
		return err
	}
	plan.NewestTail = max(plan.NewestTail, before.NewestTail)
	plan.Unlisted = append(plan.Unlisted, before.Unlisted...)
	plan.Late = append(plan.Late, before.Late...)
	plan.lose(before.Parts)
	behind := map[record.PartitionID]record.Offset{}
	for _, g := range before.Gaps {
		behind[g.Partition] = g.Behind
	}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		p.Behind = max(p.Behind, behind[p.Dir.ID])
	}
	aborted, err := plan.readAborted(ctx, cfg)
	plan.Aborted = aborted.Parts
	return err
}

// lose adds parts of transactions. If a part is there already, the older entry stays: its offsets
// are those of the lost records, and the log has grown by markers since.
func (plan *Plan) lose(parts []manifest.LostPart) {
	type part struct {
		topic     string
		partition int32
		producer  int64
	}
	known := map[part]bool{}
	for _, p := range plan.Lost {
		known[part{p.Topic, p.Partition, p.ProducerID}] = true
	}
	plan.Lost = append(plan.Lost, slices.DeleteFunc(slices.Clone(parts), func(p manifest.LostPart) bool {
		return known[part{p.Topic, p.Partition, p.ProducerID}]
	})...)
}

// storeLosses stores the losses for a later restore.
func (plan *Plan) storeLosses(ctx context.Context, cfg Config) error {
	l := manifest.Losses{Header: plan.Layout.Header(), NewestTail: plan.NewestTail, Unlisted: plan.Unlisted, Parts: plan.Lost, Late: plan.Late}
	for i := range plan.Partitions {
		if p := &plan.Partitions[i]; p.Behind > 0 {
			l.Gaps = append(l.Gaps, manifest.Gap{Partition: p.Dir.ID, Behind: p.Behind})
		}
	}
	if err := manifest.PutNew(ctx, cfg.Store, plan.Layout.Losses(), l.AppendTo(nil)); err != nil {
		return fmt.Errorf("store losses of the restore: %w", err)
	}
	return plan.storeAborted(ctx, cfg)
}
