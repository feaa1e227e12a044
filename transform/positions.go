package transform

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/internal/record"
	"tidewater/transform/api"
)

// kept stands for the position that a partition has already.
var kept = position{next: -1}

// offsetsPerCommit keeps a commit of offsets far below the size of a batch.
const offsetsPerCommit = 1000

// choosePositions returns the positions that a text for api.ParseStart stands for, by partition. If
// it names only some partitions, the others are kept with keep, and else at their end. It reads the
// input as the transform's user.
func (c *caller) choosePositions(ctx context.Context, t *cluster.Transform, text string, keep bool) ([]position, error) {
	start, err := api.ParseStart(text)
	if err != nil {
		return nil, err
	}
	user := c.s.newClient(t.User, t.Name)
	ends, err := user.listOffsets(ctx, t.Input, api.Latest, 0)
	if err != nil || start.Offsets == nil && start.Time == api.Latest {
		return ends, err
	}
	if start.Offsets == nil {
		at, err := user.listOffsets(ctx, t.Input, start.Time, len(ends))
		for p := range at {
			if at[p].next < 0 { // no record is that new
				at[p] = ends[p]
			}
		}
		return at, err
	}

	starts, err := user.listOffsets(ctx, t.Input, api.Earliest, len(ends))
	if err != nil {
		return nil, err
	}
	for p := range start.Offsets {
		if int(p) >= len(ends) {
			return nil, fmt.Errorf("--from: topic %s has no partition %d", t.Input.Name, p)
		}
	}
	at := slices.Clone(ends)
	for p := range at {
		offset, named := start.Offsets[int32(p)]
		if !named {
			offset, named = start.Offsets[api.AllPartitions]
		}
		switch next := record.Offset(offset); {
		case named && (next < starts[p].next || next > ends[p].next):
			return nil, fmt.Errorf("--from: offset %d is not in %s-%d: want %d to %d", next, t.Input.Name, p, starts[p].next, ends[p].next)
		case named:
			at[p].next = next
		case keep:
			at[p] = kept
		}
	}
	return at, nil
}

// keepPositions replaces kept by the positions of a transform that is paused and fenced.
func (c *caller) keepPositions(ctx context.Context, t *cluster.Transform, at []position) error {
	if !slices.Contains(at, kept) {
		return nil
	}
	old, err := c.s.newClient(t.User, t.Name).allPositions(ctx, t, len(at), true)
	if err != nil {
		return err
	}
	for p := range at {
		if at[p] != kept {
			continue
		}
		if at[p] = old[p]; at[p].next < 0 {
			return fmt.Errorf("the position in %s-%d is missing: name one for it in --from", t.Input.Name, p)
		}
	}
	return nil
}

// allPositions is positions for the first partitions of the input.
func (c *client) allPositions(ctx context.Context, t *cluster.Transform, partitions int, stable bool) (at []position, _ error) {
	all := make([]loopback.PartitionOffset, partitions)
	for p := range all {
		all[p] = loopback.PartitionOffset{Topic: t.Input, Partition: int32(p)}
	}
	err := c.kafka.AtCoordinator(ctx, retryFor(callPatience), loopback.GroupCoordinator, t.Group(), func(node int32) (err error) {
		at, err = c.positions(ctx, node, t, all, stable)
		return err
	})
	return at, err
}

// storePositions gives a transform a new group with the positions.
func (c *caller) storePositions(ctx context.Context, t *cluster.Transform, at []position) error {
	t.Run, t.Partitions = rand.Uint64(), int32(len(at))
	offsets := make([]loopback.PartitionOffset, len(at))
	for p := range at {
		offsets[p] = at[p].in(t.Input, int32(p))
	}
	user := c.s.newClient(t.User, t.Name)
	for some := range slices.Chunk(offsets, offsetsPerCommit) {
		if err := user.kafka.CommitOffsets(ctx, retryFor(callPatience), &loopback.GroupMember{Group: t.Group()}, some); err != nil {
			return fmt.Errorf("store the position: %w", err)
		}
	}
	return nil
}

// listOffsets returns the offsets of committed records for a time of ListOffsets, by partition. It
// asks for the given number of partitions, or with 0 for all.
func (c *client) listOffsets(ctx context.Context, ref cluster.TopicRef, time int64, partitions int) (at []position, _ error) {
	err := retryFor(callPatience).Do(ctx, func() error {
		topic := c.s.cfg.Controller.View().Topic(ref.ID)
		if topic == nil {
			return fmt.Errorf("%w: %s", cluster.ErrUnknownTopic, ref.Name)
		}
		if partitions == 0 {
			partitions = len(topic.Partitions)
		}
		at = slices.Repeat([]position{kept}, partitions)
		byLeader := map[int32][]loopback.PartitionOffset{}
		for p := range int32(partitions) {
			node := c.s.cfg.Leader(topic, p)
			byLeader[node] = append(byLeader[node], loopback.PartitionOffset{Topic: ref, Partition: p})
		}
		for node, asked := range byLeader { // order does not matter
			for i, found := range c.kafka.ListOffsets(ctx, node, time, true, asked) {
				if found.Err != nil {
					return fmt.Errorf("find an offset: %w", found.Err)
				}
				at[asked[i].Partition] = positionOf(found.Position)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return at, nil
}
