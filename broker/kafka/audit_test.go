package kafka

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/testwait"
	"tidewater/security/auth"
)

// unaudited are the APIs without events of their own. Metadata and StreamsGroupHeartbeat can create
// topics, which autoCreate records.
var unaudited = []kmsg.Key{
	// These only read.
	kmsg.ApiVersions, kmsg.Metadata, kmsg.Fetch, kmsg.ListOffsets, kmsg.OffsetFetch, kmsg.OffsetForLeaderEpoch, kmsg.FindCoordinator,
	kmsg.DescribeGroups, kmsg.ListGroups, kmsg.ConsumerGroupDescribe, kmsg.ShareGroupDescribe, kmsg.StreamsGroupDescribe,
	kmsg.DescribeShareGroupOffsets, kmsg.DescribeProducers, kmsg.DescribeTransactions, kmsg.ListTransactions, kmsg.DescribeConfigs,
	kmsg.ListConfigResources, kmsg.DescribeLogDirs, kmsg.ListPartitionReassignments, kmsg.DescribeQuorum, kmsg.DescribeCluster,
	kmsg.DescribeTopicPartitions, kmsg.DescribeACLs, kmsg.DescribeDelegationToken, kmsg.DescribeClientQuotas, kmsg.DescribeUserSCRAMCredentials,
	// These are the traffic of producers and consumers.
	kmsg.Produce, kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.EndTxn, kmsg.TxnOffsetCommit,
	kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat, kmsg.ShareGroupHeartbeat, kmsg.StreamsGroupHeartbeat,
	kmsg.ShareFetch, kmsg.ShareAcknowledge, kmsg.StreamsGroupTopologyDescriptionUpdate,
	// Package transform records its calls.
	kmsg.Envelope,
	// auth.Attempts reports failed logins.
	kmsg.SASLHandshake, kmsg.SASLAuthenticate,
}

// Each API that is served either is listed above, or has events for random requests, with and
// without the rights for them.
func TestEveryAPIIsAuditedOrListed(t *testing.T) {
	nothing := auth.NewRules(nil)
	for _, authorizer := range []*auth.Authorizer{nil, {Rules: func() *auth.Rules { return nothing }}} {
		w := newWorld(newFakeCluster())
		w.cluster.CreateTopic(t.Context(), cluster.TopicSpec{Name: "t", Partitions: 2}, false)
		cfg := w.config().withDefaults()
		cfg.Authorizer, cfg.Transactions, cfg.Groups = authorizer, fakeTransactions{}, coordinatorOf(t, w.cluster)
		s := newServer(cfg)
		for key, a := range s.apis {
			listed := slices.Contains(unaudited, kmsg.Key(key))
			if listed == auditlog.RecordsKafka(key) || listed && a.changes {
				t.Errorf("%s must be either in kafkaAPIs of broker/auditlog, or in unaudited if it changes nothing", a.name)
			}
			// With all rights, random requests may find nothing to change.
			if events := auditRandomRequests(t, s, a); !listed && authorizer != nil && events == "" {
				t.Errorf("no %s request has an event", a.name)
			}
		}
	}
}

// auditRandomRequests has a server answer requests of an API that has events, and returns these.
func auditRandomRequests(t *testing.T, s *Server, a *api) string {
	var logged strings.Builder
	s.cfg.Audit = auditlog.New(auditlog.Config{Fallback: func(event string) { logged.WriteString(event) }, Now: time.Now})
	rnd := rand.New(rand.NewPCG(7, uint64(a.key)))
	for n := 0; auditlog.RecordsKafka(a.key) && n < 200 && (logged.Len() == 0 || n < 30); n++ {
		req := kmsg.RequestForKey(a.key)
		fill(rnd, reflect.ValueOf(req).Elem())
		req.SetVersion(a.min + int16(rnd.IntN(int(a.max-a.min)+1)))
		near, far := net.Pipe()
		c := entered(s, near)
		if x, err := c.receive(t.Context(), frameFrom(frameOf(1, req)[4:])); err == nil {
			x.finish(c, t.Context(), t.Context())
			c.setAnswerMemory(0)
		}
		near.Close()
		far.Close()
	}
	return logged.String()
}

// spentLog returns an audit log whose clock stands still, and in which the anonymous client at an
// address has a debt of at least the given time.
func spentLog(from netip.Addr, debt time.Duration, logged *testwait.Buffer) *auditlog.Log {
	now := time.Now()
	log := auditlog.New(auditlog.Config{BytesPerDay: auditlog.BytesPerDayMin, Now: func() time.Time { return now },
		Fallback: func(event string) { logged.Write([]byte(event)) }})
	actor := auditlog.Actor{Principal: string(auth.Anonymous), Address: from}
	for log.Debt(actor) < debt {
		log.Record(auditlog.Event{Actor: actor, Outcome: auditlog.Success})
	}
	return log
}

// A client that is deep in debt changes nothing, through any API but those that repair a cluster.
func TestEveryAuditedAPIIsThrottled(t *testing.T) {
	w := newWorld(newFakeCluster())
	cfg := w.config().withDefaults()
	cfg.Audit = spentLog(netip.Addr{}, time.Hour, &testwait.Buffer{})
	s := newServer(cfg)
	gone, leave := context.WithCancel(t.Context())
	leave() // so that no request waits
	for key, a := range s.apis {
		if !auditlog.RecordsKafka(key) || repairs(key) {
			continue
		}
		req := kmsg.RequestForKey(key)
		req.SetVersion(a.min)
		if leaving, ok := req.(*kmsg.LeaveGroupRequest); ok {
			leaving.Version, leaving.Members = a.max, make([]kmsg.LeaveGroupRequestMember, 1)
		}
		a.handle = func(context.Context, *request) kmsg.Response {
			t.Errorf("%s was handled", a.name)
			return nil
		}
		near, far := net.Pipe()
		c := entered(s, near)
		c.ip = netip.Addr{}
		x, err := c.receive(t.Context(), frameFrom(frameOf(1, req)[4:]))
		if err != nil || !x.finish(c, t.Context(), gone).cut {
			t.Errorf("%s: the connection stays open: %v", a.name, err)
		}
		near.Close()
		far.Close()
	}
}

func TestRepairWithoutTheRightIsNoOperators(t *testing.T) {
	for _, z := range []*auth.Authorizer{nil, rulesOf()} {
		r := &request{from: &conn{s: &Server{cfg: Config{Authorizer: z}}}, who: &auth.Client{Principal: auth.Anonymous}}
		r.key = int16(kmsg.ElectLeaders)
		if got := changeOf(r, 0).Operator; got != (z == nil) {
			t.Errorf("ACLs: %t, operator: %t", z != nil, got)
		}
	}
}

// Shows KIP-599 for a client that has spent its budget: it is told how long to wait and why, and
// nothing is changed. Its reads go on.
func TestSpentBudgetRefusesTopicChanges(t *testing.T) {
	logged := &testwait.Buffer{}
	w := open(t, func(c *Config) {
		c.Audit, c.AutoCreateTopics = spentLog(netip.MustParseAddr("127.0.0.1"), time.Hour, logged), func() bool { return true }
	})
	w.topic(t, "t", 1)
	ask := func(req kmsg.Request) kmsg.Response {
		c := w.dial(t) // the previous connection is muted
		c.send(frameOf(1, req))
		return c.answer(1, req)
	}
	created := ask(&kmsg.CreateTopicsRequest{Version: createStrictMin,
		Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}}}).(*kmsg.CreateTopicsResponse)
	deleted := ask(&kmsg.DeleteTopicsRequest{Version: deleteStrictMin, TopicNames: []string{"t"}}).(*kmsg.DeleteTopicsResponse)
	grown := ask(&kmsg.CreatePartitionsRequest{Version: growStrictMin,
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 2}}}).(*kmsg.CreatePartitionsResponse)
	for i, code := range []int16{created.Topics[0].ErrorCode, deleted.Topics[0].ErrorCode, grown.Topics[0].ErrorCode} {
		if code != kerr.ThrottlingQuotaExceeded.Code {
			t.Fatalf("request %d: %v", i, kerr.ErrorForCode(code))
		}
	}
	if message := *created.Topics[0].ErrorMessage; int64(created.ThrottleMillis) != changePatience.Milliseconds() ||
		!strings.Contains(message, "audit-log-bytes-per-day") {
		t.Errorf("throttled for %d ms: %s", created.ThrottleMillis, message)
	}
	topics := ask(&kmsg.MetadataRequest{Version: 9, AllowAutoTopicCreation: true,
		Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}, {Topic: new("new")}}}).(*kmsg.MetadataResponse).Topics
	if len(topics[0].Partitions) != 1 || topics[1].ErrorCode != kerr.LeaderNotAvailable.Code || w.cfg.View().TopicByName("new") != nil {
		t.Errorf("metadata: %+v", topics)
	}
	if !strings.Contains(logged.String(), "THROTTLING_QUOTA_EXCEEDED") {
		t.Error("the refusals have no events")
	}
}

// The change that spends the last of a budget succeeds, and its response has a throttle time.
func TestLastChangeOfABudgetHasAThrottleTime(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Audit = auditlog.New(auditlog.Config{BytesPerDay: auditlog.BytesPerDayMin, Now: time.Now, Fallback: func(string) {}})
	})
	w.topic(t, "t", 1)
	trim := kmsg.DeleteRecordsRequestTopic{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}
	for _, topics := range []int{1, 2000} {
		c, req := w.dial(t), &kmsg.DeleteRecordsRequest{Version: 2, TimeoutMillis: 60_000,
			Topics: slices.Repeat([]kmsg.DeleteRecordsRequestTopic{trim}, topics)}
		c.send(frameOf(1, req))
		resp := c.answer(1, req).(*kmsg.DeleteRecordsResponse)
		if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 || (resp.ThrottleMillis > 0) != (topics > 1) {
			t.Errorf("%d changes: error %d, throttled for %d ms", topics, code, resp.ThrottleMillis)
		}
	}
}
