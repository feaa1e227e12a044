package group

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/logtest"
	"tidewater/internal/logio"
)

// blindLog commits everything and keeps nothing.
type blindLog struct{ logtest.Log }

func (l *blindLog) Append(r logio.AppendRequest) { r.Done(logio.AppendResult{}) }

// benchGroup is a group and what its members know.
type benchGroup struct {
	c     *Coordinator
	id    string
	ids   []string
	epoch []int32
	has   [][]kmsg.ConsumerGroupHeartbeatRequestTopic
	came  int // members so far, for new ids
}

// BenchmarkRebalance measures what the coordinator does for one rebalance of one
// of many groups, all requests of all members and their records, without the
// wire and the log's disk: cpu-ns/member stays the same while it is linear.
//
//	go test ./broker/coordinator/group -run XXX -bench Rebalance
func BenchmarkRebalance(b *testing.B) {
	for _, size := range []struct{ groups, members int }{{1000, 10}, {10, 100}, {1, 1000}} {
		for name, protocol := range map[string]struct{ fill, round func(*benchGroup, int) }{
			"classic": {(*benchGroup).classic, (*benchGroup).classic}, "consumer": {(*benchGroup).come, (*benchGroup).change},
		} {
			b.Run(fmt.Sprintf("%s/groups=%d/members=%d", name, size.groups, size.members), func(b *testing.B) {
				topics := &fakeTopics{}
				topics.set("t", int32(2*size.members))
				c, err := Open(Config{Partitions: func() int32 { return 1 }, Topics: topics, InitialDelay: -1})
				if err != nil {
					b.Fatal(err)
				}
				c.Lead(0, 0, &blindLog{})
				c.Step(b.Context(), time.Now())
				groups := make([]*benchGroup, size.groups)
				for i := range groups {
					groups[i] = &benchGroup{c: c, id: fmt.Sprint("g", i)}
					protocol.fill(groups[i], size.members)
				}
				begun := cpuTime(b)
				for i := 0; b.Loop(); i++ {
					protocol.round(groups[i%len(groups)], size.members)
				}
				b.ReportMetric(float64((cpuTime(b)-begun).Nanoseconds())/float64(b.N)/float64(size.members), "cpu-ns/member")
			})
		}
	}
}

// cpuTime is what the process has used, which other load does not change.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// classic takes all members through a generation of the classic protocol.
func (g *benchGroup) classic(members int) {
	if g.ids == nil {
		g.ids = make([]string, members)
	}
	var generation int32
	join := func(i, try int) {
		r := kmsg.NewPtrJoinGroupRequest()
		r.Version, r.Group, r.MemberID, r.ProtocolType, r.SessionTimeoutMillis, r.RebalanceTimeoutMillis = 3, g.id, g.ids[i], "consumer", 45_000, 60_000
		metadata := subscription("t")
		r.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: append(metadata, byte(try))}}
		g.c.Submit(Client{}, r, func(a kmsg.Response) {
			g.ids[i], generation = a.(*kmsg.JoinGroupResponse).MemberID, a.(*kmsg.JoinGroupResponse).Generation
		})
	}
	first := g.ids[0] == ""
	for i := range members {
		join(i, g.came)
	}
	if first { // the first member had a generation for itself
		join(0, g.came)
	}
	g.came = 1 - g.came // another subscription: a member that leads says so
	for i := range members {
		r := kmsg.NewPtrSyncGroupRequest()
		r.Version, r.Group, r.MemberID, r.Generation = 3, g.id, g.ids[i], generation
		g.c.Submit(Client{}, r, func(kmsg.Response) {})
	}
}

// come takes members in, and change lets one go and another come, until all have
// what they are to have.
func (g *benchGroup) come(members int) {
	for len(g.ids) < members {
		g.welcome()
	}
	for settled := false; !settled; {
		settled = true
		for i := range members {
			settled = !g.beat(i) && settled
		}
	}
}

// welcome adds a member that has not been heard yet.
func (g *benchGroup) welcome() {
	g.came++
	g.ids, g.epoch, g.has = append(g.ids, fmt.Sprint("m", g.came)), append(g.epoch, 0), append(g.has, nil)
}

func (g *benchGroup) change(members int) {
	leave := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	leave.Version, leave.Group, leave.MemberID, leave.MemberEpoch = 1, g.id, g.ids[0], -1
	g.c.Submit(Client{}, leave, func(kmsg.Response) {})
	g.ids, g.epoch, g.has = g.ids[1:], g.epoch[1:], g.has[1:]
	g.come(members)
}

func (g *benchGroup) beat(i int) (changed bool) {
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Version, r.Group, r.MemberID, r.MemberEpoch, r.Topics = 1, g.id, g.ids[i], g.epoch[i], g.has[i]
	if r.MemberEpoch == 0 {
		r.RebalanceTimeoutMillis, r.SubscribedTopicNames, r.Topics = 60_000, []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	g.c.Submit(Client{}, r, func(a kmsg.Response) {
		got := a.(*kmsg.ConsumerGroupHeartbeatResponse)
		changed = got.MemberEpoch != g.epoch[i] || got.Assignment != nil
		g.epoch[i] = got.MemberEpoch
		if got.Assignment != nil {
			g.has[i] = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			for _, t := range got.Assignment.Topics {
				g.has[i] = append(g.has[i], kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
			}
		}
	})
	return changed
}
