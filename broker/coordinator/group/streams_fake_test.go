package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/testalloc"
)

// testTopology returns topologies by name. "count" reads t, hands records on by
// app-by-repartition, and counts them in a state of its own; "join" joins t and u, with
// a state; "plain" reads t and keeps nothing; "repartitioned" joins t with what it hands
// on to itself, in a number of partitions of its own.
func testTopology(name string, epoch int32) *topology {
	info := func(name string, partitions int32) []kmsg.TopicInfo {
		return []kmsg.TopicInfo{{Topic: name, NumPartitions: partitions}}
	}
	t := &topology{Epoch: epoch}
	switch name {
	case "count":
		t.Subtopologies = []subtopology{
			{SubtopologyID: "1", RepartitionSourceTopics: info("app-by-repartition", 0), StateChangelogTopics: []kmsg.TopicInfo{
				{Topic: "app-count-changelog", ReplicationFactor: 1, Configs: []kmsg.TopicInfoConfig{{Key: "cleanup.policy", Value: "compact"}}}}},
			{SubtopologyID: "0", SourceTopics: []string{"t"}, RepartitionSinkTopics: []string{"app-by-repartition"}},
		}
	case "join":
		t.Subtopologies = []subtopology{{SubtopologyID: "0", SourceTopics: []string{"t", "u"}, StateChangelogTopics: info("app-join-changelog", 0),
			CopartitionGroups: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup{{SourceTopics: []int16{0, 1}}}}}
	case "repartitioned":
		t.Subtopologies = []subtopology{
			{SubtopologyID: "0", SourceTopics: []string{"u"}, RepartitionSinkTopics: []string{"app-r-repartition"}},
			{SubtopologyID: "1", SourceTopics: []string{"t"}, RepartitionSourceTopics: info("app-r-repartition", 3),
				CopartitionGroups: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup{{SourceTopics: []int16{0},
					RepartitionSourceTopics: []int16{0}}}}}
	case "loop":
		t.Subtopologies = []subtopology{{SubtopologyID: "0", RepartitionSourceTopics: info("app-r-repartition", 0),
			RepartitionSinkTopics: []string{"app-r-repartition"}}}
	case "beyond":
		t.Subtopologies = []subtopology{{SubtopologyID: "0", SourceTopics: []string{"t"},
			CopartitionGroups: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup{{SourceTopics: []int16{1}}}}}
	default:
		t.Subtopologies = []subtopology{{SubtopologyID: "0", SourceTopics: []string{"t"}}}
	}
	return t
}

// streamsRequest is a heartbeat: with epoch 0 a whole one, else only what is given.
// owns=(0:0+1) are active tasks by subtopology, owns=() none; copies=(…) standby ones.
func (w *world) streamsRequest(a args, group, member string) *kmsg.StreamsGroupHeartbeatRequest {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = group, member, int32(a.num("epoch", 0))
	req.InstanceID, req.RackID, req.ProcessID = a.optional("instance"), a.optional("rack"), a.optional("process")
	req.EndpointInformationEpoch, req.ShutdownApplication = int32(a.num("endpoints", -1_000_000_000)+1_000_000_000), a.get("shutdown", "") != ""
	if e := a.optional("endpoint"); e != nil {
		req.UserEndpoint = &kmsg.StreamsGroupHeartbeatRequestUserEndpoint{Host: *e, Port: 7}
	}
	if req.MemberEpoch == 0 {
		req.RebalanceTimeoutMillis, req.Topology = 30_000, testTopology(a.get("topology", ""), int32(a.num("topology-epoch", 0)))
		req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
		if req.ProcessID == nil {
			req.ProcessID = &member
		}
	}
	read := func(vals []string) []kmsg.TaskIDs {
		out := []kmsg.TaskIDs{}
		for _, v := range vals {
			if id, some := parsePartitions(v); id != "" {
				out = append(out, kmsg.TaskIDs{SubtopologyID: id, Partitions: some})
			}
		}
		return out
	}
	for _, arg := range a.d.CmdArgs {
		if arg.Key == "owns" {
			req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = read(arg.Vals), read(a.all("copies")), []kmsg.TaskIDs{}
		}
	}
	return req
}

func tellTasks(ids []kmsg.TaskIDs) (s string) {
	for _, t := range ids {
		s += fmt.Sprintf(" %s%v", t.SubtopologyID, t.Partitions)
	}
	return s
}

func (w *world) tellStreams(label string, r *StreamsAnswer) {
	if r.ErrorCode != 0 {
		w.say("%s: %s%s", label, code(r.ErrorCode), message(r.ErrorMessage))
		return
	}
	s := fmt.Sprintf("%s: ok epoch=%d", label, r.MemberEpoch)
	if r.ActiveTasks != nil {
		s += " has" + tellTasks(r.ActiveTasks)
		if len(r.StandbyTasks) > 0 {
			s += " copies" + tellTasks(r.StandbyTasks)
		}
	}
	if r.PartitionsByUserEndpoint != nil {
		s += fmt.Sprintf(" endpoints=%d", r.EndpointInformationEpoch%1000)
	}
	w.say("%s", s)
	for _, st := range r.Status {
		w.say("  status %d: %s", st.StatusCode, st.StatusDetail)
	}
	for _, m := range r.Missing {
		w.say("  make %s with %d partitions, %d replicas, %v", m.Name, m.Partitions, m.ReplicationFactor, m.Configs)
	}
	for _, e := range r.PartitionsByUserEndpoint {
		s := fmt.Sprintf("  at %s:%d", e.UserEndpoint.Host, e.UserEndpoint.Port)
		for _, t := range e.ActivePartitions {
			s += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
		}
		for _, t := range e.StandbyPartitions {
			s += fmt.Sprintf(" copy of %s%v", t.Topic, t.Partitions)
		}
		w.say("%s", s)
	}
}

func (w *world) tellStreamsGroups(label string, r *kmsg.StreamsGroupDescribeResponse) {
	for _, g := range r.Groups {
		w.say("%s: %s %s epoch=%d target=%d", label, code(g.ErrorCode), g.State, g.Epoch, g.AssignmentEpoch)
		if g.Topology == nil {
			continue
		}
		for _, sub := range g.Topology.Subtopologies {
			s := fmt.Sprintf("  %s reads=%v writes=%v", sub.SubtopologyID, sub.SourceTopics, sub.RepartitionSinkTopics)
			for _, t := range slices.Concat(sub.RepartitionSourceTopics, sub.StateChangelogTopics) {
				s += fmt.Sprintf(" %s/%d", t.Topic, t.NumPartitions)
			}
			w.say("%s", s)
		}
		for _, m := range g.Members {
			w.say("  %s epoch=%d process=%s topology=%d has%s copies%s target%s copies%s", m.MemberID, m.MemberEpoch, m.ProcessID, m.TopologyEpoch,
				tellTasks(m.Assignment.ActiveTasks), tellTasks(m.Assignment.StandbyTasks), tellTasks(m.TargetAssignment.ActiveTasks),
				tellTasks(m.TargetAssignment.StandbyTasks))
		}
	}
}

// tellStreamsRecord tells a record of a streams group.
func tellStreamsRecord(group string, r *streamsRecord) string {
	kind := map[int]string{streamsEpochKey: "epoch", streamsMemberKey: "member", streamsTargetEpochKey: "target epoch",
		streamsTargetKey: "target", streamsCurrentKey: "current", streamsTopologyKey: "topology"}[r.kind]
	s := strings.TrimSpace(fmt.Sprintf("streams %s %s %s", kind, group, r.name))
	switch m := r.member; {
	case r.gone:
		return s + " removed"
	case r.kind == streamsEpochKey:
		return fmt.Sprintf("%s = %d validated=%d standbys=%d", s, r.group.epoch, r.group.validated, r.group.standbys)
	case r.kind == streamsTargetEpochKey:
		return fmt.Sprintf("%s = %d", s, r.group.targetEpoch)
	case r.kind == streamsTopologyKey:
		return fmt.Sprintf("%s epoch=%d of %d", s, r.group.topology.Epoch, len(r.group.topology.Subtopologies))
	case r.kind == streamsTargetKey:
		return s + tellTasks(m.target.wire(activeRole))
	case r.kind == streamsCurrentKey:
		return fmt.Sprintf("%s epoch=%d previous=%d state=%d has%s revokes%s",
			s, m.epoch, m.previous, m.state, tellTasks(m.has.wire(activeRole)), tellTasks(m.revoking.wire(activeRole)))
	}
	return s
}

// runner is a thread of an application as it sees itself.
type runner struct {
	epoch int32
	has   [roles][]kmsg.TaskIDs
	waits bool // for an answer
}

func (r *runner) tasks() (out tasks) {
	for role, ids := range r.has {
		for _, t := range ids {
			for _, p := range t.Partitions {
				out[role] = append(out[role], task{subtopology: t.SubtopologyID, partition: p})
			}
		}
	}
	out.sort()
	return out
}

// FuzzStreams shows that, whatever the members of a streams group do, and however late
// or never their records get to the log, no two of them work on one task, no process
// has a task twice, and a new coordinator finds the group as it was.
func FuzzStreams(f *testing.F) {
	f.Add([]byte{1, 65, 129, 193, 1, 65, 129, 193, 3, 67, 131, 195, 2, 66, 130, 0, 65, 129, 193, 3, 67, 131, 195})
	f.Add([]byte{1, 4, 65, 4, 1, 129, 5, 4, 1, 65, 1, 65, 129, 129, 6, 1, 65, 2, 66, 130, 7, 1, 65, 1, 65})
	f.Fuzz(testalloc.Bounded(func(t *testing.T, steps []byte) {
		w := newWorld(t)
		w.topic("t", 3)
		w.topic("app-by-repartition", 3)
		w.topic("app-count-changelog", 3)
		w.properties["streams.initial.rebalance.delay.ms"], w.properties["streams.num.standby.replicas"] = "0", "1"
		runners := map[string]*runner{}
		for i, s := range steps[:min(len(steps), 300)] {
			switch s % 8 {
			case 4:
				if w.log.Hold || w.log.Late {
					w.log.Release()
				} else {
					w.log.Hold, w.log.Late = s < 128, s >= 128
				}
			case 5:
				clear(runners) // sessions may end
				w.advance(time.Duration(s) * 300 * time.Millisecond)
			case 6:
				w.topic("t", 3-int32(s>>7)*3)
			case 7:
				w.log.Release()
				w.settle()
				before := w.describeAll()
				w.log.Epoch++
				w.c.Lead(0, w.log.Epoch, w.log)
				w.settle()
				if after := w.describeAll(); after != before {
					t.Fatalf("after a reload:\n%s\nbefore:\n%s", after, before)
				}
			default:
				w.anyRunner(t, runners, s, i)
			}
			w.settle()
		}
	}))
}

func (w *world) describeAll() string {
	w.lines = nil
	req := kmsg.NewPtrStreamsGroupDescribeRequest()
	req.Groups = []string{"g"}
	w.submit("", "", req)
	return w.told()
}

// anyRunner is a heartbeat of one of four threads in two processes.
func (w *world) anyRunner(t *testing.T, runners map[string]*runner, s byte, step int) {
	id := fmt.Sprint("m", s>>6)
	m := runners[id]
	if m == nil {
		m = &runner{}
		runners[id] = m
	}
	if m.waits {
		return
	}
	req := w.streamsRequest(args{&datadriven.TestData{CmdArgs: []datadriven.CmdArg{{Key: "topology", Vals: []string{"count"}}}}}, "g", id)
	process := fmt.Sprint("p", s>>7)
	req.ProcessID = &process
	if req.MemberEpoch = m.epoch; m.epoch > 0 {
		req.Topology = nil
		req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = nil, nil, nil
		if s%8 == 3 {
			empty := []kmsg.TaskIDs{}
			req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = append(empty, m.has[0]...), append(empty, m.has[1]...), empty
		}
	}
	if s%8 == 2 && s&8 > 0 {
		req.MemberEpoch, req.Topology = leaving, nil
	}
	m.waits = true
	w.c.Submit(Client{}, req, once(t, step, func(resp kmsg.Response) {
		r := resp.(*StreamsAnswer)
		if runners[id] != m {
			return // its session may have ended meanwhile
		}
		if r.ErrorCode != 0 || r.MemberEpoch < 0 {
			delete(runners, id) // it drops all its tasks and joins again
			return
		}
		if m.waits, m.epoch = false, r.MemberEpoch; r.ActiveTasks == nil {
			return
		}
		m.has = [roles][]kmsg.TaskIDs{r.ActiveTasks, r.StandbyTasks, r.WarmupTasks}
		mine := m.tasks()
		for other, o := range runners {
			if theirs := o.tasks(); other != id && mine.overlap(theirs) {
				t.Fatalf("step %d: %s has %v, %s has %v", step, id, mine, other, theirs)
			}
		}
	}))
}
