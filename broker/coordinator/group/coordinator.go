package group

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/broker/coordinator/share"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Topics describes the existing topics, for requests about offsets and for assignments.
type Topics interface {
	ByName(name string) (id record.TopicID, partitions int32, ok bool)
	ByID(id record.TopicID) (name string, partitions int32, ok bool)
	// Names returns the names of all topics, sorted.
	Names() []string
	// Racks returns the racks of a partition's replicas, nil if they are not known.
	Racks(id record.TopicID, partition int32) []string
	// Version changes whenever a topic is created, deleted or gets partitions.
	Version() uint64
}

// Coordinator serves the groups whose partition of __consumer_offsets this broker leads. All
// methods are safe for concurrent use, except that Step has one caller at a time: Run or the
// simulation.
type Coordinator struct {
	cfg                   Config
	memoryBudget, storage *memoryBudget
	*coordinator.Runtime[*core]
}

// Open returns a Coordinator that leads nothing yet.
func Open(cfg Config) (*Coordinator, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.fill()
	c := &Coordinator{cfg: cfg, memoryBudget: newMemoryBudget(cfg.MembersBytesMax), storage: newMemoryBudget(cfg.OffsetsBytesMax)}
	c.memoryBudget.Exhausted, c.storage.Exhausted = cfg.Exhausted, cfg.Exhausted
	c.Runtime = coordinator.New(coordinator.Config[*core]{
		What: "groups", Partitions: cfg.Partitions, StepEvery: cfg.ExpireEvery, LoadBytes: cfg.LoadBytes,
		LogRecords: cfg.LogRecords, Now: cfg.Now, Log: cfg.Log,
		New: func(partition int32, _ record.LeaderEpoch) *core {
			k := newCore(&c.cfg, cfg.Now())
			k.memoryBudget, k.storage, k.open.storage = c.memoryBudget, c.storage, c.storage
			if cfg.Past != nil && partition >= 0 {
				k.load.past = cfg.Past(partition)
			}
			return k
		},
	})
	return c, nil
}

// writeCode returns the code for the client after a write.
func writeCode(err error) int16 {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, logio.ErrNotLeader), errors.Is(err, logio.ErrClosed),
		errors.Is(err, logio.ErrUnknownPartition), errors.Is(err, logio.ErrFenced):
		return kerr.NotCoordinator.Code
	case errors.Is(err, logio.ErrTooLarge):
		return kerr.MessageTooLarge.Code
	case errors.Is(err, logio.ErrInvalidProducerEpoch):
		return kerr.InvalidProducerEpoch.Code
	case errors.Is(err, logio.ErrCoordinatorFenced):
		return kerr.TransactionCoordinatorFenced.Code
	case errors.Is(err, logio.ErrBusy), errors.Is(err, logio.ErrNotAvailable), errors.Is(err, logio.ErrStorage),
		errors.Is(err, logio.ErrNotVerified), errors.Is(err, logio.ErrNotEnoughReplicas), errors.Is(err, logio.ErrTooManyAborts):
		return kerr.CoordinatorNotAvailable.Code
	}
	return kerr.UnknownServerError.Code
}

// Submit handles a request: JoinGroup, SyncGroup, Heartbeat, LeaveGroup, OffsetCommit, OffsetFetch,
// OffsetDelete, DescribeGroups, ListGroups, DeleteGroups, ConsumerGroupHeartbeat,
// ConsumerGroupDescribe, one of the three for StreamsGroup, ShareGroupHeartbeat,
// ShareGroupDescribe, or one of the three for ShareGroupOffsets. Requests and responses are kmsg
// types with their Version set; the response to StreamsGroupHeartbeat is a *StreamsAnswer.
//
// It calls done exactly once with the response, maybe before it returns. done must not block. The
// request belongs to the coordinator until then.
func (c *Coordinator) Submit(cl Client, req kmsg.Request, done func(kmsg.Response)) {
	now := c.cfg.Now()
	switch r := req.(type) {
	case *kmsg.JoinGroupRequest:
		c.join(now, cl, r, done)
	case *kmsg.SyncGroupRequest:
		c.with(cl, auth.Read, r.Group, charged(cl.payer(), r.Group, func(k *core) { k.sync(now, r, done) }))
	case *kmsg.HeartbeatRequest:
		c.with(cl, auth.Read, r.Group, func(k *core) { k.heartbeat(now, r, done) })
	case *kmsg.LeaveGroupRequest:
		c.leave(now, cl, r, done)
	case *kmsg.OffsetCommitRequest:
		c.commit(now, cl, r, done)
	case *kmsg.OffsetDeleteRequest:
		denied := deniedTopics(cl, auth.Read, r.Topics, func(t *kmsg.OffsetDeleteRequestTopic) string { return t.Topic })
		c.withQuota(cl, auth.Delete, r.Group, func(k *core) { k.deleteOffsets(now, r, denied, done) })
	case *kmsg.OffsetFetchRequest:
		c.fetch(cl, r, done)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		c.beat(now, cl, r, done)
	case *kmsg.ConsumerGroupDescribeRequest:
		c.describeConsumers(cl, r, done)
	case *kmsg.ShareGroupHeartbeatRequest:
		c.withMember(cl, r.GroupID, r.MemberID, r.SubscribedTopicNames, func(k *core) { k.shareBeat(now, cl, r, done) })
	case *kmsg.ShareGroupDescribeRequest:
		c.describeShares(cl, r, done)
	case *kmsg.DescribeShareGroupOffsetsRequest:
		c.describeShareOffsets(cl, r, done)
	case *kmsg.AlterShareGroupOffsetsRequest:
		denied := deniedTopics(cl, auth.Read, r.Topics, func(t *kmsg.AlterShareGroupOffsetsRequestTopic) string { return t.Topic })
		c.withQuota(cl, auth.Read, r.GroupID, func(k *core) { k.alterShareOffsets(now, cl, r, denied, done) })
	case *kmsg.DeleteShareGroupOffsetsRequest:
		denied := deniedTopics(cl, auth.Read, r.Topics, func(t *kmsg.DeleteShareGroupOffsetsRequestTopic) string { return t.Topic })
		c.withQuota(cl, auth.Delete, r.GroupID, func(k *core) { k.deleteShareOffsets(now, cl, r, denied, done) })
	case *kmsg.StreamsGroupHeartbeatRequest:
		c.withMember(cl, r.Group, r.MemberID, TopologyTopics(r.Topology), func(k *core) { k.beatStreams(now, cl, r, done) })
	case *kmsg.StreamsGroupDescribeRequest:
		c.describeStreams(cl, r, done)
	case *kmsg.StreamsGroupTopologyDescriptionUpdateRequest:
		c.with(cl, auth.Read, r.Group, func(k *core) { k.answer(done, k.updateDescription(r)) })
	case *kmsg.DescribeGroupsRequest:
		c.describe(cl, r, done)
	case *kmsg.ListGroupsRequest:
		c.list(cl, r, done)
	case *kmsg.DeleteGroupsRequest:
		c.delete(now, cl, r, done)
	default:
		panic(fmt.Sprintf("group coordinator is given a %T", req))
	}
}

// Do is Submit for a caller that waits. The error is that of the context.
func (c *Coordinator) Do(ctx context.Context, cl Client, req kmsg.Request) (kmsg.Response, error) {
	return coordinator.Wait(ctx, func(done func(kmsg.Response)) { cl.inTurn(ctx, func(cl Client) { c.Submit(cl, req, done) }) })
}

func (c *Coordinator) list(cl Client, req *kmsg.ListGroupsRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.ListGroupsResponse)
	states, types := newFilter(req.StatesFilter), newFilter(req.TypesFilter)
	c.Each(cl.timed(func(k *core) {
		if k.loading {
			r.ErrorCode = kerr.CoordinatorLoadInProgress.Code
			return
		}
		r.Groups = append(r.Groups, k.list(states, types)...)
	}))
	if r.ErrorCode != 0 {
		r.Groups = nil // clients would take half a list for the whole
	}
	if !cl.sees(auth.Cluster, auth.ClusterName) { // a client that sees the cluster sees all its groups
		r.Groups = slices.DeleteFunc(r.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return !cl.sees(auth.Group, g.Group) })
	}
	done(r)
}

func (c *Coordinator) delete(now time.Time, cl Client, req *kmsg.DeleteGroupsRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.DeleteGroupsResponse)
	r.Groups = make([]kmsg.DeleteGroupsResponseGroup, len(req.Groups))
	if len(req.Groups) == 0 {
		done(r)
		return
	}
	var left atomic.Int32 // answers come from several loops
	left.Store(int32(len(req.Groups)))
	for i, id := range req.Groups {
		r.Groups[i].Group = id
		c.with(cl, auth.Delete, id, func(k *core) {
			k.delete(now, id, func(code int16) {
				r.Groups[i].ErrorCode = code
				if left.Add(-1) == 0 {
					done(r)
				}
			})
		})
	}
}

// DeleteTopics deletes the offsets of deleted topics, in the groups that are loaded here.
func (c *Coordinator) DeleteTopics(names []string) {
	set := map[string]bool{}
	for _, n := range names {
		set[n] = true
	}
	c.Each(func(k *core) { k.forgetTopics(c.cfg.Now(), set) })
}

// EachOffset calls fn with the committed offsets of all groups that this coordinator serves, in no
// order. Share groups finish records in any order. They count as if the finished ones were the
// first. shared is set for share groups. fn runs without the lock of all groups: next to a flood, a
// pass over 490,000 offsets can take ten seconds. A group is copied as a whole.
func (c *Coordinator) EachOffset(fn func(group, topic string, partition int32, committed record.Offset, shared bool)) {
	const pieceMin = 4096 // groups and offsets that are copied under one lock
	var piece []lagOffset
	for n := range c.cfg.Partitions() {
		var ids []string
		for serves := c.WithPartition(n, func(k *core) { ids = slices.Collect(maps.Keys(k.groups)) }); serves && len(ids) > 0; {
			piece = piece[:0]
			serves = c.WithPartition(n, func(k *core) {
				for groups := 0; len(ids) > 0 && groups+len(piece) < pieceMin; groups++ {
					piece, ids = k.appendLagOffsets(piece, ids[0]), ids[1:]
				}
			})
			for _, o := range piece {
				fn(o.group, o.topic, o.partition, o.committed, o.shared)
			}
		}
	}
}

// lagOffset has the arguments of one call by EachOffset.
type lagOffset struct {
	group, topic string
	committed    record.Offset
	partition    int32
	shared       bool
}

// appendLagOffsets appends the offsets of a group, unless that was deleted.
func (c *core) appendLagOffsets(to []lagOffset, id string) []lagOffset {
	g := c.groups[id]
	if g == nil {
		return to
	}
	for p, o := range g.offsets {
		if o, ok := c.cfg.current(p, o); ok {
			to = append(to, lagOffset{id, p.topic, record.Offset(o.offset), p.partition, false})
		}
	}
	if s := g.shares(); s != nil {
		s.eachOffset(func(topic string, partition int32, done record.Offset) {
			to = append(to, lagOffset{id, topic, done, partition, true})
		})
	}
	return to
}

// eachOffset is EachOffset of a share group.
func (s *shareGroup) eachOffset(fn func(topic string, partition int32, done record.Offset)) {
	for r, kept := range s.kept {
		if name, there := s.c.cfg.topicName(r.topic); there && kept.Start != share.Unset {
			fn(name, r.partition, kept.Start+record.Offset(kept.Completed()))
		}
	}
}
