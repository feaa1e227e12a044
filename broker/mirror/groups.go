package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/group"
	"tidewater/broker/offline"
)

// A promote replaces the read replica's own __consumer_offsets by that of the source. SaveOffsets
// reads the replica's offsets after its last client has gone, and RestoreOffsets commits them in
// the promoted cluster before its first client comes.

const (
	// groupsAgain is the pause before a coordinator that is not ready is asked again.
	groupsAgain = 20 * time.Millisecond
	// Versions of the requests: ListGroups has the type of a group, the others name topics.
	listVersion, fetchVersion, commitVersion = 5, 7, 8
)

// SaveOffsets adds the committed offsets of all groups to a promotion. Its report names the groups
// that cannot be read.
func SaveOffsets(ctx context.Context, groups *group.Coordinator, p *offline.Promotion) {
	req := &kmsg.ListGroupsRequest{Version: listVersion}
	list, err := ask(ctx, groups, req, func(r *kmsg.ListGroupsResponse) int16 { return r.ErrorCode })
	if err != nil {
		p.Report.LostGroups = append(p.Report.LostGroups, fmt.Sprintf("all groups (%v)", err))
		return
	}
	for _, g := range list.Groups {
		offsets, err := committed(ctx, groups, g.Group)
		if g.GroupType == "share" {
			err = errors.New("it is a share group")
		}
		if err != nil {
			p.Report.LostGroups = append(p.Report.LostGroups, fmt.Sprintf("%s (%v)", g.Group, err))
		} else if len(offsets) > 0 {
			p.Offsets = append(p.Offsets, offline.GroupOffsets{Group: g.Group, Offsets: offsets})
		}
	}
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
