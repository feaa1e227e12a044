package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/objstore"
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
	fork, err := readFork(ctx, cfg.Store, plan.Source)
	if err != nil {
		return err
	}
	acked := map[record.PartitionID]record.Offset{}
	for _, p := range fork.Partitions {
		if topic, err := record.ParseTopicID(p.TopicID); err == nil {
			acked[record.PartitionID{Topic: topic, Partition: p.Partition}] = p.Acked
		}
	}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		p.Behind, p.Acked = max(p.Behind, behind[p.Dir.ID]), max(p.Acked, acked[p.Dir.ID])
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

// storeLosses stores the losses for a later restore. From then on, none can cancel this one.
func (plan *Plan) storeLosses(ctx context.Context, cfg Config) error {
	l := manifest.Losses{Header: plan.Layout.Header(), NewestTail: plan.NewestTail, Unlisted: plan.Unlisted, Parts: plan.Lost, Late: plan.Late}
	for i := range plan.Partitions {
		if p := &plan.Partitions[i]; p.Behind > 0 {
			l.Gaps = append(l.Gaps, manifest.Gap{Partition: p.Dir.ID, Behind: p.Behind})
		}
	}
	if found, err := manifest.Create(ctx, cfg.Store, plan.Layout.Losses(), l.AppendTo(nil)); err != nil {
		return fmt.Errorf("store losses of the restore: %w", err)
	} else if found {
		return fmt.Errorf("%w: it has cancelled incarnation %d", ErrOtherSource, plan.Layout.Incarnation)
	}
	return plan.storeAborted(ctx, cfg)
}

// findUnlisted sets Plan.Unlisted from the extents that no partition has taken. Tail objects keep
// the records of a topic for a minute after it was given up on purpose. Those are no loss.
func (plan *Plan) findUnlisted(ctx context.Context, cfg Config, t *tails) error {
	givenUp := map[record.TopicID]bool{}
	left := t.left()
	if len(left) > 0 && cfg.Discarded != nil {
		discarded, err := cfg.Discarded(plan.Blob)
		if err != nil {
			return err
		}
		for _, topic := range discarded {
			givenUp[topic.ID] = true
		}
	}
	if len(left) > 0 && cfg.Deleted != nil {
		deleted, err := cfg.Deleted(plan.Blob)
		if err != nil {
			return err
		}
		for _, id := range deleted {
			givenUp[id] = true
		}
	}
	plan.UnlistedNames = map[record.TopicID]string{}
	for _, id := range left {
		name := t.topic(id)
		// Ask the bucket once for each topic whether it was deleted or unmounted.
		if _, asked := plan.UnlistedNames[id.Topic]; !asked {
			for _, key := range []string{plan.Source.DeletedPrefix() + manifest.TopicFolder(name, id.Topic), plan.Source.Offer(name, id.Topic)} {
				if _, err := cfg.Store.Head(ctx, key); err == nil {
					givenUp[id.Topic] = true
				} else if !errors.Is(err, objstore.ErrNotFound) {
					return err
				}
			}
		}
		if plan.UnlistedNames[id.Topic] = name; !givenUp[id.Topic] {
			plan.Unlisted = append(plan.Unlisted, id)
		}
	}
	return nil
}
