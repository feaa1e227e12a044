package group

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// One member is asked for the description of the topology. Only members can store one, and only
// clients that see its topics get it.
func TestTopologyDescription(t *testing.T) {
	w := newWorld(t)
	w.topic("in", 1)
	ask := func(req kmsg.Request) (resp kmsg.Response) {
		w.c.Submit(w.client("m"), req, func(r kmsg.Response) { resp = r })
		w.settle()
		return resp
	}
	asked := func(member string, version int16) bool {
		req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
		req.Version, req.Group, req.MemberID, req.ProcessID, req.RebalanceTimeoutMillis = version, "g", member, new(string), 60_000
		req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
		req.Topology = &topology{Subtopologies: []subtopology{{SubtopologyID: "0", SourceTopics: []string{"in"}}}}
		return ask(req).(*StreamsAnswer).TopologyDescriptionRequired
	}
	update := func(group, member string, epoch int32, node string) error {
		req := &kmsg.StreamsGroupTopologyDescriptionUpdateRequest{Group: group, MemberID: member, TopologyEpoch: epoch}
		nodes := []kmsg.TopologyDescriptionNode{{Name: node, SinkTopic: new("out")}}
		req.TopologyDescription.Subtopologies = []kmsg.TopologyDescriptionSubtopology{{Nodes: nodes}}
		return kerr.ErrorForCode(ask(req).(*kmsg.StreamsGroupTopologyDescriptionUpdateResponse).ErrorCode)
	}
	describe := func() kmsg.StreamsGroupDescribeResponseGroup {
		req := &kmsg.StreamsGroupDescribeRequest{Version: 1, Groups: []string{"g"}, IncludeTopologyDescription: true}
		return ask(req).(*kmsg.StreamsGroupDescribeResponse).Groups[0]
	}
	if old, first, second := asked("old", 0), asked("a", 1), asked("b", 1); old || !first || second {
		t.Errorf("asked an old client: %v, the first member: %v, the second: %v", old, first, second)
	}
	for got, want := range map[error]error{
		update("none", "a", 0, "n"): kerr.GroupIDNotFound, update("g", "none", 0, "n"): kerr.UnknownMemberID, update("g", "a", 1, "n"): kerr.InvalidRequest,
		update("g", "a", 0, strings.Repeat("n", descriptionBytesMax)): kerr.StreamsTopologyDescriptionUpdateFailed,
	} {
		if got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	// These nodes have 350 kB in a request, and over 5 MB in memory.
	many := &kmsg.StreamsGroupTopologyDescriptionUpdateRequest{Group: "g", MemberID: "a"}
	many.TopologyDescription.Subtopologies = []kmsg.TopologyDescriptionSubtopology{{Nodes: make([]kmsg.TopologyDescriptionNode, 50_000)}}
	if code := ask(many).(*kmsg.StreamsGroupTopologyDescriptionUpdateResponse).ErrorCode; code != kerr.StreamsTopologyDescriptionUpdateFailed.Code {
		t.Errorf("a description with very many nodes: %v", kerr.ErrorForCode(code))
	}
	// In exhausted memory, the strings of a large user could keep the spans that other data have left.
	var other memoryCharge
	w.c.memoryBudget.set(&other, w.client("m").payer(), w.c.memoryBudget.Max()/8)
	w.c.memoryBudget.Exhausted = func() bool { return true }
	if err := update("g", "a", 0, "n"); err != kerr.StreamsTopologyDescriptionUpdateFailed {
		t.Errorf("a description in exhausted memory: %v", err)
	}
	w.c.memoryBudget.free(&other)
	if g := describe(); g.TopologyDescriptionStatus != descriptionNotStored {
		t.Errorf("before the update, the status is %d", g.TopologyDescriptionStatus)
	}
	if err := update("g", "a", 0, "sink"); err != nil {
		t.Fatal(err)
	}
	if g := describe(); g.TopologyDescriptionStatus != descriptionAvailable || g.TopologyDescription.Subtopologies[0].Nodes[0].Name != "sink" {
		t.Errorf("after the update: %+v", g)
	}
	if first, second := describe(), describe(); first.TopologyDescription != second.TopologyDescription {
		t.Error("each answer has its own copy of the description")
	}
	w.rights = []string{"g", "in"}
	if g := describe(); g.ErrorCode != kerr.TopicAuthorizationFailed.Code || g.TopologyDescription != nil {
		t.Errorf("for a client that does not see the sink: %+v", g)
	}
}
