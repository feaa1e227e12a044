package group

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/logtest"
	"tidewater/broker/coordinator/share"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

type counting struct{ n byte }

func (c *counting) Read(p []byte) (int, error) {
	c.n++
	for i := range p {
		p[i] = c.n
	}
	return len(p), nil
}

// world is a coordinator of one partition, stepped by hand, whose answers are
// told as lines. Member ids are shown as @client1, @client2 …
type world struct {
	t     testing.TB
	c     *Coordinator
	log   *logtest.Log
	now   time.Time
	lines []string
	alias []string // id, alias, id, alias …
	given map[string]int
	// topics are those of the cluster once there is one; before, every name exists.
	topics *fakeTopics
	sees   func(topic string) bool // what the next clients may see
	// rights are the groups and topics that the next clients may use, nil for all.
	rights []string
	// taken are the epochs of share-partitions that leaders were told.
	taken map[share.Key]int32
	past  record.Offset // where what a restore brought back ends
	// properties are those of every group.
	properties map[string]string
	// clients are the fuzzer's members of the consumer protocol.
	clients map[string]*client
}

// topic gives a topic so many partitions; 0 deletes it.
func (w *world) topic(name string, partitions int32) {
	if w.topics == nil {
		w.topics = &fakeTopics{}
		w.c.cfg.Topics = w.topics
	}
	w.topics.set(name, partitions)
}

func newWorld(t testing.TB) *world {
	w := &world{t: t, log: &logtest.Log{}, now: time.UnixMilli(1_000_000_000_000), given: map[string]int{}, properties: map[string]string{}}
	w.open(0)
	return w
}

// open makes the coordinator; it shortens logs of more than so many records, 0 is
// the default.
func (w *world) open(records int) {
	cfg := Config{Partitions: func() int32 { return 1 }, Now: func() time.Time { return w.now }, Random: &counting{},
		Properties: func(string) kafkaconfig.Group { return kafkaconfig.Group{Own: w.properties} },
		Past:       func(int32) record.Offset { return w.past },
		MembersMax: 4, ConsumersMax: 4, LogRecords: records, Log: slog.New(slog.NewTextHandler(io.Discard, nil))}
	if w.topics != nil {
		cfg.Topics = w.topics
	}
	var err error
	if w.c, err = Open(cfg); err != nil {
		w.t.Fatal(err)
	}
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
}

// settle steps until nothing more is due now.
func (w *world) settle() {
	for range 1000 { // a log is loaded one batch at a time
		if next := w.c.Step(context.Background(), w.now); next.After(w.now) {
			return
		}
	}
	w.t.Fatal("the coordinator has always something to do")
}

func (w *world) advance(d time.Duration) {
	for end := w.now.Add(d); ; {
		next := w.c.Step(context.Background(), w.now)
		if next.After(end) {
			w.now = end
			w.settle()
			return
		}
		w.now = next
	}
}

func (w *world) say(format string, args ...any) {
	w.lines = append(w.lines, fmt.Sprintf(format, args...))
}

// told returns the lines since the last call.
func (w *world) told() string {
	w.checkRoom()
	out := strings.Join(w.lines, "\n")
	w.lines = nil
	if out == "" {
		return "(no answer)\n"
	}
	return strings.NewReplacer(w.alias...).Replace(out) + "\n"
}

func (w *world) name(client, id string) {
	for i := 0; i < len(w.alias); i += 2 {
		if w.alias[i] == id {
			return
		}
	}
	w.given[client]++
	w.alias = append(w.alias, id, fmt.Sprintf("@%s%d", client, w.given[client]))
}

// id turns an alias back.
func (w *world) id(alias string) string {
	for i := 0; i < len(w.alias); i += 2 {
		if w.alias[i+1] == alias {
			return w.alias[i]
		}
	}
	return alias
}

func code(c int16) string {
	if c == 0 {
		return "ok"
	}
	return kerr.ErrorForCode(c).(*kerr.Error).Message
}

// client is one with the rights that clients have at present.
func (w *world) client(name string) Client {
	may := func(name string) bool {
		return w.rights == nil || slices.Contains(w.rights, name)
	}
	return Client{ID: name, Host: "/h",
		May: func(_ auth.Operation, kind auth.ResourceType, name string) bool { return may(name) },
		Sees: func(kind auth.ResourceType, name string) bool {
			return may(name) && (kind != auth.Topic || w.sees == nil || w.sees(name))
		},
		Operations: func(auth.ResourceType, string) int32 { return 8 }}
}

func (w *world) submit(label, client string, req kmsg.Request) {
	answered := false
	w.c.Submit(w.client(client), req, func(r kmsg.Response) {
		if answered {
			w.t.Errorf("%s is answered twice", label)
		}
		answered = true
		if r.GetVersion() != req.GetVersion() {
			w.t.Errorf("%s: answer has version %d, request %d", label, r.GetVersion(), req.GetVersion())
		}
		w.tell(label, client, r)
	})
	w.settle()
}

func (w *world) tell(label, client string, resp kmsg.Response) {
	switch r := resp.(type) {
	case *kmsg.JoinGroupResponse:
		if r.MemberID != "" && (r.ErrorCode == 0 || r.ErrorCode == kerr.MemberIDRequired.Code) {
			w.name(client, r.MemberID)
		}
		s := fmt.Sprintf("%s: %s member=%s", label, code(r.ErrorCode), r.MemberID)
		if r.ErrorCode == 0 {
			s += fmt.Sprintf(" gen=%d protocol=%s leader=%s", r.Generation, *r.Protocol, r.LeaderID)
			if r.SkipAssignment {
				s += " skip"
			}
			for _, m := range r.Members {
				s += fmt.Sprintf(" [%s %q]", m.MemberID, m.ProtocolMetadata)
			}
		}
		w.say("%s", s)
	case *kmsg.SyncGroupResponse:
		w.say("%s: %s %s", label, code(r.ErrorCode), tellAssignment(r.MemberAssignment))
	case *kmsg.HeartbeatResponse:
		w.say("%s: %s", label, code(r.ErrorCode))
	case *kmsg.LeaveGroupResponse:
		s := fmt.Sprintf("%s: %s", label, code(r.ErrorCode))
		for _, m := range r.Members {
			s += fmt.Sprintf(" [%s %s]", m.MemberID, code(m.ErrorCode))
		}
		w.say("%s", s)
	case *kmsg.OffsetCommitResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				w.say("%s: %s-%d %s", label, t.Topic, p.Partition, code(p.ErrorCode))
			}
		}
	case *kmsg.OffsetFetchResponse:
		for _, g := range r.Groups {
			w.say("%s: %s", label, code(g.ErrorCode))
			for _, t := range g.Topics {
				for _, p := range t.Partitions {
					w.say("  %s-%d offset=%d epoch=%d metadata=%q %s", t.Topic, p.Partition, p.Offset, p.LeaderEpoch, *p.Metadata, code(p.ErrorCode))
				}
			}
		}
	case *kmsg.OffsetDeleteResponse:
		w.say("%s: %s", label, code(r.ErrorCode))
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				w.say("  %s-%d %s", t.Topic, p.Partition, code(p.ErrorCode))
			}
		}
	case *kmsg.DescribeGroupsResponse:
		for _, g := range r.Groups {
			w.say("%s: %s %s type=%q protocol=%q", label, code(g.ErrorCode), g.State, g.ProtocolType, g.Protocol)
			for _, m := range g.Members {
				w.say("  %s client=%s host=%s metadata=%q assignment=%q", m.MemberID, m.ClientID, m.ClientHost, m.ProtocolMetadata, m.MemberAssignment)
			}
		}
	case *kmsg.ListGroupsResponse:
		s := fmt.Sprintf("%s: %s", label, code(r.ErrorCode))
		for _, g := range r.Groups {
			s += fmt.Sprintf(" [%s %s %s %s]", g.Group, g.GroupState, g.ProtocolType, g.GroupType)
		}
		w.say("%s", s)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		w.tellBeat(label, client, r)
	case *kmsg.ConsumerGroupDescribeResponse:
		w.tellConsumers(label, r)
	case *StreamsAnswer:
		w.tellStreams(label, r)
	case *kmsg.StreamsGroupDescribeResponse:
		w.tellStreamsGroups(label, r)
	case *kmsg.DeleteGroupsResponse:
		for _, g := range r.Groups {
			w.say("%s: %s %s", label, g.Group, code(g.ErrorCode))
		}
	default:
		w.tellShares(label, resp)
	}
}

// once checks that a request is answered at most once.
func once(t testing.TB, step int, then func(kmsg.Response)) func(kmsg.Response) {
	answered := false
	return func(r kmsg.Response) {
		if answered {
			t.Fatalf("request of step %d is answered twice", step)
		}
		answered = true
		if then != nil {
			then(r)
		}
	}
}

// fetchAll tells every offset of group g.
func (w *world) fetchAll() string {
	w.lines = nil
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Groups = 8, []kmsg.OffsetFetchRequestGroup{{Group: "g"}}
	w.submit("fetch", "", req)
	return w.told()
}
