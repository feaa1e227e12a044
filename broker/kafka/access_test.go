package kafka

import (
	"context"
	"math/rand/v2"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// openToAll are the APIs that everybody may use: what a client needs before it can say who it is,
// and where the brokers are. Only the owner and the renewers of a token may renew it, so no ACL is
// checked for that. Package transform checks the calls in an Envelope.
var openToAll = []kmsg.Key{kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate, kmsg.DescribeCluster, kmsg.RenewDelegationToken, kmsg.Envelope}

// Shows that each API that is served asks whether its client may do what it
// wants: nothing may be added without a decision about it.
func TestEveryAPIAsks(t *testing.T) {
	asked := 0
	nothing := auth.NewRules(nil)
	w := newWorld(newFakeCluster())
	w.cluster.CreateTopic(t.Context(), cluster.TopicSpec{Name: "t", Partitions: 2}, false)
	w.cluster.Delegate(t.Context(), auth.Delegation{Owner: "User:bob"}, time.Hour)
	cfg := w.config().withDefaults()
	cfg.Authorizer = &auth.Authorizer{Rules: func() *auth.Rules { asked++; return nothing }}
	cfg.Transactions, cfg.Groups = fakeTransactions{}, coordinatorOf(t, w.cluster)
	s := newServer(cfg)
	for key, a := range s.apis {
		// Of its own, so that the order of the map changes no request.
		rnd := rand.New(rand.NewPCG(7, uint64(key)))
		asked = 0
		for n := 0; n < 1000 && (asked == 0 || n < 30); n++ {
			req := kmsg.RequestForKey(key)
			fill(rnd, reflect.ValueOf(req).Elem())
			req.SetVersion(a.min + int16(rnd.IntN(int(a.max-a.min)+1)))
			near, far := net.Pipe()
			c := entered(s, near)
			if x, err := c.receive(t.Context(), frameFrom(frameOf(1, req)[4:])); err == nil {
				done, cancel := context.WithCancel(t.Context())
				cancel()
				x.finish(c, done, done)
				c.setAnswerMemory(0)
			}
			near.Close()
			far.Close()
		}
		if asked == 0 && !slices.Contains(openToAll, kmsg.Key(key)) {
			t.Errorf("%s answers without asking whether its client may: call r.need or r.may in its handler (access.go)", a.name)
		}
	}
}

// rulesOf are ACLs for alice, who comes from anywhere.
func rulesOf(acls ...auth.ACL) *auth.Authorizer {
	for i := range acls {
		acls[i].Principal, acls[i].Host, acls[i].Permission = auth.Anonymous, "*", auth.Allow
		if acls[i].Pattern == 0 {
			acls[i].Pattern = auth.Literal
		}
	}
	rules := auth.NewRules(acls)
	return &auth.Authorizer{Rules: func() *auth.Rules { return rules }}
}

// Shows Kafka's answers to who may read one topic and join one group: what else
// there is stays hidden, and what is asked for by name is refused whether or not
// it exists.
func TestDeniedAnswers(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Authorizer = rulesOf(auth.ACL{Resource: auth.Topic, Name: "mine", Operation: auth.Read},
			auth.ACL{Resource: auth.Group, Name: "g", Operation: auth.Read})
	})
	w.topic(t, "mine", 1)
	theirs := w.topic(t, "theirs", 1)
	c := w.dial(t)
	ask := func(req kmsg.Request, version int16) kmsg.Response {
		t.Helper()
		req.SetVersion(version)
		c.send(frameOf(1, req))
		return c.answer(1, req)
	}
	topicDenied := kerr.TopicAuthorizationFailed.Code

	all := kmsg.NewPtrMetadataRequest()
	if got := ask(all, 12).(*kmsg.MetadataResponse).Topics; len(got) != 1 || *got[0].Topic != "mine" {
		t.Errorf("all topics are %v", got)
	}
	for _, name := range []string{"theirs", "missing"} {
		one := kmsg.NewPtrMetadataRequest()
		one.AllowAutoTopicCreation = true
		one.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
		if got := ask(one, 12).(*kmsg.MetadataResponse).Topics[0]; got.ErrorCode != topicDenied || got.TopicID != [16]byte{} || len(got.Partitions) != 0 {
			t.Errorf("metadata of %s: %+v", name, got)
		}
		if w.cluster.TopicByName("missing") != nil {
			t.Error("a topic was created without leave")
		}
		fetch := ask(fetchOf(11, name, record.TopicID{}, 0), 11).(*kmsg.FetchResponse)
		if got := fetch.Topics[0].Partitions[0].ErrorCode; got != topicDenied {
			t.Errorf("fetch of %s: %d", name, got)
		}
		del := kmsg.NewPtrDeleteTopicsRequest()
		del.TopicNames = []string{name}
		if got := ask(del, 5).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode; got != topicDenied {
			t.Errorf("deletion of %s: %d", name, got)
		}
	}
	if got := ask(fetchOf(13, "", theirs.ID, 0), 13).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode; got != topicDenied {
		t.Errorf("fetch by id: %d", got)
	}
	if got := ask(fetchOf(11, "mine", record.TopicID{}, 0), 11).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode; got != 0 {
		t.Errorf("fetch of what is allowed: %d", got)
	}
	produced := ask(produceOf(9, "mine", record.TopicID{}, 0, -1, batchOf(t, 1, record.None)), 9).(*kmsg.ProduceResponse)
	if got := produced.Topics[0].Partitions[0].ErrorCode; got != topicDenied {
		t.Errorf("produce without leave to write: %d", got)
	}
	id := kmsg.NewPtrInitProducerIDRequest()
	id.ProducerID, id.ProducerEpoch = -1, -1
	if got := ask(id, 4).(*kmsg.InitProducerIDResponse).ErrorCode; got != kerr.ClusterAuthorizationFailed.Code {
		t.Errorf("a producer id without leave to write anywhere: %d", got)
	}
}

// Shows that the coordinator of groups applies the ACLs of the client whose request it answers.
func TestDeniedGroups(t *testing.T) {
	w := withCoordinator(t, rulesOf(auth.ACL{Resource: auth.Topic, Name: "mine", Operation: auth.Read},
		auth.ACL{Resource: auth.Group, Name: "g", Operation: auth.Read}))
	w.topic(t, "mine", 1)
	w.topic(t, "theirs", 1)
	c := w.dial(t)
	ask := func(req kmsg.Request, version int16) kmsg.Response {
		t.Helper()
		req.SetVersion(version)
		c.send(frameOf(1, req))
		return c.answer(1, req)
	}
	denied := kerr.GroupAuthorizationFailed.Code
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = "theirs"
	if got := ask(join, 5).(*kmsg.JoinGroupResponse).ErrorCode; got != denied {
		t.Errorf("join: %d", got)
	}
	for group, want := range map[string]int16{"g": kerr.TopicAuthorizationFailed.Code, "theirs": denied} {
		beat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		beat.Group, beat.SubscribedTopicNames = group, []string{"mine", "theirs"}
		if got := ask(beat, 1).(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode; got != want {
			t.Errorf("heartbeat in %s: %d, want %d", group, got, want)
		}
	}
	for _, group := range []string{"g", "theirs"} {
		commit := kmsg.NewPtrOffsetCommitRequest()
		commit.Group = group
		for _, topic := range []string{"mine", "theirs"} {
			commit.Topics = append(commit.Topics, kmsg.OffsetCommitRequestTopic{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}})
		}
		for _, got := range ask(commit, 7).(*kmsg.OffsetCommitResponse).Topics {
			want := map[string]int16{"g/mine": 0, "g/theirs": kerr.TopicAuthorizationFailed.Code,
				"theirs/mine": denied, "theirs/theirs": denied}[group+"/"+got.Topic]
			if code := got.Partitions[0].ErrorCode; code != want {
				t.Errorf("commit of %s to %s: %d, want %d", got.Topic, group, code, want)
			}
		}
	}
}

// Shows that who knows a topic's id alone does not learn its name from a refusal.
func TestRefusalByIDHidesTheName(t *testing.T) {
	w := open(t, func(c *Config) { c.Authorizer = rulesOf() })
	id := w.topic(t, "theirs", 1).ID
	c := w.dial(t)
	c.send(frameOf(1, produceOf(13, "", id, 0, -1, batchOf(t, 1, record.None))))
	produced := c.answer(1, produceOf(13, "", id, 0, -1, nil)).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	del := kmsg.NewPtrDeleteTopicsRequest()
	del.Version, del.Topics = 6, []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}
	c.send(frameOf(2, del))
	deleted := c.answer(2, del).(*kmsg.DeleteTopicsResponse).Topics[0]
	for _, one := range []struct {
		code int16
		text *string
	}{{produced.ErrorCode, produced.ErrorMessage}, {deleted.ErrorCode, deleted.ErrorMessage}} {
		if one.code != kerr.TopicAuthorizationFailed.Code || one.text == nil || strings.Contains(*one.text, "theirs") {
			t.Errorf("answered %d %v", one.code, one.text)
		}
	}
	if deleted.Topic != nil {
		t.Errorf("the refused deletion names %q", *deleted.Topic)
	}
}

// Shows that a decision that is known costs no memory, and is made again after the
// rules change.
func TestDecisionsAreRemembered(t *testing.T) {
	z := rulesOf(auth.ACL{Resource: auth.Topic, Name: "a topic with a long name, longer than what stays on a stack", Operation: auth.Write})
	var kept fair.Share
	fair.New(fair.Config{Max: 1 << 20}).Join(&kept, fair.Client{})
	a, who := &access{by: z, memory: memoryCharge{of: &kept}}, &auth.Client{Principal: auth.Anonymous}
	name := "a topic with a long name, longer than what stays on a stack"
	if n := testing.AllocsPerRun(100, func() {
		if !a.may(who, auth.Write, auth.Topic, name) || a.may(who, auth.Read, auth.Topic, name) {
			t.Error("decided otherwise")
		}
	}); n != 0 {
		t.Errorf("%v allocations for a decision", n)
	}
	none := auth.NewRules(nil)
	z.Rules = func() *auth.Rules { return none }
	if a.may(who, auth.Write, auth.Topic, name) {
		t.Error("the old rules still hold")
	}
}

// Shows that writing in a transaction needs the right to its id, beside that to
// the topic.
func TestTransactionalIDsAreGuarded(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Authorizer = rulesOf(auth.ACL{Resource: auth.Topic, Name: "t", Operation: auth.Write})
	})
	w.topic(t, "t", 1)
	b := record.Builder{Transactional: true, Producer: &record.Producer{ID: 1}}
	b.Add(1, nil, nil)
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	req, id := produceOf(9, "t", record.TopicID{}, 0, -1, batch), "theirs"
	req.TransactionID = &id
	c := w.dial(t)
	c.send(frameOf(1, req))
	if got := c.answer(1, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode; got != kerr.TransactionalIDAuthorizationFailed.Code {
		t.Errorf("code %d", got)
	}
}
