package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// classicRights checks the topics of classic members whose partitions the broker will assign. An
// assignment would show which of them exist. Only a core can tell that a request needs the check,
// and there can be many names, so the request locks the core twice:
//
//	core: collect the messages ▸ no lock: check ▸ core: admit ▸ no lock: report
//
// A nil classicRights admits no topic.
type classicRights struct {
	members []classicMessages
	allowed map[string]bool
	hidden  *string // the first topic that the client may not describe
	refused bool    // the core has refused the request because of hidden
}

// classicMessages are the encoded messages of one member. Their bytes never change.
type classicMessages struct{ subscription, assignment []byte }

// join handles JoinGroup.
func (c *Coordinator) join(now time.Time, cl Client, req *kmsg.JoinGroupRequest, done func(kmsg.Response)) {
	c.withQuota(cl, auth.Read, req.Group, func(k *core) {
		if cl.classic = k.rightsToJoin(cl, req); cl.classic == nil {
			k.join(now, cl, req, done)
		}
	})
	if cl.classic != nil {
		cl.classic.check(cl)
		c.With(req.Group, cl.timed(charged(cl.payer(), req.Group, func(k *core) { k.join(c.cfg.Now(), cl, req, done) })))
		cl.classic.report(cl)
	}
}

// rightsToJoin returns the check for a join to a group of the consumer protocol, else nil.
func (c *core) rightsToJoin(cl Client, req *kmsg.JoinGroupRequest) *classicRights {
	g := c.groups[req.Group]
	if g == nil || c.blocked(req.Group) != 0 || g.consumers() == nil || len(req.Protocols) == 0 || c.checkJoin(cl, req) != nil {
		return nil
	}
	return &classicRights{members: []classicMessages{{subscription: req.Protocols[0].Metadata}}}
}

// rightsToUpgrade returns the check for a heartbeat that can upgrade a classic group, else nil.
func (c *core) rightsToUpgrade(req *kmsg.ConsumerGroupHeartbeatRequest) *classicRights {
	g := c.groups[req.Group]
	if req.MemberEpoch != joining || g == nil || c.blocked(req.Group) != 0 || g.classic() == nil || !g.classic().decodable() {
		return nil
	}
	r, old := &classicRights{}, g.classic()
	for _, m := range old.members {
		r.members = append(r.members, classicMessages{m.subscription(old.protocolName), m.assignment})
	}
	return r
}

// check decodes the messages, and checks their topics up to the first hidden one.
func (r *classicRights) check(cl Client) {
	if r == nil {
		return
	}
	r.allowed = map[string]bool{}
	for _, m := range r.members {
		// The core refuses too many topics, and malformed messages.
		if len(r.allowed) > groupTopicsMax {
			return
		}
		said, _ := decodeSubscription(m.subscription)
		has, _ := decodeAssignment(m.assignment)
		topics := said.Topics
		for _, t := range has.Topics {
			topics = append(topics, t.Topic)
		}
		for _, t := range topics {
			if !r.allowed[t] && cl.hides(t) {
				r.hidden = new(t)
				return
			}
			r.allowed[t] = true
		}
	}
}

// admit refuses topics that check has not allowed.
func (r *classicRights) admit(topics []string) *refusal {
	for _, t := range topics {
		switch {
		case r != nil && r.allowed[t]:
		case r != nil && r.hidden != nil:
			r.refused = true
			return refuse(kerr.TopicAuthorizationFailed, "A client must be authorized to describe all topics of a classic group to upgrade it.")
		default: // the group has changed since the check, and the client retries
			return refusalOf(kerr.CoordinatorLoadInProgress.Code)
		}
	}
	return nil
}

// report passes a refusal to Client.May, which writes the audit event.
func (r *classicRights) report(cl Client) {
	if r == nil {
		return
	}
	if r.refused {
		cl.may(auth.Describe, auth.Topic, *r.hidden)
	}
	*r = classicRights{} // a request that waits for its answer must not keep the names
}
