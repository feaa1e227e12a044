package failover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

// A promote replaces the read replica's own __consumer_offsets by that of the source. SaveOffsets
// reads the replica's offsets after the last client of the promoted broker has gone, and
// RestoreOffsets commits them in the promoted cluster before its first client comes.

const (
	// groupsAgain is the pause before a coordinator that is not ready is asked again.
	groupsAgain = 20 * time.Millisecond
	// adoptionsAtOnce lets many groups share each write to the disk.
	adoptionsAtOnce = 32
	// adoptTimeout leaves the coordinators time to load their logs, which can take about 40 s.
	adoptTimeout = 2 * time.Minute
	// listVersion is the first version of ListGroups that has the type of a group.
	listVersion = 5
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
	Next    *group.Cursor          `json:"next,omitempty"`
}

// pageRequest is the request of rpc.GroupOffsets. Older builds know only the bare partition.
type pageRequest struct {
	Partition int32         `json:"partition"`
	From      *group.Cursor `json:"from"`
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
		if loop.Sleep(ctx, groupsAgain) != nil {
			return partitionOffsets{Lost: []string{fmt.Sprintf("all groups in %s-%d (%v)", cluster.ConsumerOffsetsTopic, partition, err)}}
		}
	}
}

func (g *Groups) askLeader(ctx context.Context, partition int32) (found partitionOffsets, err error) {
	leader := g.Leader(g.View().TopicByName(cluster.ConsumerOffsetsTopic), partition)
	if leader == g.Node {
		return g.read(ctx, pageRequest{Partition: partition})
	}
	if leader == cluster.NoLeader || g.Network == nil {
		return found, errors.New("it has no leader")
	}
	if found, err = g.askPages(ctx, leader, partition); err != nil {
		return found, fmt.Errorf("ask broker %d: %w", leader, err)
	}
	return found, nil
}

// askPages asks another broker for all pages of a partition.
func (g *Groups) askPages(ctx context.Context, leader, partition int32) (found partitionOffsets, _ error) {
	for from := new(group.Cursor); from != nil; {
		page, err := rpc.AskJSON[partitionOffsets](ctx, &rpc.GroupOffsets, g.Network, leader, pageRequest{partition, from})
		if err != nil && strings.Contains(err.Error(), rpc.ErrMessage.Error()) { // only a peer's error text arrives
			return rpc.AskJSON[partitionOffsets](ctx, &rpc.GroupOffsets, g.Network, leader, partition)
		} else if err != nil {
			return found, err
		}
		for _, saved := range page.Offsets {
			// A group can continue from the previous page.
			if last := len(found.Offsets) - 1; last >= 0 && found.Offsets[last].Group == saved.Group {
				found.Offsets[last].Offsets = append(found.Offsets[last].Offsets, saved.Offsets...)
			} else {
				found.Offsets = append(found.Offsets, saved)
			}
		}
		found.Lost, from = page.Lost, page.Next
	}
	return found, nil
}

// Answer answers rpc.GroupOffsets.
func (g *Groups) Answer(ctx context.Context, from int32, request []byte) ([]byte, error) {
	if partition, err := strconv.Atoi(string(request)); err == nil {
		request = fmt.Appendf(nil, `{"partition":%d}`, partition)
	}
	return rpc.JSON(g.read)(ctx, from, request)
}

// read returns the groups of a partition that this broker leads.
func (g *Groups) read(ctx context.Context, r pageRequest) (found partitionOffsets, err error) {
	partition, all := r.Partition, map[string][]group.Commit{}
	// The list lacks the groups of a partition that is not led here, before or after it is made.
	t := g.View().TopicByName(cluster.ConsumerOffsetsTopic)
	if t == nil || !g.Here.Loaded(partition) {
		return found, kerr.NotCoordinator
	}
	resp, err := g.Here.Do(ctx, group.Client{ID: "promote"}, &kmsg.ListGroupsRequest{Version: listVersion})
	if err != nil {
		return found, err
	}
	list := resp.(*kmsg.ListGroupsResponse)
	if err := kerr.ErrorForCode(list.ErrorCode); err != nil {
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
		commits, err := g.Here.Commits(listed.Group)
		if err != nil {
			return found, err
		}
		if len(commits) > 0 {
			all[listed.Group] = commits
		}
	}
	all, found.Next = group.Page(all, r.From)
	for _, id := range slices.Sorted(maps.Keys(all)) {
		saved := offline.GroupOffsets{Group: id}
		for _, o := range all[id] {
			saved.Offsets = append(saved.Offsets, offline.GroupOffset(o))
		}
		found.Offsets = append(found.Offsets, saved)
	}
	if !g.Here.Loaded(partition) {
		return found, kerr.NotCoordinator
	}
	return found, nil
}

// RestoreOffsets commits the offsets of a promotion that are newer than the source's, moves all
// groups from its offsets to its report, and saves it in dataDir. It can run again after a crash.
func RestoreOffsets(ctx context.Context, groups *group.Coordinator, p *offline.Promotion, dataDir string) error {
	r := &p.Report
	adoptAll(ctx, p.Offsets, r, func(ctx context.Context, g offline.GroupOffsets) (bool, error) { return adopt(ctx, groups, g) })
	p.Offsets = nil
	for _, names := range [][]string{r.Groups, r.SourceGroups, r.LostGroups} {
		slices.Sort(names)
	}
	if err := ctx.Err(); err != nil {
		return err // the next start tries again
	}
	return p.Save(dataDir)
}

// adoptAll adopts each group, and reports its outcome. It gives up only after adoptTimeout without
// a success, so that one user's many groups cannot cost others their offsets.
func adoptAll(ctx context.Context, list []offline.GroupOffsets, r *offline.PromoteReport, adopt func(context.Context, offline.GroupOffsets) (bool, error)) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	stalled := time.AfterFunc(adoptTimeout, func() { stop(fmt.Errorf("no coordinator accepted offsets for %s", adoptTimeout)) })
	defer stalled.Stop()
	var mu sync.Mutex // guards r
	var running errgroup.Group
	running.SetLimit(adoptionsAtOnce)
	for _, g := range list {
		running.Go(func() error {
			all, err := adopt(ctx, g)
			if errors.Is(err, context.Canceled) && ctx.Err() != nil {
				err = context.Cause(ctx)
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				r.LostGroups = append(r.LostGroups, fmt.Sprintf("%s (%v)", g.Group, err))
				return nil
			case all:
				r.Groups = append(r.Groups, g.Group)
			default:
				r.SourceGroups = append(r.SourceGroups, g.Group)
			}
			stalled.Reset(adoptTimeout)
			return nil
		})
	}
	_ = running.Wait() // the report has the errors
}

// adopt calls Coordinator.Adopt until its error is not retriable, or the context ends.
func adopt(ctx context.Context, groups *group.Coordinator, g offline.GroupOffsets) (all bool, err error) {
	commits := make([]group.Commit, len(g.Offsets))
	for i, o := range g.Offsets {
		commits[i] = group.Commit(o)
	}
	for {
		if all, err = groups.Adopt(ctx, g.Group, commits); !kerr.IsRetriable(err) {
			return all, err
		}
		if loop.Sleep(ctx, groupsAgain) != nil {
			return false, err
		}
	}
}
