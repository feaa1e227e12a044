package consumer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
)

const (
	// commitEvery is the default of Kafka's auto.commit.interval.ms.
	commitEvery = 5 * time.Second
	// pollBeatEvery is the time between heartbeats while the client polls. Partitions then move sooner
	// than with the group's own interval.
	pollBeatEvery = time.Second
)

// instance is one consumer. Only the holder of turn uses the fields below it.
type instance struct {
	s *Service
	options
	end  context.CancelFunc // of its goroutine
	turn chan struct{}      // size 1

	kafka   *client.Client
	used    time.Time
	removed bool
	memory  fair.Share

	member              loopback.GroupMember
	topics              []string // of the subscription
	pattern             string
	beatAt, committedAt time.Time
	beatEvery           time.Duration

	partitions []*partition // sorted by topic and number
	// first is the partition that a poll reads first. It moves on with each confirmed response.
	first int
	// stale says that a partition may have another leader.
	stale bool
	// cursor is that of the last response with records. strict is set once the client has sent one.
	cursor string
	strict bool
}

// partition has the position of the next fetch, and the others of the package comment.
type partition struct {
	client.PartitionPosition
	confirmed, committed loopback.Position
	// lost says that the log does not have the offset, so auto.offset.reset applies.
	lost bool
}

func newPartition(t *client.Topic, number int32) *partition {
	return &partition{PartitionPosition: client.PartitionPosition{Topic: t, Partition: number, Position: loopback.NoPosition},
		confirmed: loopback.NoPosition, committed: loopback.NoPosition}
}

// seek sets a position that needs no confirmation.
func (p *partition) seek(to loopback.Position) { p.Position, p.confirmed, p.lost = to, to, false }

func positionsOf(partitions []*partition) []*client.PartitionPosition {
	positions := make([]*client.PartitionPosition, len(partitions))
	for i, p := range partitions {
		positions[i] = &p.PartitionPosition
	}
	return positions
}

func (in *instance) subscribed() bool { return len(in.topics) > 0 || in.pattern != "" }

// confirm notes that the client has the last response, if its cursor says so. A client without
// cursors cannot say that, so each of its requests counts as a confirmation.
func (in *instance) confirm(cursor string) {
	if in.strict = in.strict || cursor != ""; in.strict && cursor != in.cursor {
		return
	}
	moved := false
	for _, p := range in.partitions {
		moved, p.confirmed = moved || p.confirmed != p.Position, p.Position
	}
	if moved {
		in.first++
	}
}

// tick does what is due between requests. After an error, the next tick or poll tries again.
func (in *instance) tick(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, commitEvery)
	defer stop()
	// Only a request joins. An instance that another one has replaced must not fight for its place.
	if in.member.Epoch > 0 && time.Since(in.beatAt) >= in.beatEvery-tickEvery {
		_ = in.heartbeat(ctx)
	}
	if in.autoCommit && time.Since(in.committedAt) >= commitEvery {
		in.committedAt = time.Now()
		_ = in.commitConfirmed(ctx, in.partitions)
	}
}

// heartbeat joins the group or stays in it, and takes the partitions that the group assigns. If the
// group has removed the member, the instance drops its partitions, and its epoch becomes 0.
func (in *instance) heartbeat(ctx context.Context) error {
	for {
		joining := in.member.Epoch == 0
		if joining {
			_ = in.setPartitions(nil) // that needs no memory
		}
		resp, err := in.kafka.Heartbeat(ctx, &in.member, in.topics, in.pattern, positionsOf(in.partitions))
		if err != nil && !joining && fault.Of(err).Code == fault.IllegalState {
			in.member.Epoch = 0
			return in.setPartitions(nil)
		}
		if err != nil {
			return err
		}
		in.beatAt, in.beatEvery = time.Now(), time.Duration(resp.HeartbeatIntervalMillis)*time.Millisecond
		if resp.Assignment == nil {
			return nil
		}
		// The group gives revoked partitions to others when the next heartbeat lacks them.
		if revoked, err := in.follow(ctx, resp.Assignment); err != nil || !revoked {
			return err
		}
	}
}

// follow replaces the partitions by those of an assignment, and reports whether any were revoked.
func (in *instance) follow(ctx context.Context, a *kmsg.ConsumerGroupHeartbeatResponseAssignment) (revoked bool, err error) {
	old, topics := map[record.PartitionID]*partition{}, map[record.TopicID]*client.Topic{}
	for _, p := range in.partitions {
		old[p.ID()], topics[p.Topic.ID] = p, p.Topic
	}
	var assigned []*partition
	for _, at := range a.Topics {
		t := topics[at.TopicID]
		if t == nil {
			if t, err = in.kafka.TopicByID(ctx, at.TopicID); err != nil && fault.Of(err).Code == fault.NoTopic {
				continue // it is deleted, or this broker has not heard of it yet
			} else if err != nil {
				return false, err
			}
			t.KeepOnlyLeaders()
		}
		for _, number := range at.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: number}
			if old[id] == nil {
				old[id] = newPartition(t, number)
			}
			assigned = append(assigned, old[id])
			delete(old, id)
		}
	}
	if len(old) > 0 && in.autoCommit {
		_ = in.commitConfirmed(ctx, in.partitions) // if it fails, the next member reads records again
	}
	if err = in.setPartitions(assigned); err != nil {
		in.kafka.Leave(ctx, &in.member) // others shall read them
		_ = in.setPartitions(nil)       // that needs no memory
	}
	return len(old) > 0, err
}

// setPartitions replaces the partitions, if there is memory for them.
func (in *instance) setPartitions(partitions []*partition) error {
	slices.SortFunc(partitions, func(a, b *partition) int {
		return cmp.Or(cmp.Compare(a.Topic.Name, b.Topic.Name), cmp.Compare(a.Partition, b.Partition))
	})
	bytes := instanceBytes + len(in.pattern)
	for _, name := range in.topics {
		bytes += len(name)
	}
	// A topic's metadata have all its partitions, however few of them are assigned. They can
	// be older than the assignment.
	for i, p := range partitions {
		if i+1 == len(partitions) || p.Topic != partitions[i+1].Topic {
			bytes += partitionBytes * max(len(p.Topic.Leaders), int(p.Partition)+1)
		}
	}
	// No instance gets more than half of what is free.
	if more, all := int64(bytes)-in.memory.Used(), in.s.state; more <= 0 || len(partitions) == 0 {
		in.memory.Add(more)
	} else if more > (all.Max()-all.Used())/2 || !in.memory.TryTake(more) {
		return errNoMemory
	}
	in.partitions = partitions
	return nil
}

// unsubscribe gives up all partitions.
func (in *instance) unsubscribe(ctx context.Context) {
	if in.autoCommit {
		_ = in.commitConfirmed(ctx, in.partitions) // if it fails, the next member reads records again
	}
	if in.member.Epoch > 0 {
		in.kafka.Leave(ctx, &in.member)
	}
	in.topics, in.pattern = nil, ""
	_ = in.setPartitions(nil) // that needs no memory
}

// commitConfirmed commits the confirmed positions that have changed.
func (in *instance) commitConfirmed(ctx context.Context, partitions []*partition) error {
	var offsets []client.Offset
	for _, p := range partitions {
		if p.confirmed != p.committed && p.confirmed.Offset >= 0 {
			offsets = append(offsets, client.Offset{PartitionPosition: client.PartitionPosition{Topic: p.Topic, Partition: p.Partition, Position: p.confirmed}})
		}
	}
	if len(offsets) == 0 {
		return nil
	}
	err := in.kafka.Commit(ctx, &in.member, offsets)
	for _, p := range partitions {
		if err == nil {
			p.committed = p.confirmed
		}
	}
	return err
}

// withEpoch calls commit, and once more after a heartbeat if the member's epoch was old.
func (in *instance) withEpoch(ctx context.Context, commit func() error) error {
	err := commit()
	if errors.Is(err, kerr.StaleMemberEpoch) && in.heartbeat(ctx) == nil && in.member.Epoch > 0 {
		return commit()
	}
	return err
}

// locate finds the positions that are missing: the group's offsets, or else by auto.offset.reset.
func (in *instance) locate(ctx context.Context) error {
	unknown := map[record.PartitionID]*partition{}
	var positions []*client.PartitionPosition
	for _, p := range in.partitions {
		if p.Offset < 0 && !p.lost {
			unknown[p.ID()], positions = p, append(positions, &p.PartitionPosition)
		}
	}
	if len(positions) > 0 {
		err := in.kafka.Committed(ctx, in.member.Group, positions, func(o client.Offset) error {
			unknown[o.ID()].seek(o.Position)
			unknown[o.ID()].committed = o.Position
			return nil
		})
		if err != nil {
			return err
		}
	}
	missing := slices.DeleteFunc(slices.Clone(in.partitions), func(p *partition) bool { return p.Offset >= 0 && !p.lost })
	switch {
	case len(missing) == 0:
		return nil
	case in.reset != 0:
		return in.seekEdge(ctx, missing, in.reset)
	case in.member.Group == "":
		return fault.New(fault.BadRequest, "%s: offset %d is out of range", &missing[0].PartitionPosition, missing[0].Offset)
	}
	return fault.New(fault.IllegalState, "%s has no valid offset, and auto.offset.reset is none; seek to one", &missing[0].PartitionPosition)
}

// seekEdge moves partitions to an edge of their logs. After an error, some of them have moved.
func (in *instance) seekEdge(ctx context.Context, partitions []*partition, edge client.OffsetSpec) error {
	positions := make([]*client.PartitionPosition, len(partitions))
	for i, p := range partitions {
		positions[i] = &client.PartitionPosition{Topic: p.Topic, Partition: p.Partition, Position: loopback.NoPosition}
	}
	err := in.kafka.Seek(ctx, positions, edge, in.committed)
	for i, p := range partitions {
		if positions[i].Offset >= 0 {
			p.seek(positions[i].Position)
		}
	}
	return err
}
