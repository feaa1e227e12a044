package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/group"
	"tidewater/broker/offline"
	"tidewater/broker/rpc"
	"tidewater/internal/record"
)

// A promote replaces the read replica's own __consumer_offsets by that of the source. SaveOffsets
// reads the replica's offsets after the last client of the promoted broker has gone, and
// RestoreOffsets commits them in the promoted cluster before its first client comes.

const (
	// groupsAgain is the pause before a coordinator that is not ready is asked again.
	groupsAgain = 20 * time.Millisecond
	// groupWait bounds how long one broker is asked for one group.
	groupWait = time.Second
	// Versions of the requests: ListGroups has the type of a group, the others name topics.
	listVersion, fetchVersion, commitVersion = 5, 7, 8
)

// Groups are the consumer groups of a read replica, on all its brokers.
type Groups struct {
	Node int32
	Here *group.Coordinator
	View func() *cluster.View
	// Leader returns the broker that leads a partition of __consumer_offsets.
	Leader  func(t *cluster.Topic, partition int32) int32
	Network rpc.Network // nil in a cluster of one
}

// partitionOffsets are the groups in one partition of __consumer_offsets: the answer to
// rpc.GroupOffsets.
type partitionOffsets struct {
	Offsets []offline.GroupOffsets `json:"offsets,omitempty"`
	Lost    []string               `json:"lost,omitempty"`
}

// SaveOffsets adds the committed offsets of all groups to a promotion. Its report names the groups
// that cannot be read before the context ends.
func (g *Groups) SaveOffsets(ctx context.Context, p *offline.Promotion) {
	t := g.View().TopicByName(cluster.ConsumerOffsetsTopic)
	if t == nil {
		return
	}
	// Side by side, so that a partition without a leader does not use up the time of the others.
	found := make([]partitionOffsets, len(t.Partitions))
	var asking sync.WaitGroup
	for n := range found {
		asking.Go(func() { found[n] = g.await(ctx, int32(n)) })
	}
	asking.Wait()
	for _, f := range found {
		p.Offsets, p.Report.LostGroups = append(p.Offsets, f.Offsets...), append(p.Report.LostGroups, f.Lost...)
	}
}

// await asks the leader of a partition until it answers, or the context ends.
func (g *Groups) await(ctx context.Context, partition int32) partitionOffsets {
	for {
		found, err := g.askLeader(ctx, partition)
		if err == nil {
			return found
		}
		select {
		case <-ctx.Done():
			return partitionOffsets{Lost: []string{fmt.Sprintf("all groups in %s-%d (%v)", cluster.ConsumerOffsetsTopic, partition, err)}}
		case <-time.After(groupsAgain):
		}
	}
}

func (g *Groups) askLeader(ctx context.Context, partition int32) (found partitionOffsets, err error) {
	leader := g.Leader(g.View().TopicByName(cluster.ConsumerOffsetsTopic), partition)
	if leader == g.Node {
		return g.read(ctx, partition)
	}
	if leader == cluster.NoLeader || g.Network == nil {
		return found, errors.New("it has no leader")
	}
	answer, err := rpc.GroupOffsets.Ask(ctx, g.Network, leader, strconv.AppendInt(nil, int64(partition), 10))
	if err != nil {
		return found, fmt.Errorf("ask broker %d: %w", leader, err)
	}
	err = json.Unmarshal(answer, &found)
	return found, err
}

// Answer answers rpc.GroupOffsets.
func (g *Groups) Answer(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	var partition int32
	if err := json.Unmarshal(request, &partition); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	found, err := g.read(ctx, partition)
	if err != nil {
		return nil, err
	}
	return json.Marshal(found)
}

// read returns the groups of a partition that this broker leads.
func (g *Groups) read(ctx context.Context, partition int32) (found partitionOffsets, err error) {
	// The list lacks the groups of a partition that is not led here, before or after it is made.
	t := g.View().TopicByName(cluster.ConsumerOffsetsTopic)
	if t == nil || !g.Here.Loaded(partition) {
		return found, kerr.NotCoordinator
	}
	list, err := ask(ctx, g.Here, &kmsg.ListGroupsRequest{Version: listVersion}, func(r *kmsg.ListGroupsResponse) int16 { return r.ErrorCode })
	if err != nil {
		return found, err
	}
	for _, listed := range list.Groups {
		if record.KeyedPartition(listed.Group, int32(len(t.Partitions))) != partition {
			continue
		}
		if listed.GroupType == "share" {
			found.Lost = append(found.Lost, listed.Group+" (it is a share group)")
			continue
		}
		// The caller asks the next leader soon if the partition moves.
		asking, stop := context.WithTimeout(ctx, groupWait)
		offsets, err := committed(asking, g.Here, listed.Group)
		if stop(); err != nil {
			return found, err
		}
		if len(offsets) > 0 {
			found.Offsets = append(found.Offsets, offline.GroupOffsets{Group: listed.Group, Offsets: offsets})
		}
	}
	if !g.Here.Loaded(partition) {
		return found, kerr.NotCoordinator
	}
	return found, nil
}

// RestoreOffsets commits the offsets of a promotion for the groups that have none, and moves all
// groups from its offsets to its report. It can run again after a crash.
func RestoreOffsets(ctx context.Context, groups *group.Coordinator, p *offline.Promotion) {
	r := &p.Report
	for _, g := range p.Offsets {
		has, err := committed(ctx, groups, g.Group)
		if err == nil && len(has) > 0 {
			r.SourceGroups = append(r.SourceGroups, g.Group)
			continue
		}
		if err == nil {
			err = commit(ctx, groups, g)
		}
		if err != nil {
			r.LostGroups = append(r.LostGroups, fmt.Sprintf("%s (%v)", g.Group, err))
			continue
		}
		r.Groups = append(r.Groups, g.Group)
	}
	p.Offsets = nil
	for _, names := range [][]string{r.Groups, r.SourceGroups, r.LostGroups} {
		slices.Sort(names)
	}
}

// committed returns all committed offsets of a group.
func committed(ctx context.Context, groups *group.Coordinator, name string) (offsets []offline.GroupOffset, err error) {
	req := &kmsg.OffsetFetchRequest{Version: fetchVersion, Group: name}
	r, err := ask(ctx, groups, req, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode })
	if err != nil {
		return nil, err
	}
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			if p.Offset >= 0 {
				offsets = append(offsets, offline.GroupOffset{Topic: t.Topic, Partition: p.Partition, Offset: p.Offset, Metadata: p.Metadata})
			}
		}
	}
	return offsets, nil
}

// commit commits the offsets of a group without members.
func commit(ctx context.Context, groups *group.Coordinator, g offline.GroupOffsets) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Generation = commitVersion, g.Group, -1
	for _, o := range g.Offsets {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != o.Topic {
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: o.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: o.Partition, Offset: o.Offset, LeaderEpoch: -1, Metadata: o.Metadata})
	}
	_, err := ask(ctx, groups, req, func(r *kmsg.OffsetCommitResponse) int16 {
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				// The source may have deleted a topic a moment ago.
				if p.ErrorCode != 0 && p.ErrorCode != kerr.UnknownTopicOrPartition.Code {
					return p.ErrorCode
				}
			}
		}
		return 0
	})
	return err
}

// ask sends a request to the coordinator until code finds no retriable error in the response, or
// the context ends.
func ask[R kmsg.Response](ctx context.Context, groups *group.Coordinator, req kmsg.Request, code func(R) int16) (r R, err error) {
	for {
		resp, err := groups.Do(ctx, group.Client{ID: "promote"}, req)
		if err != nil {
			return r, err
		}
		r = resp.(R)
		if err = kerr.ErrorForCode(code(r)); !kerr.IsRetriable(err) {
			return r, err
		}
		select {
		case <-ctx.Done():
			return r, err
		case <-time.After(groupsAgain):
		}
	}
}
