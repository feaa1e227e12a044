package kafka

import (
	"math/rand/v2"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/auth"
	"tidewater/broker/cluster"
)

// unaudited are the APIs without events of their own. Metadata and StreamsGroupHeartbeat can create
// topics, which makeTopic records.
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
	kmsg.ShareFetch, kmsg.ShareAcknowledge,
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
		w.cluster.level = cluster.FeatureLevelMax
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
