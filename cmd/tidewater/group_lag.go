package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/logio"
)

// groupLag returns the state and the lag of a group. Each protocol has its own requests, and those
// of the other protocols do not find the group.
func groupLag(ctx context.Context, adm *kadm.Client, id string) (group kadm.DescribedGroupLag, err error) {
	for _, describe := range []func(context.Context, *kadm.Client, string) (kadm.DescribedGroupLag, error){classicLag, consumerLag, shareLag} {
		if group, err = describe(ctx, adm, id); !errors.Is(err, kerr.GroupIDNotFound) {
			break
		}
	}
	return group, err
}

func classicLag(ctx context.Context, adm *kadm.Client, id string) (kadm.DescribedGroupLag, error) {
	lags, err := adm.Lag(ctx, id)
	group := lags[id]
	for _, l := range group.Lag.Sorted() { // the library also counts deleted records
		if l.Err == nil {
			l.Lag = logio.Lag(l.Start.Offset, l.End.Offset, l.Commit.At)
			group.Lag[l.Topic][l.Partition] = l
		}
	}
	return group, errors.Join(err, group.Error())
}

// consumerLag is for the consumer protocol (KIP-848), which the HTTP proxy also uses.
func consumerLag(ctx context.Context, adm *kadm.Client, id string) (kadm.DescribedGroupLag, error) {
	groups, err := adm.DescribeConsumerGroups(ctx, id)
	if err := errors.Join(err, groups[id].Err); err != nil {
		return kadm.DescribedGroupLag{}, err
	}
	committed, err := adm.FetchOffsets(ctx, id)
	if err != nil {
		return kadm.DescribedGroupLag{}, err
	}
	members := map[string]kadm.TopicsSet{}
	for _, m := range groups[id].Members {
		members[m.MemberID] = m.Assignment
	}
	lag, err := lagOf(ctx, adm, committed, members)
	return kadm.DescribedGroupLag{State: groups[id].State, Lag: lag}, err
}

// shareLag takes a share group's start offsets as its committed ones. Its members share the
// partitions, so no row names one.
func shareLag(ctx context.Context, adm *kadm.Client, id string) (kadm.DescribedGroupLag, error) {
	groups, err := adm.DescribeShareGroups(ctx, id)
	if err := errors.Join(err, groups[id].Err); err != nil {
		return kadm.DescribedGroupLag{}, err
	}
	described, err := adm.DescribeShareGroupOffsets(ctx, id)
	if err := errors.Join(err, described.Error()); err != nil {
		return kadm.DescribedGroupLag{}, err
	}
	offsets, starts := described[id].Offsets, kadm.OffsetResponses{}
	for _, partitions := range offsets {
		for _, o := range partitions {
			starts.Add(kadm.OffsetResponse{Offset: kadm.Offset{Topic: o.Topic, Partition: o.Partition, At: o.StartOffset}, Err: o.Err})
		}
	}
	lag, err := lagOf(ctx, adm, starts, nil)
	// Records behind the start offset may be finished, so only the broker knows the lag.
	for _, l := range lag.Sorted() {
		if l.Err == nil && l.Commit.At >= 0 {
			l.Lag = offsets[l.Topic][l.Partition].Lag
			lag[l.Topic][l.Partition] = l
		}
	}
	return kadm.DescribedGroupLag{State: groups[id].GroupState, Lag: lag}, err
}

// lagOf returns the lag in all partitions of the topics that have an offset or a member. members
// has the partitions of each member id. It is nil for a share group, of which only the partitions
// with an offset count.
func lagOf(ctx context.Context, adm *kadm.Client, committed kadm.OffsetResponses, members map[string]kadm.TopicsSet) (kadm.GroupLag, error) {
	partitions := committed.Partitions()
	for _, assigned := range members {
		partitions.Merge(assigned)
	}
	if len(partitions) == 0 { // a request without topics would list all
		return nil, nil
	}
	starts, startsErr := adm.ListStartOffsets(ctx, partitions.Topics()...)
	ends, endsErr := adm.ListEndOffsets(ctx, partitions.Topics()...)
	// The partitions of a broker that does not answer get the lag -1.
	for _, err := range []error{startsErr, endsErr} {
		if _, some := errors.AsType[*kadm.ShardErrors](err); err != nil && !some {
			return nil, err
		}
	}
	if members != nil {
		ends.Each(func(end kadm.ListedOffset) {
			if end.Partition >= 0 {
				partitions.Add(end.Topic, end.Partition)
			}
		})
	}
	lag := kadm.GroupLag{}
	partitions.Each(func(topic string, n int32) {
		l := kadm.GroupMemberLag{Topic: topic, Partition: n, Commit: kadm.Offset{At: -1}, End: kadm.ListedOffset{Offset: -1}, Lag: -1}
		if o, ok := committed.Lookup(topic, n); ok {
			l.Commit, l.Err = o.Offset, o.Err
		}
		if end, ok := ends.Lookup(topic, n); !ok || end.Err != nil {
			l.Err = kerr.LeaderNotAvailable
		} else if l.End = end; l.Err == nil {
			l.Lag = logio.Lag(starts[topic][n].Offset, end.Offset, l.Commit.At)
		}
		for id, assigned := range members { // at most one has the partition
			if assigned.Lookup(topic, n) {
				l.Member = &kadm.DescribedGroupMember{MemberID: id}
			}
		}
		if lag[topic] == nil {
			lag[topic] = map[int32]kadm.GroupMemberLag{}
		}
		lag[topic][n] = l
	})
	return lag, nil
}
