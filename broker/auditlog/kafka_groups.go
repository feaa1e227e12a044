package auditlog

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file describes the Kafka requests by which administrators change groups.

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
	groups map[uint64]commitCounter // by the hash of the name
}

var groupSeed = maphash.MakeSeed()

type commitCounter struct {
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
		c.groups[group] = commitCounter{s.commits, now}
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
		c.groups = map[uint64]commitCounter{}
	}
	if now.Sub(s.last) >= seriesGap {
		s.commits = 0
	}
	c.groups[group] = commitCounter{s.commits + 1, now}
}

// accepted reports whether the response to an OffsetCommit has a partition without an error.
func accepted(resp kmsg.Response) bool {
	commit, ok := resp.(*kmsg.OffsetCommitResponse)
	return ok && slices.ContainsFunc(commit.Topics, func(t kmsg.OffsetCommitResponseTopic) bool {
		return slices.ContainsFunc(t.Partitions, func(p kmsg.OffsetCommitResponseTopicPartition) bool { return p.ErrorCode == 0 })
	})
}

func deleteGroups(d *describer, req *kmsg.DeleteGroupsRequest, resp *kmsg.DeleteGroupsResponse) {
	for _, g := range resp.Groups {
		d.answered(itemKey{name: g.Group}, g.ErrorCode, nil)
	}
	for _, group := range req.Groups {
		d.emit("group.delete", group, nil, d.answerTo(itemKey{name: group}, nil))
	}
}

func setOffsets(d *describer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	names := map[[16]byte]string{} // each is looked up once: the topic may be deleted at any moment
	nameOf := func(name string, id [16]byte) string {
		if name == "" && names[id] == "" {
			names[id] = d.TopicName(id)
		}
		return cmp.Or(name, names[id])
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.answered(itemKey{nameOf(t.Topic, t.TopicID), p.Partition}, p.ErrorCode, nil)
		}
	}
	var parts []requestItem[int64]
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			parts = append(parts, requestItem[int64]{itemKey{nameOf(t.Topic, t.TopicID), p.Partition}, p.Offset})
		}
	}
	emitParts(d, "group.set-offsets", req.Group, nil, parts, func(parts []requestItem[int64]) Details { return Details{"offsets": byTopic(parts)} })
}

func deleteOffsets(d *describer, req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.answered(itemKey{t.Topic, p.Partition}, p.ErrorCode, nil)
		}
	}
	var parts []requestItem[struct{}]
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			parts = append(parts, requestItem[struct{}]{itemKey: itemKey{t.Topic, p.Partition}})
		}
	}
	emitParts(d, "group.delete-offsets", req.Group, resultOf(resp.ErrorCode, nil), parts, func(parts []requestItem[struct{}]) Details {
		partitions := map[string][]int32{}
		for _, p := range parts {
			topic := cut(p.name, textBytesMax)
			partitions[topic] = append(partitions[topic], p.partition)
		}
		return Details{"partitions": partitions}
	})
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
	for _, m := range resp.Members {
		d.answered(itemKey{name: *cmp.Or(m.InstanceID, &m.MemberID)}, m.ErrorCode, nil)
	}
	var parts []requestItem[struct{}]
	for _, m := range req.Members {
		parts = append(parts, requestItem[struct{}]{itemKey: itemKey{name: *cmp.Or(m.InstanceID, &m.MemberID)}})
	}
	emitParts(d, "group.remove-members", req.Group, resultOf(resp.ErrorCode, nil), parts,
		func(parts []requestItem[struct{}]) Details { return Details{"members": namesOf(parts)} })
}

func setShareOffsets(d *describer, req *kmsg.AlterShareGroupOffsetsRequest, resp *kmsg.AlterShareGroupOffsetsResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.answered(itemKey{t.Topic, p.Partition}, p.ErrorCode, p.ErrorMessage)
		}
	}
	var parts []requestItem[int64]
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			parts = append(parts, requestItem[int64]{itemKey{t.Topic, p.Partition}, p.StartOffset})
		}
	}
	emitParts(d, "group.set-offsets", req.GroupID, resultOf(resp.ErrorCode, resp.ErrorMessage), parts,
		func(parts []requestItem[int64]) Details { return Details{"offsets": byTopic(parts), "share": true} })
}

func deleteShareOffsets(d *describer, req *kmsg.DeleteShareGroupOffsetsRequest, resp *kmsg.DeleteShareGroupOffsetsResponse) {
	for _, t := range resp.Topics {
		d.answered(itemKey{name: t.Topic}, t.ErrorCode, t.ErrorMessage)
	}
	var parts []requestItem[struct{}]
	for _, t := range req.Topics {
		parts = append(parts, requestItem[struct{}]{itemKey: itemKey{name: t.Topic}})
	}
	emitParts(d, "group.delete-offsets", req.GroupID, resultOf(resp.ErrorCode, resp.ErrorMessage), parts,
		func(parts []requestItem[struct{}]) Details { return Details{"topics": namesOf(parts), "share": true} })
}
