package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/security/auth"
)

// The records that a request queues count against its client's Config.Quota. Renewals and expiries
// count for no client. SyncGroup, LeaveGroup and DeleteGroups are never refused: a client cannot
// repeat their writes without another request in between.

// withQuota is with for a request that can write. A client above its quota gets a code after which
// it waits and retries.
func (c *Coordinator) withQuota(cl Client, o auth.Operation, id string, fn func(*core)) (refused bool) {
	if c.cfg.Quota.Exceeded(c.cfg.Now(), cl.payer().client()) && cl.may(o, auth.Group, id) {
		c.refuse(kerr.CoordinatorLoadInProgress, fn)
		return true
	}
	c.with(cl, o, id, charged(cl.payer(), id, fn))
	return false
}

// extendSession keeps a member whose heartbeat the quota has refused. The member goes on reading,
// so no other one may get its partitions. g may be nil.
func (g *group) extendSession(now time.Time, member string) {
	if g == nil {
		return
	}
	switch s := g.protocol.(type) {
	case *consumerGroup:
		if m := s.members[member]; m != nil {
			s.heard(now, m)
		}
	case *shareGroup:
		if m := s.members[member]; m != nil {
			m.session = now.Add(s.c.cfg.shareSession(g.id))
		}
	case *streamsGroup:
		if m := s.members[member]; m != nil {
			m.session = now.Add(s.c.cfg.streamsSession(g.id))
		}
	}
}

// withGroupQuota is withQuota for the leader of a share-partition, which names no client.
func (c *Coordinator) withGroupQuota(id string, fn func(*core)) {
	exceeded := false
	c.With(id, func(k *core) {
		if g := k.groups[id]; g == nil {
			fn(k)
		} else if exceeded = c.cfg.Quota.Exceeded(c.cfg.Now(), g.writer.client()); !exceeded {
			charged(g.writer, id, fn)(k)
		}
	})
	if exceeded {
		c.refuse(kerr.CoordinatorLoadInProgress, fn)
	}
}

// charged returns fn, whose writes to a group count for a client.
func charged(who payer, id string, fn func(*core)) func(*core) {
	return func(k *core) {
		k.writer = &who
		fn(k)
		k.writer = nil
		if g := k.groups[id]; g != nil {
			g.writer = who
			if g.itself.payer == (payer{}) { // it was loaded, and only a user's group grows in a full pool
				g.memoryBudget.set(&g.itself, who, g.itself.bytes)
			}
		}
	}
}

// chargeWrite charges a batch to the client of the running request, if there is one.
func (c *core) chargeWrite(now time.Time, records, bytes int) (refund func()) {
	if c.writer == nil {
		return func() {}
	}
	return c.growth.Charge(c.cfg.Quota, now, c.writer.client(), records, bytes)
}
