package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/record"
)

// Offsets are read from the broker that lists their group. FindCoordinator would make the source
// create __consumer_offsets, and Kafka 2.8 would need one for each group.

const (
	// answerTimeout is how long a broker may be silent before it counts as unreachable.
	answerTimeout = 3 * time.Second
	// requestsAtOnce limits the concurrent requests of one call.
	requestsAtOnce = 4
	// keptBytesMax limits the memory of the groups or offsets that one call returns. Each counts with
	// its texts and entryBytes.
	keptBytesMax, entryBytes = 64 << 20, 100
	// batchedOffsetFetch is the first version of OffsetFetch for several groups (Kafka 3.0).
	batchedOffsetFetch = 8
)

var errTooManyGroups = fmt.Errorf("the source's groups take more than %d bytes; let the link's user describe fewer of them", keptBytesMax)

// GroupListing has groups of the source by their ids.
type GroupListing struct {
	Groups map[string]ListedGroup
	// Loading says that a coordinator will soon know more groups.
	Loading bool
}

// ListedGroup is a group with its coordinator. An active one has members.
type ListedGroup struct {
	Broker int32
	Active bool
}

// GroupOffsets are the offsets of a group, or a Kafka error.
type GroupOffsets struct {
	Offsets []GroupOffset
	Err     error
}

// GroupOffset is a committed offset, unless an open transaction makes it Unstable.
type GroupOffset struct {
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string
	Unstable  bool
}

// ask sends a request that the source must answer within answerTimeout.
func ask[R kmsg.Response](ctx context.Context, to kmsg.Requestor, req kmsg.Request) (none R, _ error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	resp, err := to.Request(ctx, req)
	if err != nil {
		return none, fmt.Errorf("send %s to the source: %w", kmsg.NameForKey(req.Key()), err)
	}
	return resp.(R), nil
}

// askWithRetry repeats a failed request once. An old connection may have broken, and franz-go
// reports a refused response before it closes that connection.
func askWithRetry[R kmsg.Response](ctx context.Context, to kmsg.Requestor, req kmsg.Request) (R, error) {
	resp, err := ask[R](ctx, to, req)
	if err != nil && ctx.Err() == nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrTooLarge) {
		return ask[R](ctx, to, req)
	}
	return resp, err
}

// ListGroups lists the wanted groups, without share groups, if the source has this cluster id. With
// an error, it still returns the groups of the brokers that answer.
func (c *Client) ListGroups(ctx context.Context, clusterID string, wants func(id string) bool) (GroupListing, error) {
	cluster, err := ask[*kmsg.MetadataResponse](ctx, c, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
	if err != nil {
		return GroupListing{}, err
	}
	if text(cluster.ClusterID) != clusterID {
		return GroupListing{}, fmt.Errorf("the source's addresses do not lead to cluster %q", clusterID)
	}
	listing, bytes := GroupListing{Groups: map[string]ListedGroup{}}, 0
	var mu sync.Mutex
	var requests errgroup.Group
	requests.SetLimit(requestsAtOnce)
	for _, b := range cluster.Brokers {
		requests.Go(func() error {
			resp, err := askWithRetry[*kmsg.ListGroupsResponse](ctx, c.Broker(int(b.NodeID)), &kmsg.ListGroupsRequest{})
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			err = kerr.ErrorForCode(resp.ErrorCode)
			listing.Loading = listing.Loading || kerr.IsRetriable(err)
			for _, g := range resp.Groups {
				if g.ProtocolType == "share" || !wants(g.Group) {
					continue
				}
				if bytes += entryBytes + len(g.Group); bytes > keptBytesMax {
					return errTooManyGroups
				}
				listing.Groups[g.Group] = ListedGroup{Broker: b.NodeID, Active: !slices.Contains([]string{"", "Empty", "Dead"}, g.GroupState)}
			}
			return err
		})
	}
	err = requests.Wait()
	return listing, err
}

// GroupPartitions has partitions by the ids of groups.
type GroupPartitions map[string]kadm.TopicsSet

// Add adds a partition of a group.
func (g GroupPartitions) Add(group, topic string, partition int32) {
	set := g[group]
	set.Add(topic, partition)
	g[group] = set
}

// request has both forms of OffsetFetch. An old broker gets only the first group.
func (g GroupPartitions) request(ids []string) *kmsg.OffsetFetchRequest {
	req := &kmsg.OffsetFetchRequest{Group: ids[0], RequireStable: len(g) > 0, Groups: make([]kmsg.OffsetFetchRequestGroup, len(ids))}
	for i, id := range ids {
		req.Groups[i].Group = id
		for _, t := range g[id].Sorted() {
			req.Groups[i].Topics = append(req.Groups[i].Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
			if i == 0 {
				req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
			}
		}
	}
	return req
}

// ReadOffsets returns the offsets that groups of one broker have in the wanted partitions. If
// partitions are named, it reads only those, and reports their open transactions. Without its name,
// Kafka omits a partition whose first commit is in a transaction.
func (c *Client) ReadOffsets(ctx context.Context, broker int32, ids []string, named GroupPartitions,
	wants func(topic string, partition int32) bool,
) (map[string]GroupOffsets, error) {
	found, bytes := map[string]GroupOffsets{}, 0
	var mu sync.Mutex
	read := func(ctx context.Context, ids []string) (version int16, _ error) {
		resp, err := askWithRetry[*kmsg.OffsetFetchResponse](ctx, c.Broker(int(broker)), named.request(ids))
		if err != nil {
			return 0, err
		}
		mu.Lock()
		defer mu.Unlock()
		for _, g := range groupsOf(resp, ids[0]) {
			if slices.Contains(ids, g.Group) {
				found[g.Group] = offsetsOf(g, wants, &bytes)
			}
		}
		if bytes > keptBytesMax {
			return 0, fmt.Errorf("%w: the offsets take more than %d bytes", ErrTooLarge, keptBytesMax)
		}
		return resp.Version, nil
	}
	if version, err := read(ctx, ids); err != nil || version >= batchedOffsetFetch {
		return found, err
	}
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(requestsAtOnce)
	for one := range slices.Chunk(ids[1:], 1) {
		requests.Go(func() error { _, err := read(ctx, one); return err })
	}
	return found, requests.Wait()
}

// InChunks calls read for up to atOnce groups at a time, and for both halves of a chunk that fails
// with ErrTooLarge. Any other error ends it. If groups are too large alone, it continues with the
// others, and then returns an error that names one of them.
func InChunks(ids []string, atOnce int, read func(ids []string) error) (tooLarge error) {
	for some := range slices.Chunk(ids, atOnce) {
		err := read(some)
		if errors.Is(err, ErrTooLarge) && len(some) > 1 {
			err = InChunks(some, (len(some)+1)/2, read)
		} else if errors.Is(err, ErrTooLarge) {
			err = fmt.Errorf("read group %.200q: %w; delete offsets that it does not need at the source", some[0], err)
		}
		if err != nil && !errors.Is(err, ErrTooLarge) {
			return err
		}
		tooLarge = cmp.Or(tooLarge, err)
	}
	return tooLarge
}

// groupsOf returns a response in the form for several groups.
func groupsOf(resp *kmsg.OffsetFetchResponse, first string) []kmsg.OffsetFetchResponseGroup {
	if resp.Version >= batchedOffsetFetch {
		return resp.Groups
	}
	g := kmsg.OffsetFetchResponseGroup{Group: first, ErrorCode: resp.ErrorCode}
	for _, t := range resp.Topics {
		topic := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition(p))
		}
		g.Topics = append(g.Topics, topic)
	}
	return []kmsg.OffsetFetchResponseGroup{g}
}

// offsetsOf returns the wanted offsets of a group, each partition once, and adds up their memory.
func offsetsOf(g kmsg.OffsetFetchResponseGroup, wants func(string, int32) bool, bytes *int) GroupOffsets {
	found, seen := GroupOffsets{Err: kerr.ErrorForCode(g.ErrorCode)}, map[GroupOffset]bool{}
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			o, unstable := GroupOffset{Topic: t.Topic, Partition: p.Partition}, p.ErrorCode == kerr.UnstableOffsetCommit.Code
			if (unstable || p.ErrorCode == 0 && p.Offset >= 0) && wants(t.Topic, p.Partition) && !seen[o] {
				seen[o] = true
				o.Offset, o.Metadata, o.Unstable = p.Offset, text(p.Metadata), unstable
				found.Offsets = append(found.Offsets, o)
				*bytes += entryBytes + len(o.Metadata)
			}
		}
	}
	return found
}

// TopicIDs returns the ids of the topics of some offsets. An id is zero if the source has none, or
// lacks the topic.
func (c *Client) TopicIDs(ctx context.Context, read map[string]GroupOffsets) (map[string]record.TopicID, error) {
	req, names := &kmsg.MetadataRequest{}, map[string]bool{}
	for _, g := range read {
		for _, o := range g.Offsets {
			if !names[o.Topic] {
				names[o.Topic], req.Topics = true, append(req.Topics, kmsg.MetadataRequestTopic{Topic: new(o.Topic)})
			}
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	resp, err := ask[*kmsg.MetadataResponse](ctx, c, req)
	if err != nil {
		return nil, err
	}
	ids := map[string]record.TopicID{}
	for _, t := range resp.Topics {
		ids[text(t.Topic)] = t.TopicID
	}
	return ids, nil
}

func text(nullable *string) string { return *cmp.Or(nullable, new(string)) }
