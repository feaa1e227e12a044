package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// description is the graph of a streams group's processors, which tools show (KIP-1331). The group
// does not need it, so it is not in the log: a new coordinator asks a member for it again.
type description struct {
	// graph never changes, and all answers share it. A copy for each would take up to twenty times
	// the memory of its encoding.
	graph *kmsg.StreamsGroupDescribeResponseGroupTopologyDescription
	bytes int64     // what the group is charged for it
	askAt time.Time // when a member may be asked for it next
}

const (
	// descriptionBytesMax limits the memory of a description. nodeBytes and subtopologyBytes are that
	// of its parts without their texts.
	descriptionBytesMax, nodeBytes, subtopologyBytes = 1 << 20, 112, 48
	// descriptionAskEvery keeps all members from sending the same description at once.
	descriptionAskEvery = 30 * time.Second

	// The values of TopologyDescriptionStatus.
	descriptionNotStored, descriptionAvailable int8 = 1, 3
)

// askForDescription reports whether the answer to a heartbeat is to request the description.
func (s *streams) askForDescription(now time.Time, version int16, m *streamsMember) bool {
	d := &s.description
	if version < 1 || d.graph != nil || m.topology != s.topology.Epoch || now.Before(d.askAt) {
		return false
	}
	d.askAt = now.Add(descriptionAskEvery)
	return true
}

// updateDescription handles StreamsGroupTopologyDescriptionUpdate.
func (c *core) updateDescription(req *kmsg.StreamsGroupTopologyDescriptionUpdateRequest) kmsg.Response {
	r := req.ResponseKind().(*kmsg.StreamsGroupTopologyDescriptionUpdateResponse)
	s, no := described[*streamsGroup](c, req.Group, refusalOf(c.blocked(req.Group)))
	if no == nil {
		no = s.storeDescription(req)
	}
	if no != nil {
		r.ErrorCode, r.ErrorMessage = no.code, no.message()
	}
	return r
}

func (s *streamsGroup) storeDescription(req *kmsg.StreamsGroupTopologyDescriptionUpdateRequest) *refusal {
	switch {
	case s.members[req.MemberID] == nil:
		return refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", req.MemberID, req.Group)
	case s.topology == nil || req.TopologyEpoch != s.topology.Epoch:
		return refuse(kerr.InvalidRequest, "The description is of topology epoch %d, which is not that of the group.", req.TopologyEpoch)
	}
	d := &s.description
	graph, bytes := graphOf(&req.TopologyDescription)
	switch {
	case bytes > descriptionBytesMax:
		return refuse(kerr.StreamsTopologyDescriptionUpdateFailed, "The description takes %d bytes, at most %d are kept.", bytes, descriptionBytesMax)
	case !s.c.memoryBudget.admits(s.g.itself.payer, bytes-d.bytes):
		return refuse(kerr.StreamsTopologyDescriptionUpdateFailed, "The coordinator has no memory left for the description.")
	}
	s.g.grow(bytes - d.bytes)
	d.graph, d.bytes = graph, bytes
	return nil
}

// graphOf returns the description in a request, and its memory. It removes unknown tags, which
// would keep the whole request in memory.
func graphOf(d *kmsg.TopologyDescription) (graph *kmsg.StreamsGroupDescribeResponseGroupTopologyDescription, bytes int64) {
	add := func(n *kmsg.TopologyDescriptionNode) {
		n.UnknownTags = kmsg.Tags{}
		bytes += nodeBytes + size(n.Name) + sizeOf(n.SinkTopic) + size(n.SourceTopics...) + size(n.Stores...) + size(n.Successors...)
	}
	for i := range d.Subtopologies {
		sub := &d.Subtopologies[i]
		sub.UnknownTags = kmsg.Tags{}
		bytes += subtopologyBytes + size(sub.SubtopologyID)
		for j := range sub.Nodes {
			add(&sub.Nodes[j])
		}
	}
	for i := range d.GlobalStores {
		store := &d.GlobalStores[i]
		store.UnknownTags = kmsg.Tags{}
		add(&store.Source)
		add(&store.Processor)
	}
	return &kmsg.StreamsGroupDescribeResponseGroupTopologyDescription{Subtopologies: d.Subtopologies, GlobalStores: d.GlobalStores}, bytes
}

// describe returns the description for StreamsGroupDescribe, and its status.
func (d *description) describe() (*kmsg.StreamsGroupDescribeResponseGroupTopologyDescription, int8) {
	if d.graph == nil {
		return nil, descriptionNotStored
	}
	return d.graph, descriptionAvailable
}

// describedTopics returns the topics that a description names. It can have more than the topology,
// such as those of sinks.
func describedTopics(d *kmsg.StreamsGroupDescribeResponseGroupTopologyDescription) (topics []string) {
	if d == nil {
		return nil
	}
	add := func(nodes ...kmsg.TopologyDescriptionNode) {
		for _, n := range nodes {
			if topics = append(topics, n.SourceTopics...); n.SinkTopic != nil {
				topics = append(topics, *n.SinkTopic)
			}
		}
	}
	for _, sub := range d.Subtopologies {
		add(sub.Nodes...)
	}
	for _, store := range d.GlobalStores {
		add(store.Source, store.Processor)
	}
	return topics
}
