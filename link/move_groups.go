package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
	"tidewater/link/move"
	"tidewater/link/source"
)

// ownCommits returns, by group, the offsets that clients have committed here. A group with only
// copies has never left the source.
func (h *moveHost) ownCommits(mirrors []*cluster.Mirror) (map[string][]group.Commit, error) {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	r := groupsRequest{Link: h.link.Name, List: map[string]bool{}}
	for _, m := range mirrors {
		r.List[m.Name] = true
	}
	here, err := h.s.askCoordinators(ctx, r)
	return here.Own, err
}

// planGroups names the groups that have committed here. Only a person can tell a group that has
// moved from one that was tried here.
func (h *moveHost) planGroups(mirrors []*cluster.Mirror, effect string) (plan []string) {
	own, err := h.ownCommits(mirrors)
	if err != nil {
		plan = append(plan, printable("Failed to list all groups that have committed here: "+err.Error()))
	}
	if len(own) > 0 {
		plan = append(plan, "These groups have committed here. "+effect,
			"Keep those that have moved here. Remove one that was only a trial with 'tidewater group delete', or it can repeat or skip records:")
	}
	for _, id := range slices.Sorted(maps.Keys(own)) {
		plan = append(plan, printable("  "+id))
	}
	return plan
}

// The effects of a move on the groups of planGroups.
const (
	groupsInCutover  = "They continue at those offsets, whatever they have read at the source."
	groupsInRollback = "The source gets those offsets, except where the group has read further there."
)

func (h *moveHost) GroupCommits(mirrors []*cluster.Mirror) (commits []func() error, _ error) {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	own, err := h.ownCommits(mirrors)
	if err != nil || len(own) == 0 {
		return nil, err
	}
	ids := slices.Sorted(maps.Keys(own))
	active, describeErr := h.there.GroupsWithMembers(ids)
	listed, listErr := h.from.ListGroups(ctx, h.link.SourceCluster, func(id string) bool { return own[id] != nil }) // for the newer protocols
	if err := errors.Join(describeErr, listErr); err != nil {
		return nil, err
	}
	read, err := readAtSource(ctx, h.from, listed, mirrors)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		offsets := slices.DeleteFunc(own[id], func(o group.Commit) bool {
			return o.Offset < read[group.Place{Group: id, Topic: o.Topic, Partition: o.Partition}]
		})
		if len(offsets) == 0 {
			continue
		}
		if listed.Groups[id].Active || slices.Contains(active, id) {
			// This is no refusal: Kafka Streams leaves its members behind until their sessions expire.
			return nil, fmt.Errorf("group %s has members at the source: stop them, or delete the group's offsets here", id)
		}
		commits = append(commits, func() error { return h.there.Commit(id, offsets) })
	}
	return commits, nil
}

// readAtSource returns how far groups have read at the source, up to the cutover. A higher offset
// there proves nothing about the records that were written here.
func readAtSource(ctx context.Context, from *source.Client, listed source.GroupListing, mirrors []*cluster.Mirror) (map[group.Place]int64, error) {
	const groupsAtOnce = 100
	ends, byBroker, read := map[string][]record.Offset{}, map[int32][]string{}, map[group.Place]int64{}
	for _, m := range mirrors {
		ends[m.Name] = m.Ends
	}
	for id, g := range listed.Groups {
		byBroker[g.Broker] = append(byBroker[g.Broker], id)
	}
	for broker, ids := range byBroker {
		err := source.InChunks(ids, groupsAtOnce, func(some []string) error {
			found, err := from.ReadOffsets(ctx, broker, some, nil, func(topic string, p int32) bool { return p >= 0 && int(p) < len(ends[topic]) })
			for id, g := range found {
				err = cmp.Or(err, g.Err)
				for _, o := range g.Offsets {
					read[group.Place{Group: id, Topic: o.Topic, Partition: o.Partition}] = min(o.Offset, int64(ends[o.Topic][o.Partition]))
				}
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("read the offsets of groups at the source: %w", err)
		}
	}
	return read, nil
}

func (h *moveHost) ReleaseGroups(mirrors []*cluster.Mirror) error {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	return h.s.releaseGroups(ctx, h.link, move.Names(mirrors))
}
