package auditlog

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file describes the Kafka requests by which administrators change groups. Each event is about
// one group, so the results of all partitions are noted under the key "".

const (
	// seriesEventsMax is how many commits of a series are recorded, and seriesGap the pause that ends
	// a series.
	seriesEventsMax = 3
	seriesGap       = 10 * time.Minute
	// seriesMax limits the groups that one connection remembers, to about 100 KiB. MirrorMaker commits
	// for all groups of a coordinator over one connection.
	seriesMax = 2048
)

// Commits tells the offset resets of one connection from the commits of consumers. The zero value
// is ready for use, by one goroutine.
//
// A member of a group sends its generation, and an administrator does not. But a consumer that
// assigns its partitions itself sends none either, and the requests are the same. Such a consumer
// commits again and again over one connection. So only the start of each series is recorded.
type Commits struct {
	groups map[uint64]series // by the hash of the name
}

var groupSeed = maphash.MakeSeed()

type series struct {
	commits int
	last    time.Time
}

// Routine reports whether a request is the traffic of a consumer: its commit, or its LeaveGroup.
// Such a request is neither recorded nor slowed down.
func (c *Commits) Routine(req kmsg.Request, now time.Time) bool {
	switch req := req.(type) {
	case *kmsg.LeaveGroupRequest:
		return !byAdministrator(req)
	case *kmsg.OffsetCommitRequest:
		if req.Generation >= 0 {
			return true
		}
		group := maphash.String(groupSeed, req.Group)
		s := c.groups[group]
		if s.commits < seriesEventsMax || now.Sub(s.last) >= seriesGap {
			return false
		}
		c.groups[group] = series{s.commits, now}
		return true
	}
	return false
}

// Note counts a request that was not routine toward its series. Only commits that were accepted
// count: a tool repeats its reset until the coordinator is ready.
func (c *Commits) Note(req kmsg.Request, resp kmsg.Response, now time.Time) {
	commit, ok := req.(*kmsg.OffsetCommitRequest)
	if !ok || !accepted(resp) {
		return
	}
	group := maphash.String(groupSeed, commit.Group)
	s, known := c.groups[group]
	if c.groups == nil || !known && len(c.groups) >= seriesMax {
		c.groups = map[uint64]series{}
	}
	if now.Sub(s.last) >= seriesGap {
		s.commits = 0
	}
	c.groups[group] = series{s.commits + 1, now}
}

// accepted reports whether the response to an OffsetCommit has a partition without an error.
func accepted(resp kmsg.Response) bool {
	commit, ok := resp.(*kmsg.OffsetCommitResponse)
	return ok && slices.ContainsFunc(commit.Topics, func(t kmsg.OffsetCommitResponseTopic) bool {
		return slices.ContainsFunc(t.Partitions, func(p kmsg.OffsetCommitResponseTopicPartition) bool { return p.ErrorCode == 0 })
	})
}

// offsets has an offset for each topic and partition.
type offsets map[string]map[int32]int64

func (o offsets) set(topic string, partition int32, offset int64) {
	if o[topic] == nil {
		o[topic] = map[int32]int64{}
	}
	o[topic][partition] = offset
}

func deleteGroups(d *describer, req *kmsg.DeleteGroupsRequest, resp *kmsg.DeleteGroupsResponse) {
	for _, g := range resp.Groups {
		d.note(g.Group, g.ErrorCode, nil)
	}
	for _, group := range req.Groups {
		d.emit("group.delete", group, nil, d.results[group])
	}
}

func setOffsets(d *describer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.note("", p.ErrorCode, nil)
		}
	}
	set := offsets{}
	for _, t := range req.Topics {
		name := t.Topic
		if name == "" {
			name = d.TopicName(t.TopicID)
		}
		for _, p := range t.Partitions {
			set.set(name, p.Partition, p.Offset)
		}
	}
	d.emit("group.set-offsets", req.Group, Details{"offsets": set}, d.results[""])
}

func deleteOffsets(d *describer, req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.note("", p.ErrorCode, nil)
		}
	}
	partitions := map[string][]int32{}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			partitions[t.Topic] = append(partitions[t.Topic], p.Partition)
		}
	}
	d.emit("group.delete-offsets", req.Group, Details{"partitions": partitions}, d.resultFor("", resp.ErrorCode, nil))
}

// byAdministrator reports whether a LeaveGroup removes other members. A member that leaves by
// itself sends its own id and no other. Kafka's admin client names members by their instance id, or
// sends a reason with the word "admin".
func byAdministrator(req *kmsg.LeaveGroupRequest) bool {
	return len(req.Members) > 1 || slices.ContainsFunc(req.Members, func(m kmsg.LeaveGroupRequestMember) bool {
		return m.MemberID == "" || m.Reason != nil && strings.Contains(*m.Reason, "admin")
	})
}

func removeMembers(d *describer, req *kmsg.LeaveGroupRequest, resp *kmsg.LeaveGroupResponse) {
	var members []string
	for _, m := range req.Members {
		members = append(members, *cmp.Or(m.InstanceID, &m.MemberID))
	}
	for _, m := range resp.Members {
		d.note("", m.ErrorCode, nil)
	}
	d.emit("group.remove-members", req.Group, Details{"members": members}, d.resultFor("", resp.ErrorCode, nil))
}

func setShareOffsets(d *describer, req *kmsg.AlterShareGroupOffsetsRequest, resp *kmsg.AlterShareGroupOffsetsResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.note("", p.ErrorCode, p.ErrorMessage)
		}
	}
	set := offsets{}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			set.set(t.Topic, p.Partition, p.StartOffset)
		}
	}
	d.emit("group.set-offsets", req.GroupID, Details{"offsets": set, "share": true}, d.resultFor("", resp.ErrorCode, resp.ErrorMessage))
}

func deleteShareOffsets(d *describer, req *kmsg.DeleteShareGroupOffsetsRequest, resp *kmsg.DeleteShareGroupOffsetsResponse) {
	for _, t := range resp.Topics {
		d.note("", t.ErrorCode, t.ErrorMessage)
	}
	var topics []string
	for _, t := range req.Topics {
		topics = append(topics, t.Topic)
	}
	d.emit("group.delete-offsets", req.GroupID, Details{"topics": topics, "share": true}, d.resultFor("", resp.ErrorCode, resp.ErrorMessage))
}
