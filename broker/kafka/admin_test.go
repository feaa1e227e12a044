package kafka

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows that producer ids are never given twice, and that a transactional id is
// refused with a code that no client tries again.
func TestInitProducerID(t *testing.T) {
	w := open(t, nil)
	cl := w.strictClient(t)
	seen := map[int64]bool{}
	for i := range producerIDBlock + 2 {
		req := kmsg.NewPtrInitProducerIDRequest()
		if i%2 == 1 {
			req.ProducerID, req.ProducerEpoch = 4000, 3
		}
		resp, err := req.RequestWith(within(t), cl)
		if err != nil || resp.ErrorCode != 0 || resp.ProducerEpoch != 0 || seen[resp.ProducerID] {
			t.Fatalf("%d: %+v, %v", i, resp, err)
		}
		seen[resp.ProducerID] = true
	}
	c := w.dial(t)
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionalID = 4, kmsg.StringPtr("txn")
	c.send(frameOf(1, req))
	if err := kerr.ErrorForCode(c.answer(1, req).(*kmsg.InitProducerIDResponse).ErrorCode); err == nil || kerr.IsRetriable(err) {
		t.Errorf("transactional id: %v", err)
	}
}

// Shows that __consumer_offsets is made by the first question for a
// coordinator, in old and new versions, and that other kinds are refused.
func TestFindCoordinator(t *testing.T) {
	w := open(t, nil)
	c := w.dial(t)
	for v := int16(0); v <= 6; v++ {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.Version, req.CoordinatorKey, req.CoordinatorKeys = v, "g", []string{"g", "h"}
		c.send(frameOf(1, req))
		resp := c.answer(1, req).(*kmsg.FindCoordinatorResponse)
		if v >= 4 {
			if len(resp.Coordinators) != 2 {
				t.Fatalf("v%d: %+v", v, resp)
			}
			k := resp.Coordinators[1]
			resp.ErrorCode, resp.NodeID, resp.Port = k.ErrorCode, k.NodeID, k.Port
		}
		if resp.ErrorCode != 0 || resp.NodeID != 1 || resp.Port != w.cluster.Brokers()[0].Listeners[0].Port {
			t.Errorf("v%d: %+v", v, resp)
		}
	}
	if t0 := w.cluster.TopicByName(cluster.ConsumerOffsetsTopic); t0 == nil || len(t0.Partitions) != 3 {
		t.Error("no topic for offsets")
	}
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorType, req.CoordinatorKeys = 4, 1, []string{"txn"}
	c.send(frameOf(1, req))
	if k := c.answer(1, req).(*kmsg.FindCoordinatorResponse).Coordinators[0]; k.ErrorCode != kerr.TransactionalIDAuthorizationFailed.Code ||
		k.ErrorMessage == nil {
		t.Errorf("transactions: %+v", k)
	}
}

// Shows what is told of the cluster and its disks.
func TestDescribeClusterAndLogDirs(t *testing.T) {
	var sizes map[record.PartitionID]int64
	w := open(t, func(c *Config) {
		c.LogDirs = func() []logio.LogDir {
			return []logio.LogDir{{Path: "/data", TotalBytes: 100, UsableBytes: 50, Sizes: sizes}, {Path: "/bad", Err: logio.ErrStorage}}
		}
	})
	topic := w.topic(t, "t", 2)
	sizes = map[record.PartitionID]int64{{Topic: topic.ID, Partition: 1}: 77}
	c := w.dial(t)
	for v := int16(0); v <= 2; v++ {
		req := kmsg.NewPtrDescribeClusterRequest()
		req.Version, req.EndpointType = v, 1
		c.send(frameOf(1, req))
		if r := c.answer(1, req).(*kmsg.DescribeClusterResponse); r.ClusterID != w.clusterID() || r.ControllerID != 1 ||
			len(r.Brokers) != 1 || r.Brokers[0].Host != "127.0.0.1" {
			t.Errorf("v%d: %+v", v, r)
		}
	}
	for v := int16(1); v <= 4; v++ {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Version = v
		c.send(frameOf(1, req))
		r := c.answer(1, req).(*kmsg.DescribeLogDirsResponse)
		if len(r.Dirs) != 2 || r.Dirs[0].Topics[0].Partitions[0].Size != 77 || r.Dirs[1].ErrorCode != kerr.KafkaStorageError.Code {
			t.Errorf("v%d: %+v", v, r)
		}
	}
}

// Shows that a read replica's partition refuses Produce with a code no client
// tries again and a message that names the source, and still serves Fetch.
func TestReadReplicaRefusesProduce(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	log.with(func(l *fakeLog) {
		l.appendErr = fmt.Errorf("%w (source bucket s3://source/tidewater)", logio.ErrReadOnly)
	})
	c := w.dial(t)
	req := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
	c.send(frameOf(1, req))
	p := c.answer(1, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(p.ErrorCode); !errors.Is(err, kerr.PolicyViolation) || kerr.IsRetriable(err) ||
		!strings.Contains(*p.ErrorMessage, "s3://source") {
		t.Errorf("%v: %s", err, *p.ErrorMessage)
	}
	fetch := fetchOf(11, "t", record.TopicID{}, 0)
	c.send(frameOf(2, fetch))
	if p := c.answer(2, fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 {
		t.Error(p.ErrorCode)
	}
}

// Shows that each error of the controller has its code.
func TestErrorsOfTheController(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	for err, want := range map[error]*kerr.Error{
		cluster.ErrNotController: kerr.NotController, cluster.ErrNotReady: kerr.NotController, cluster.ErrPolicy: kerr.PolicyViolation,
		cluster.ErrUnknownOutcome: kerr.RequestTimedOut, &cluster.ConfigError{}: kerr.InvalidConfig,
		cluster.ErrInvalidAssignment:       kerr.InvalidReplicaAssignment,
		refuse(kerr.InvalidRequest, "why"): kerr.InvalidRequest, errors.New("new"): kerr.UnknownServerError,
	} {
		r := &request{}
		if code, _ := s.code(r, fmt.Errorf("create: %w", err)); code != want.Code || !r.failed {
			t.Errorf("%v: code %d, want %v", err, code, want)
		}
	}
}

// Shows that a config says all that is wrong with it.
func TestConfigIsValidated(t *testing.T) {
	_, err := Open(Config{NodeID: -1, PipelineMax: -1})
	for _, fault := range []string{"View", "Cluster", "Groups", "Partitions", "NodeID", "PipelineMax"} {
		if err == nil || !strings.Contains(err.Error(), fault) {
			t.Errorf("nothing about %s: %v", fault, err)
		}
	}
	w := open(t, nil)
	cfg := w.config()
	cfg.Listeners[0].Addr = w.Addr().String()
	if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), cfg.Listeners[0].Addr) {
		t.Errorf("taken port: %v", err)
	}
}

// Shows that topics are described page by page, each partition once, and that
// what cannot be described has its code.
func TestDescribeTopicPartitions(t *testing.T) {
	w := open(t, nil)
	for name, partitions := range map[string]int32{"a": 3, "b": 1, "c": 4} {
		w.topic(t, name, partitions)
	}
	c := w.dial(t)
	ask := func(limit int32, cursor *kmsg.DescribeTopicPartitionsRequestCursor, topics ...string) *kmsg.DescribeTopicPartitionsResponse {
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.ResponsePartitionLimit, req.Cursor = limit, cursor
		for _, name := range topics {
			rt := kmsg.NewDescribeTopicPartitionsRequestTopic()
			rt.Topic = name
			req.Topics = append(req.Topics, rt)
		}
		c.send(frameOf(1, req))
		return c.answer(1, req).(*kmsg.DescribeTopicPartitionsResponse)
	}
	at := func(topic string, partition int32) *kmsg.DescribeTopicPartitionsRequestCursor {
		cursor := kmsg.NewDescribeTopicPartitionsRequestCursor()
		cursor.Topic, cursor.Partition = topic, partition
		return &cursor
	}
	for _, limit := range []int32{0, 1, 2, 3, 4, 8, 5000} { // with 0 an answer goes on, too
		var seen []string
		pages := 0
		for cursor, more := (*kmsg.DescribeTopicPartitionsRequestCursor)(nil), true; more && pages < 20; pages++ {
			resp := ask(limit, cursor)
			for _, rt := range resp.Topics {
				for _, p := range rt.Partitions {
					seen = append(seen, fmt.Sprint(*rt.Topic, p.Partition))
					if rt.ErrorCode != 0 || p.LeaderID != 1 || len(p.Replicas) != 1 || len(p.ISR) != 1 {
						t.Errorf("limit %d: %+v", limit, rt)
					}
				}
			}
			if more = resp.NextCursor != nil; more {
				cursor = at(resp.NextCursor.Topic, resp.NextCursor.Partition)
			}
		}
		if got := strings.Join(seen, " "); got != "a0 a1 a2 b0 c0 c1 c2 c3" || pages > int(8/max(limit, 1))+1 {
			t.Errorf("limit %d: %s in %d pages", limit, got, pages)
		}
	}
	resp := ask(10, nil, "b", "absent", "b", "no/slash")
	codes := map[string]int16{}
	for _, rt := range resp.Topics {
		codes[*rt.Topic] = rt.ErrorCode
	}
	if want := map[string]int16{"b": 0, "absent": kerr.UnknownTopicOrPartition.Code, "no/slash": kerr.InvalidTopicException.Code}; len(resp.Topics) != 3 ||
		!maps.Equal(codes, want) {
		t.Errorf("named: %v", codes)
	}
	if resp := ask(10, at("b", 0), "a"); resp.Topics[0].ErrorCode != kerr.InvalidRequest.Code {
		t.Errorf("a cursor outside: %+v", resp)
	}
	if resp := ask(10, at("c", 1<<31-1)); len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 0 || resp.NextCursor != nil {
		t.Errorf("a cursor beyond the end: %+v", resp)
	}
}

// Shows what can have properties, and that voters are not changed by hand, in
// words, whoever asks.
func TestConfigResourcesAndVoters(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	c := w.dial(t)
	for _, q := range []struct {
		version int16
		types   []int8
		want    string
		code    int16
	}{{0, nil, "", 0}, {1, nil, "1:4 1:8 t:2", 0}, {1, []int8{2, 16}, "t:2", 0}, {1, []int8{3}, "", kerr.UnsupportedVersion.Code}} {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.Version, req.ResourceTypes = q.version, q.types
		c.send(frameOf(1, req))
		resp := c.answer(1, req).(*kmsg.ListConfigResourcesResponse)
		var got []string
		for _, r := range resp.ConfigResources {
			got = append(got, fmt.Sprint(r.Name, ":", r.Type))
		}
		if strings.Join(got, " ") != q.want || resp.ErrorCode != q.code {
			t.Errorf("%+v: %v, code %d", q, got, resp.ErrorCode)
		}
	}
	add, remove := kmsg.NewPtrAddRaftVoterRequest(), kmsg.NewPtrRemoveRaftVoterRequest()
	add.Version, add.ClusterID = 1, kmsg.StringPtr("another")
	c.send(frameOf(1, add))
	if r := c.answer(1, add).(*kmsg.AddRaftVoterResponse); r.ErrorCode != kerr.InconsistentClusterID.Code {
		t.Errorf("another cluster's: %+v", r)
	}
	c.send(frameOf(1, remove))
	if r := c.answer(1, remove).(*kmsg.RemoveRaftVoterResponse); r.ErrorCode != kerr.UnsupportedVersion.Code || r.ErrorMessage == nil {
		t.Errorf("remove: %+v", r)
	}
}
