package sim

import (
	"context"
	"errors"
	"slices"

	"tidewater/broker/log/partition"
	"tidewater/internal/record"
)

// newCompaction returns the compaction limits and hooks of one process.
func (proc *process) newCompaction() *partition.Compaction {
	return &partition.Compaction{
		KeysBytesMax: 64 << 10,
		Salt: func() (salt [16]byte) {
			proc.w.random(salt[:])
			return salt
		},
		Pace: func(_ context.Context, bytes int64) error {
			proc.yields = bytes == 0 // 0 means: wait for a task that uses the segments
			proc.pass(proc.w.millis(1, 4))
			proc.yields = false
			return nil
		},
		Settled: func(_ context.Context, p *partition.Partition) record.Offset {
			return proc.lowest(p.ID(), (*partition.Partition).Settled)
		},
	}
}

// compact compacts and merges the segments of compacted topics, on leaders and followers alike.
func (proc *process) compact(ctx context.Context) error {
	var errs []error
	before, joined := proc.compaction.Segments.Load(), proc.compaction.Joined.Load()
	for _, p := range proc.parts {
		if p.model.topic.compacted {
			errs = append(errs, p.Compact(ctx, proc.compaction))
			errs = append(errs, p.Join(ctx, proc.compaction))
			proc.stepToRest()
		}
	}
	proc.w.stats.Compacted += int(proc.compaction.Segments.Load() - before)
	proc.w.stats.Joined += int(proc.compaction.Joined.Load() - joined)
	return errors.Join(errs...)
}

// lowest returns the lowest answer of a partition's replicas, or 0 if that is unknown. Like a real
// broker, it reads the members before and after it asks them, because the result is only valid if
// they did not change.
func (proc *process) lowest(id record.PartitionID, ask func(*partition.Partition) record.Offset) record.Offset {
	c := proc.node.c
	if !c.alone() && !c.agreeing[id] {
		return 0
	}
	members := slices.Clone(c.assigned[id])
	at := ask(proc.partition(id))
	for _, n := range c.nodes {
		proc.pass(proc.w.millis(0, 4))
		o := n.process
		if o == nil || !slices.Contains(proc.reach(), o) {
			return 0
		}
		at = min(at, ask(o.partition(id)))
	}
	if !slices.Equal(members, c.assigned[id]) || !c.alone() && !c.agreeing[id] {
		return 0
	}
	return at
}
