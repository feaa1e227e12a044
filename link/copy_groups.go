package link

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/loopback"
	"tidewater/broker/peer/rpc"
	"tidewater/link/groups"
	"tidewater/link/source"
)

// groupsRequest is the request of rpc.LinkGroups.
type groupsRequest struct {
	Link string `json:"link"`
	// Applied is the position of the sender's view. The receiver's view must not be older.
	Applied uint64 `json:"applied"`
	// Partitions are those of __consumer_offsets that the receiver leads.
	Partitions map[int32]bool `json:"partitions"`
	// Release has the topics of releaseGroups. It is empty for copyGroups.
	Release map[string]bool `json:"release,omitempty"`
	// List has the topics for Report.Own. It is empty for copyGroups, too.
	List map[string]bool `json:"list,omitempty"`
	// From is where the page of Report.Own begins.
	From *group.Cursor `json:"from,omitempty"`
}

// AwaitOffsets implements kafka.Config.AwaitOffsets.
func (s *Service) AwaitOffsets(ctx context.Context, cl group.Client, req *kmsg.OffsetFetchRequest) (pending map[string]bool) {
	if !s.open.Load() {
		return nil
	}
	return s.groups.Await(ctx, cl, req)
}

// copyGroups has all coordinators copy the offsets that their groups have at the source now.
func (s *Service) copyGroups(ctx context.Context, l *cluster.Link, _ *source.Client) (notes []string, _ error) {
	// In a new cluster, the first attempt creates the coordinators. Only a peer's error text arrives.
	starting := func(err error) bool {
		return strings.Contains(err.Error(), errNoCoordinator.Error()) || strings.Contains(err.Error(), kerr.CoordinatorLoadInProgress.Message)
	}
	var r groups.Report
	err := loopback.RetryPolicy{Retriable: starting, Pause: pollEvery / 10, Timeout: pollEvery}.Do(ctx, func() (err error) {
		r, err = s.askCoordinators(ctx, groupsRequest{Link: l.Name})
		return err
	})
	return slices.Concat(
		listNote("groups that commit on both sides keep their local offsets; delete those to follow the source again", r.BothSides),
		listNote("groups that are ahead of a mirror topic wait for it if they start here", r.Ahead),
		listNote("some offsets of these groups are not copied", r.Refused)), err
}

// releaseGroups lets the source's offsets replace the local commits in some topics. Without it, a
// second cutover would continue where the groups were before the rollback.
func (s *Service) releaseGroups(ctx context.Context, l *cluster.Link, topics []string) error {
	r := groupsRequest{Link: l.Name, Release: map[string]bool{}}
	for _, name := range topics {
		r.Release[name] = true
	}
	_, err := s.askCoordinators(ctx, r)
	return err
}

// listNote returns a note with some of the items, or none without items.
func listNote(text string, items []string) []string {
	const shownMax = 10
	if items = slices.Compact(slices.Sorted(slices.Values(items))); len(items) == 0 {
		return nil
	} else if len(items) > shownMax {
		items = append(items[:shownMax], "and more")
	}
	return []string{text + ": " + strings.Join(items, ", ")}
}

func (s *Service) askCoordinators(ctx context.Context, r groupsRequest) (all groups.Report, _ error) {
	err := s.cfg.CreateOffsetsTopic(ctx)
	v := s.cfg.Controller.View()
	t := v.TopicByName(cluster.ConsumerOffsetsTopic)
	if t == nil {
		return all, cmp.Or(err, errNoCoordinator)
	}
	led := map[int32]map[int32]bool{}
	for n := range int32(len(t.Partitions)) {
		node := s.cfg.Coordinators.LeaderOf(t, n)
		if led[node] == nil {
			led[node] = map[int32]bool{}
		}
		led[node][n] = true
	}
	var calls errgroup.Group
	var reports []*groups.Report
	for node, partitions := range led {
		r, report := r, new(groups.Report)
		r.Applied, r.Partitions, reports = uint64(v.Applied()), partitions, append(reports, report)
		calls.Go(func() (err error) {
			switch {
			case node == s.cfg.Node:
				*report, err = s.answerGroups(ctx, r)
			case node == cluster.NoLeader || s.cfg.Network == nil:
				err = errNoCoordinator
			default:
				*report, err = s.askCoordinator(ctx, node, r)
			}
			return err
		})
	}
	err = calls.Wait()
	all.Own = map[string][]group.Commit{}
	for _, r := range reports {
		maps.Copy(all.Own, r.Own)
		all.BothSides, all.Ahead, all.Refused = append(all.BothSides, r.BothSides...), append(all.Ahead, r.Ahead...), append(all.Refused, r.Refused...)
	}
	return all, err
}

// askCoordinator asks another broker. Only an answer to List can have several pages.
func (s *Service) askCoordinator(ctx context.Context, node int32, r groupsRequest) (report groups.Report, _ error) {
	own := map[string][]group.Commit{}
	err := group.JoinPages(own, func(from *group.Cursor) (_ map[string][]group.Commit, _ *group.Cursor, err error) {
		r.From = from
		report, err = rpc.AskJSON[groups.Report](ctx, &rpc.LinkGroups, s.cfg.Network, node, r)
		return report.Own, report.Next, err
	})
	report.Own = own
	return report, err
}

var errNoCoordinator = errors.New("a coordinator of groups is not ready (see 'tidewater cluster status')")

// answerGroups answers rpc.LinkGroups.
func (s *Service) answerGroups(ctx context.Context, r groupsRequest) (none groups.Report, err error) {
	if !s.open.Load() {
		return none, errNoCoordinator
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	v, coordinator := s.cfg.Controller.View(), s.cfg.Coordinators.Groups
	if uint64(v.Applied()) < r.Applied {
		if v, err = s.cfg.Controller.Fresh(ctx); err != nil {
			return none, err
		}
	}
	if len(r.List) > 0 {
		own, err := coordinator.OwnCommits(slices.Sorted(maps.Keys(r.Partitions)), r.List)
		own, next := group.Page(own, r.From)
		return groups.Report{Own: own, Next: next}, err
	}
	for n := range r.Partitions {
		if !coordinator.Loaded(n) {
			return none, errNoCoordinator
		}
		if len(r.Release) > 0 {
			err = cmp.Or(err, coordinator.MarkCopied(ctx, groups.Owner(r.Link), n, r.Release))
		}
	}
	l, t := v.Link(r.Link), v.TopicByName(cluster.ConsumerOffsetsTopic)
	if len(r.Release) > 0 || l == nil || l.Paused || t == nil {
		return none, err
	}
	return s.groups.CopyAll(ctx, l, r.Partitions, int32(len(t.Partitions)))
}
