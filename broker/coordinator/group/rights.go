package group

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/coordinator"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Who may do what to a group and its topics (ACLs) is decided before a core is locked, since one
// request can name many topics:
//
//	request ▸ may the client use the group? ─┬─ no ──▸ a core that refuses all requests ─┬─▸ answer
//	          which topics may it not use?   └─ yes ─▸ the core of the group ────────────┘
//
// The handlers in the core build the answer. They get the refused topics, and put the codes where
// the answer has a place for them.
//
// The exception is a classic member of a group that the broker assigns. See classicRights.

// Client is who sends a request. Functions that are nil allow everything. All calls end before
// Submit returns.
type Client struct {
	ID   string // the client id of the request's header
	Host string // as Kafka shows it: "/10.0.0.1"
	User string // for the limits of memory; empty without a login

	// May reports whether the client may do something to a resource that its request names. If not,
	// the answer has an error.
	May func(o auth.Operation, kind auth.ResourceType, name string) bool
	// Sees reports whether an answer may name a resource that the request does not name. If not, the
	// answer leaves it out.
	Sees func(kind auth.ResourceType, name string) bool
	// Operations returns what the client may do to a resource, as the bits of Kafka's answers.
	Operations func(kind auth.ResourceType, name string) int32
	// Turn runs submit when it is the client's turn, or not at all if ctx ends first. All groups share
	// one lock, and without turns a client would get it once for each of its connections.
	// submit returns how long the turn must last afterwards.
	Turn func(ctx context.Context, submit func() (rest time.Duration))
	// Pending has the groups whose OffsetFetch must be retried, because a link lacks their offsets.
	Pending map[string]bool
	// Arrived is when the request came, for coordinator.Shard.Replaced. It may be zero.
	Arrived time.Time

	// match is what the coordinator has matched with these rights for the request, or nil.
	match *patternMatch
	// classic has the rights to the topics of classic members, if the request needs them.
	classic *classicRights
	// locked sums the nanoseconds for which the request holds the lock. It is nil outside a turn.
	locked *atomic.Int64
}

// If a request has held the lock for slowHold, its turn lasts restFactor times as long afterwards,
// up to restMax. Another user's request takes the lock several times, and would otherwise wait for
// further slow requests each time.
const slowHold, restFactor, restMax = 50 * time.Millisecond, 4, 5 * time.Second

func (cl Client) inTurn(ctx context.Context, submit func(Client)) {
	if cl.Turn == nil {
		submit(cl)
		return
	}
	cl.locked = new(atomic.Int64)
	cl.Turn(ctx, func() time.Duration {
		submit(cl)
		if held := time.Duration(cl.locked.Load()); held >= slowHold {
			return min(restFactor*held, restMax)
		}
		return 0
	})
}

// timed returns fn, whose time counts for the client's turn.
func (cl Client) timed(fn func(*core)) func(*core) {
	if cl.locked == nil {
		return fn
	}
	return func(k *core) {
		began := k.cfg.Now()
		fn(k)
		cl.locked.Add(int64(k.cfg.Now().Sub(began)))
	}
}

// name returns the fields of a client that a group stores.
func (cl Client) name() Client { return Client{ID: cl.ID, Host: cl.Host, User: cl.User} }

func (cl Client) may(o auth.Operation, kind auth.ResourceType, name string) bool {
	return cl.May == nil || cl.May(o, kind, name)
}

func (cl Client) sees(kind auth.ResourceType, name string) bool {
	return cl.Sees == nil || cl.Sees(kind, name)
}

func (cl Client) seesTopic(name string) bool { return cl.sees(auth.Topic, name) }

// seesAll reports whether an answer may name all of these topics.
func (cl Client) seesAll(topics []string) bool { return !slices.ContainsFunc(topics, cl.hides) }

func (cl Client) hides(topic string) bool { return !cl.seesTopic(topic) }

// operations returns what the client may do to a group, for an answer without an error.
func (cl Client) operations(id string) int32 {
	if cl.Operations == nil {
		return auth.EveryOperation(auth.Group)
	}
	return cl.Operations(auth.Group, id)
}

// with runs fn on the core of a group. If the client may not do o to the group, fn gets a core that
// refuses all requests.
func (c *Coordinator) with(cl Client, o auth.Operation, id string, fn func(*core)) *coordinator.Shard[*core] {
	if !cl.may(o, auth.Group, id) {
		return c.refuse(kerr.GroupAuthorizationFailed, fn)
	}
	return c.With(id, cl.timed(fn))
}

// withMember is with for the heartbeat of a member that names the topics it needs.
func (c *Coordinator) withMember(cl Client, id, member string, topics []string, fn func(*core)) {
	denied := func(t string) bool { return !cl.may(auth.Describe, auth.Topic, t) }
	if cl.may(auth.Read, auth.Group, id) && slices.ContainsFunc(topics, denied) {
		c.refuse(kerr.TopicAuthorizationFailed, fn)
		return
	}
	if refused := c.withQuota(cl, auth.Read, id, fn); refused {
		c.With(id, func(k *core) { k.groups[id].extendSession(c.cfg.Now(), member) })
	}
}

// refuse runs fn on a core that refuses all requests, and sends its answers.
func (c *Coordinator) refuse(why *kerr.Error, fn func(*core)) *coordinator.Shard[*core] {
	k := &core{cfg: &c.cfg, refuses: why.Code}
	fn(k)
	for _, e := range k.Take() {
		e.Answer()
	}
	return &coordinator.Shard[*core]{}
}

// topicName is a topic that a request names, or the code with which it is refused.
type topicName struct {
	name string
	code int16
}

// topicOf checks whether the client may do o to a topic that a request names, by id from
// topicIDVersion on. Whether a topic exists is secret for a client without the right to it.
func (c *Config) topicOf(cl Client, o auth.Operation, version int16, name string, id record.TopicID) topicName {
	if version >= topicIDVersion {
		known := false
		if c.Topics != nil {
			name, _, known = c.Topics.ByID(id)
		}
		if !known {
			return topicName{code: kerr.UnknownTopicID.Code}
		}
	}
	if !cl.may(o, auth.Topic, name) {
		return topicName{code: kerr.TopicAuthorizationFailed.Code}
	}
	return topicName{name: cutTopic(name)}
}

// cutTopic shortens a name that is too long for a topic. It is still too long, but cheap to look up
// for each partition of a request.
func cutTopic(name string) string { return name[:min(len(name), 256)] }

// deniedTopics returns the topics of a request to which the client may not do o, nil if there are
// none.
func deniedTopics[T any](cl Client, o auth.Operation, topics []T, name func(*T) string) map[string]bool {
	var denied map[string]bool
	for i := range topics {
		if n := name(&topics[i]); !cl.may(o, auth.Topic, n) {
			if denied == nil {
				denied = map[string]bool{}
			}
			denied[n] = true
		}
	}
	return denied
}
