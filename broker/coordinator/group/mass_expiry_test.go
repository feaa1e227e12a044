package group

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// countedRacks counts the partitions whose racks are read.
type countedRacks struct {
	fakeTopics
	read int
}

func (c *countedRacks) Racks(record.TopicID, int32) []string {
	c.read++
	return nil
}

// A user made the members of 11,000 groups expire at one moment. Each group then hashed the racks
// of 11,000 partitions, for which it had no memory reserved. All other groups waited for 70 s.
func TestMassExpiryLetsRequestsIn(t *testing.T) {
	const groups = 200
	start, topics := time.Unix(1000, 0), &countedRacks{}
	now, perReading := start, time.Duration(0)
	c, err := Open(Config{Partitions: func() int32 { return 1 }, Topics: topics, Now: func() time.Time {
		now = now.Add(perReading)
		return now
	}})
	if err != nil {
		t.Fatal(err)
	}
	c.Lead(0, 0, &blindLog{})
	c.Step(t.Context(), now)
	for _, member := range []string{"early", "late"} {
		for i := range groups {
			req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
			req.Version, req.Group, req.MemberID, req.RackID, req.RebalanceTimeoutMillis = 1, fmt.Sprint(i), member, new("r"), 1000
			req.SubscribedTopicNames, req.Topics = []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			c.Submit(Client{}, req, func(kmsg.Response) {})
		}
		now = now.Add(30 * time.Second)
	}
	members := func() (n int) {
		c.With("0", func(k *core) {
			for _, g := range k.groups {
				n += len(g.consumers().members)
			}
		})
		return n
	}
	topics.set("t", 1000)
	perReading = time.Millisecond

	if next := c.Step(t.Context(), now); members() < groups*3/2 || next.After(now) {
		t.Errorf("one step left %d of %d members, and the next one is due in %v", members(), 2*groups, next.Sub(now))
	}
	for range groups {
		c.Step(t.Context(), now)
	}
	if members() != groups || topics.read > 0 {
		t.Errorf("%d members remain, want %d; the racks of %d partitions were read", members(), groups, topics.read)
	}
	// Two joins and the expiry have raised the epoch. The new topic does not raise it again.
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, "0", "late", 2
	reply, err := c.Do(t.Context(), Client{}, req)
	if r := reply.(*kmsg.ConsumerGroupHeartbeatResponse); err != nil || r.MemberEpoch != 3 || r.Assignment == nil || len(r.Assignment.Topics) != 1 {
		t.Errorf("the remaining member got %+v, %v; want the topic in epoch 3", r, err)
	}
}

// A topic grows while the coordinator moves. The member must get the new partition, and the epoch
// must rise once, whether or not another member has just left.
func TestLoadKeepsThePendingHash(t *testing.T) {
	for _, members := range []int{1, 2} {
		w := newWorld(t)
		w.topic("t", 1)
		g := &benchGroup{c: w.c, id: "g"}
		beat := func(member string, epoch int32) (r *kmsg.ConsumerGroupHeartbeatResponse) {
			req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
			req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, g.id, member, epoch
			w.c.Submit(Client{}, req, func(reply kmsg.Response) { r = reply.(*kmsg.ConsumerGroupHeartbeatResponse) })
			w.settle()
			return r
		}
		for i := range members {
			g.welcome()
			g.beat(i)
			w.settle()
		}
		if members == 2 {
			beat(g.ids[1], -1)
		}
		w.topic("t", 2)
		w.open(0)
		r, want := beat(g.ids[0], g.epoch[0]), int32(members+1)
		if r.MemberEpoch != want || r.Assignment == nil || len(r.Assignment.Topics[0].Partitions) != 2 {
			t.Errorf("%d members: got %+v, want both partitions in epoch %d", members, r, want)
		}
	}
}
