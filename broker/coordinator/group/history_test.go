package group

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The histories in testdata/history are requests of clients, the passing of
// time, and the answers, in the order in which they come. Each file is a world
// of its own; the group is g unless named.
func TestHistories(t *testing.T) {
	datadriven.Walk(t, "testdata/history", func(t *testing.T, path string) {
		w := newWorld(t)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			w.command(t, d)
			return w.told()
		})
	})
}

// args are a command's, as name=value or name=(a,b).
type args struct{ d *datadriven.TestData }

func (a args) all(name string) []string {
	for _, c := range a.d.CmdArgs {
		if c.Key == name {
			return c.Vals
		}
	}
	return nil
}

func (a args) get(name, def string) string {
	if v := a.all(name); len(v) > 0 {
		return v[0]
	}
	return def
}

func (a args) num(name string, def int) int {
	n, err := strconv.Atoi(a.get(name, strconv.Itoa(def)))
	if err != nil {
		panic(err)
	}
	return n
}

func (a args) optional(name string) *string {
	if v := a.get(name, ""); v != "" {
		return &v
	}
	return nil
}

func (w *world) command(t *testing.T, d *datadriven.TestData) {
	a := args{d}
	group := a.get("group", "g")
	member := w.id(a.get("member", ""))
	client := strings.TrimRight(strings.TrimPrefix(a.get("client", a.get("member", "")), "@"), "0123456789")
	label := d.Cmd
	if client != "" {
		label += " " + client
	}
	switch d.Cmd {
	case "join":
		w.submit(label, client, w.joinRequest(a, group, member))
	case "sync":
		req := kmsg.NewPtrSyncGroupRequest()
		req.Version, req.Group, req.MemberID, req.Generation, req.InstanceID = 4, group, member, int32(a.num("gen", 1)), a.optional("instance")
		if req.Protocol = a.optional("protocol"); req.Protocol != nil {
			req.Version, req.ProtocolType = 5, kmsg.StringPtr("consumer")
		}
		for _, v := range a.all("assign") {
			m, assignment, _ := strings.Cut(v, ":")
			req.GroupAssignment = append(req.GroupAssignment,
				kmsg.SyncGroupRequestGroupAssignment{MemberID: w.id(m), MemberAssignment: assignmentBytes(assignment)})
		}
		w.submit(label, client, req)
	case "heartbeat":
		req := kmsg.NewPtrHeartbeatRequest()
		req.Version, req.Group, req.MemberID, req.Generation, req.InstanceID = 4, group, member, int32(a.num("gen", 1)), a.optional("instance")
		w.submit(label, client, req)
	case "leave":
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Version, req.Group, req.MemberID = int16(a.num("version", 5)), group, member
		if req.Version >= 3 {
			req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: member, InstanceID: a.optional("instance")}}
		}
		w.submit(label, client, req)
	case "commit":
		w.submit(label, client, w.commitRequest(a, group, member))
	case "fetch":
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Version = 8
		ask := kmsg.NewOffsetFetchRequestGroup()
		ask.Group = group
		for _, v := range a.all("of") {
			p := parsePlace(v)
			ask.Topics = append(ask.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: p.topic, Partitions: []int32{p.partition}})
		}
		req.Groups = append(req.Groups, ask)
		w.submit(label, client, req)
	case "delete-offsets":
		req := kmsg.NewPtrOffsetDeleteRequest()
		req.Group = group
		for _, v := range a.all("of") {
			p := parsePlace(v)
			req.Topics = append(req.Topics, kmsg.OffsetDeleteRequestTopic{Topic: p.topic,
				Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: p.partition}}})
		}
		w.submit(label, client, req)
	case "beat":
		w.submit(label, client, w.beatRequest(a, group, member))
	case "describe-consumers":
		req := kmsg.NewPtrConsumerGroupDescribeRequest()
		req.Version, req.Groups = 1, []string{group}
		w.submit(label, client, req)
	case "stream":
		w.submit(label, client, w.streamsRequest(a, group, member))
	case "describe-streams":
		req := kmsg.NewPtrStreamsGroupDescribeRequest()
		req.Groups = []string{group}
		w.submit(label, client, req)
	case "describe":
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Version, req.Groups = int16(a.num("version", 6)), []string{group}
		w.submit(label, client, req)
	case "list":
		req := kmsg.NewPtrListGroupsRequest()
		req.Version, req.StatesFilter, req.TypesFilter = 5, a.all("states"), a.all("types")
		w.submit(label, client, req)
	case "delete":
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Version, req.Groups = 2, []string{group}
		w.submit(label, client, req)
	case "share", "describe-shares", "share-offsets", "alter-shares", "delete-shares":
		w.submit(label, client, shareRequest(d.Cmd, a, group, member))
	case "take", "save":
		w.keepShare(label, a, group)
	default:
		w.circumstance(t, d, a)
	}
}

// circumstance is what happens around the clients.
func (w *world) circumstance(t *testing.T, d *datadriven.TestData, a args) {
	switch d.Cmd {
	case "advance":
		by, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			t.Fatal(err)
		}
		w.advance(by)
	case "log":
		switch d.CmdArgs[0].Key {
		case "hold":
			w.log.Hold = true
		case "release":
			w.log.Release()
		case "lose":
			w.log.Refuse(logio.ErrNotLeader)
		case "fail":
			w.log.Fail = logio.ErrStorage
		case "mend":
			w.log.Fail = nil
		}
		w.settle()
	case "topic":
		w.topic(a.get("name", "t"), int32(a.num("partitions", 1)))
	case "property":
		w.properties[a.get("name", "")] = a.get("value", "")
	case "sees":
		names := a.all("names")
		w.sees = func(topic string) bool { return slices.Contains(names, topic) }
	case "rights": // to these groups and topics, to all if there are none
		w.rights = a.all("to")
	case "delete-topics":
		w.c.DeleteTopics(a.all("names"))
		w.settle()
	case "resign":
		w.c.Resign(0)
	case "confirmed": // after others were down, in the same term
		w.c.Lead(0, w.log.Epoch, w.log)
		w.settle()
	case "lead": // in a new term; with unready the log does not know its ends yet
		w.log.Unready = len(d.CmdArgs) > 0
		w.log.Epoch++
		w.c.Lead(0, w.log.Epoch, w.log)
		w.c.Step(t.Context(), w.now)
		if !w.log.Unready {
			w.settle()
		}
	case "restored": // what is in the log by now is of before a restore
		w.past = w.log.End
		w.log.Epoch++
		w.c.Lead(0, w.log.Epoch, w.log)
		w.settle()
	case "lower": // to where all logs ended then
		w.say("lower: done %t", w.c.LowerOffsets(func(string, int32) (record.Offset, bool) { return record.Offset(a.num("end", 0)), true }))
		w.settle()
	case "short": // from so many records on the log is shortened
		w.open(a.num("records", 1))
	case "records":
		w.records(t)
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
}

func (w *world) joinRequest(a args, group, member string) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.InstanceID = int16(a.num("version", 9)), group, member, a.optional("instance")
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = int32(a.num("session", 10))*1000, int32(a.num("rebalance", 30))*1000
	req.ProtocolType = a.get("type", "consumer")
	protocols := a.all("protocols")
	if protocols == nil {
		protocols = []string{"range"}
	}
	for _, p := range protocols {
		req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: p, Metadata: subscription(a.get("topic", "t"), a.all("owns")...)})
	}
	return req
}

// subscription is what a consumer of one topic says of itself.
func subscription(topic string, owns ...string) []byte {
	m := kmsg.NewConsumerMemberMetadata()
	m.Topics = []string{topic}
	for _, v := range owns {
		m.Version = 1
		name, some := parsePartitions(v)
		m.OwnedPartitions = append(m.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{Topic: name, Partitions: some})
	}
	return m.AppendTo(nil)
}

func (w *world) commitRequest(a args, group, member string) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.MemberID, req.Generation, req.InstanceID = int16(a.num("version", 8)),
		group, member, int32(a.num("gen", -1)), a.optional("instance")
	for _, v := range a.all("of") {
		at, n, _ := strings.Cut(v, ":")
		p := parsePlace(at)
		o, _ := strconv.ParseInt(n, 10, 64)
		meta := strings.Repeat("m", a.num("metadata", 0))
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: p.topic,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: p.partition, Offset: o, LeaderEpoch: 2, Metadata: &meta}}})
	}
	return req
}

// parsePartitions reads t:0+1.
func parsePartitions(s string) (topic string, some []int32) {
	topic, list, _ := strings.Cut(s, ":")
	if list == "" {
		return topic, nil
	}
	for p := range strings.SplitSeq(list, "+") {
		n, err := strconv.Atoi(p)
		if err != nil {
			panic(err)
		}
		some = append(some, int32(n))
	}
	return topic, some
}

// assignmentBytes are an assignment as the members of the consumer protocol
// type know it, if it names partitions, else the text itself.
func assignmentBytes(s string) []byte {
	if !strings.Contains(s, ":") {
		return []byte(s)
	}
	a := kmsg.NewConsumerMemberAssignment()
	name, some := parsePartitions(s)
	a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: name, Partitions: some})
	return a.AppendTo(nil)
}

func tellAssignment(b []byte) string {
	a := kmsg.NewConsumerMemberAssignment()
	if len(b) < 6 || a.ReadFrom(b) != nil {
		return fmt.Sprintf("%q", b)
	}
	s := "has"
	for _, t := range a.Topics {
		s += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
	}
	return s
}

func parsePlace(s string) topicPartition {
	i := strings.LastIndexByte(s, '-')
	n, err := strconv.Atoi(s[i+1:])
	if err != nil {
		panic(err)
	}
	return topicPartition{s[:i], int32(n)}
}

// records tells what is in the log, one line per record.
func (w *world) records(t *testing.T) {
	var r record.Reader
	for _, b := range w.log.Batches {
		if b.BaseOffset() < w.log.Start {
			continue
		}
		if err := errors.Join(b.Check(), r.Reset(b, 0)); err != nil {
			t.Fatal(err)
		}
		for r.Next() {
			d, known, err := decodeRecord(r.Record().Key, r.Record().Value)
			if err != nil || !known {
				t.Fatal(err, known)
			}
			switch {
			case d.consumer != nil:
				w.say("%d %s", r.Record().Offset, tellRecord(d.group, d.consumer))
			case d.share != nil:
				w.say("%d %s", r.Record().Offset, tellShareRecord(d.group, d.share))
			case d.streams != nil:
				w.say("%d %s", r.Record().Offset, tellStreamsRecord(d.group, d.streams))
			case d.isMeta && d.meta == nil:
				w.say("%d group %s removed", r.Record().Offset, d.group)
			case d.isMeta:
				s := fmt.Sprintf("%d group %s gen=%d", r.Record().Offset, d.group, d.meta.Generation)
				for _, m := range d.meta.Members {
					s += fmt.Sprintf(" [%s %s]", m.MemberID, tellAssignment(m.Assignment))
				}
				w.say("%s", s)
			case d.offset == nil:
				w.say("%d offset %s %s-%d removed", r.Record().Offset, d.group, d.topicPartition.topic, d.topicPartition.partition)
			default:
				w.say("%d offset %s %s-%d = %d", r.Record().Offset, d.group, d.topicPartition.topic, d.topicPartition.partition, d.offset.offset)
			}
		}
	}
}
