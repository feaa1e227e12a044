// Package members describes a group and its members for the console, in the same form for each
// protocol. It keeps no state.
package members

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/phrase"
)

// Group is a group of any protocol.
type Group struct {
	ID, Type, State string
	Coordinator     int32
	Members         []Member
	Opaque          bool // some assignment was not decoded
}

// Member is a consumer in a group.
type Member struct {
	ID, Client, Host string
	Assigned         kadm.TopicsSet
}

// Partitions says which partitions a member reads, such as "orders 0, 1".
func (m Member) Partitions() string {
	var parts []string
	for _, t := range m.Assigned.Sorted() {
		parts = append(parts, t.Topic+" "+strings.ReplaceAll(strings.Trim(fmt.Sprint(t.Partitions), "[]"), " ", ", "))
	}
	return phrase.Shorten(strings.Join(parts, "; "), 300)
}

// Members write their assignments themselves, and decoding can multiply their size. So these limit
// the bytes that are decoded, of one member and of a group.
const (
	assignmentBytesMax  = 64 << 10
	assignmentsBytesMax = 1 << 20
)

// describeClassic returns nil if there is no such group of the classic protocol.
func describeClassic(ctx context.Context, client *kgo.Client, id string) (*Group, error) {
	// One group makes one shard. Unlike a plain response, it names the coordinator.
	shards := client.RequestSharded(ctx, &kmsg.DescribeGroupsRequest{Groups: []string{id}})
	if len(shards) == 0 {
		return nil, nil
	}
	response, ok := shards[0].Resp.(*kmsg.DescribeGroupsResponse)
	if shards[0].Err != nil || !ok || len(response.Groups) != 1 {
		return nil, shards[0].Err
	}
	d := response.Groups[0]
	if d.ErrorCode != 0 || d.State == "Dead" {
		return nil, nil
	}
	g, decoded := &Group{ID: id, Type: "classic", State: d.State, Coordinator: shards[0].Meta.NodeID}, 0
	for _, m := range d.Members {
		var a kmsg.ConsumerMemberAssignment
		assigned := kadm.TopicsSet{}
		decoded += len(m.MemberAssignment)
		if d.ProtocolType == "consumer" && len(m.MemberAssignment) <= assignmentBytesMax && decoded <= assignmentsBytesMax &&
			a.ReadFrom(m.MemberAssignment) == nil {
			for _, t := range a.Topics {
				assigned.Add(t.Topic, t.Partitions...)
			}
		} else {
			g.Opaque = true
		}
		g.Members = append(g.Members, Member{m.MemberID, m.ClientID, m.ClientHost, assigned})
	}
	return g, nil
}

// Describe asks with the API of each protocol in turn. It returns nil if there is no such
// group.
func Describe(ctx context.Context, client *kgo.Client, id string) (*Group, error) {
	if g, err := describeClassic(ctx, client, id); g != nil || err != nil {
		return g, err
	}
	adm := kadm.NewClient(client)
	consumer, err := adm.DescribeConsumerGroups(ctx, id)
	if err != nil {
		return nil, err
	}
	if d, ok := consumer[id]; ok && d.Err == nil {
		g := &Group{ID: id, Type: "consumer", State: d.State, Coordinator: d.Coordinator.NodeID}
		for _, m := range d.Members {
			g.Members = append(g.Members, Member{m.MemberID, m.ClientID, m.ClientHost, m.Assignment})
		}
		return g, nil
	}
	share, err := adm.DescribeShareGroups(ctx, id)
	if d, ok := share[id]; ok && d.Err == nil {
		g := &Group{ID: id, Type: "share", State: d.GroupState, Coordinator: d.Coordinator.NodeID}
		for _, m := range d.Members {
			g.Members = append(g.Members, Member{m.MemberID, m.ClientID, m.ClientHost, m.Assignment})
		}
		return g, nil
	}
	return nil, err
}
