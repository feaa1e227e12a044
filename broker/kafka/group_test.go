package kafka

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

const offsetsPartitions = 3

// coordinatorOf is a real coordinator of groups that leads nothing yet.
func coordinatorOf(t *testing.T, fake *fakeCluster) *group.Coordinator {
	coordinator, err := group.Open(group.Config{Partitions: func() int32 { return offsetsPartitions }, Topics: groupTopics{fake}, InitialDelay: -1,
		Properties: func(string) kafkaconfig.Group {
			return kafkaconfig.Group{Broker: kafkaconfig.Broker{"group.consumer.heartbeat.interval.ms": "20"}}
		}})
	if err != nil {
		t.Fatal(err)
	}
	return coordinator
}

// withCoordinator is a world whose groups are real, over fake logs. acls may be nil.
func withCoordinator(t *testing.T, acls *auth.Authorizer) *world {
	fake := newFakeCluster()
	coordinator := coordinatorOf(t, fake)
	ctx, cancel := context.WithCancel(t.Context())
	var loop sync.WaitGroup
	loop.Go(func() { coordinator.Run(ctx) })
	t.Cleanup(func() { cancel(); loop.Wait() })
	w := openOver(t, fake, func(c *Config) { c.Groups, c.Authorizer = coordinator, acls })
	w.topic(t, cluster.ConsumerOffsetsTopic, offsetsPartitions)
	for p := range int32(offsetsPartitions) {
		coordinator.Lead(p, 7, w.cluster.log(cluster.ConsumerOffsetsTopic, p))
		// Run loads the partition. Until then a raw request gets COORDINATOR_LOAD_IN_PROGRESS.
		until(t, "the coordinator has loaded its partition", func() bool { return coordinator.Loaded(p) })
	}
	return w
}

// groupTopics is the coordinator's view of topics.
type groupTopics struct{ c *fakeCluster }

func (g groupTopics) ByName(name string) (record.TopicID, int32, bool) {
	if t := g.c.TopicByName(name); t != nil {
		return t.ID, int32(len(t.Partitions)), true
	}
	return record.TopicID{}, 0, false
}

func (g groupTopics) ByID(id record.TopicID) (string, int32, bool) {
	if t := g.c.Topic(id); t != nil {
		return t.Name, int32(len(t.Partitions)), true
	}
	return "", 0, false
}

func (g groupTopics) Names() []string {
	var names []string
	for _, t := range g.c.Topics() {
		names = append(names, t.Name)
	}
	return names
}

func (g groupTopics) Racks(record.TopicID, int32) []string { return nil }

func (g groupTopics) Version() (v uint64) {
	for _, t := range g.c.Topics() {
		v += 1000 + uint64(len(t.Partitions))
	}
	return v
}

// Shows a group's life with real clients: two members share a topic, one
// leaves, the other goes on from what was committed, and the group is listed,
// described, its lag told, and deleted.
func TestGroupOfTwoMembers(t *testing.T) {
	w := withCoordinator(t, nil)
	w.topic(t, "flights", 4)
	producer := w.client(t, kgo.DefaultProduceTopic("flights"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	member := func() *kgo.Client {
		return w.client(t, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("flights"), kgo.DisableAutoCommit(),
			kgo.Balancers(kgo.RoundRobinBalancer()), kgo.HeartbeatInterval(20*time.Millisecond))
	}
	add := func() {
		for p := range int32(4) {
			producer.Produce(within(t), &kgo.Record{Partition: p, Value: []byte("v")}, nil)
		}
		if err := producer.Flush(within(t)); err != nil {
			t.Fatal(err)
		}
	}
	adm := w.admin(t)
	state := func() kadm.DescribedGroup {
		d, err := adm.DescribeGroups(within(t), "g")
		if err != nil {
			t.Fatal(err)
		}
		return d["g"]
	}
	one, two := member(), member()
	var loops sync.WaitGroup
	polling, stop := context.WithCancel(t.Context())
	for _, m := range []*kgo.Client{one, two} {
		loops.Go(func() {
			for polling.Err() == nil && !m.PollFetches(polling).IsClientClosed() {
				m.AllowRebalance()
				if err := m.CommitUncommittedOffsets(polling); err != nil && polling.Err() == nil {
					continue // a rebalance came between; the next round commits
				}
			}
		})
	}
	until(t, "both are members", func() bool { d := state(); return d.State == "Stable" && len(d.Members) == 2 })
	add()
	committed := func() (n int64) {
		offsets, err := adm.FetchOffsets(within(t), "g")
		if err != nil {
			t.Fatal(err)
		}
		offsets.Each(func(o kadm.OffsetResponse) { n += o.At })
		return n
	}
	until(t, "all is committed", func() bool { return committed() == 4 })
	one.LeaveGroup()
	until(t, "one is left", func() bool { d := state(); return d.State == "Stable" && len(d.Members) == 1 })
	add()
	until(t, "the rest is committed", func() bool { return committed() == 8 })
	lags, err := adm.Lag(within(t), "g")
	if err != nil || lags["g"].Lag.Total() != 0 {
		t.Errorf("lag: %+v, %v", lags, err)
	}
	stop()
	loops.Wait()
	two.LeaveGroup()
	until(t, "the group is empty", func() bool { return state().State == "Empty" })
	if listed, err := adm.ListGroups(within(t)); err != nil || len(listed.Groups()) != 1 {
		t.Errorf("list: %v, %v", listed, err)
	}
	if deleted, err := adm.DeleteGroups(within(t), "g"); err != nil || deleted["g"].Err != nil {
		t.Errorf("delete: %v, %v", deleted, err)
	}
}

// Shows a group's life in the consumer protocol (KIP-848) with real clients: the
// broker shares a topic out, a member that leaves gives its part to the other,
// new partitions are read, and what both committed is whole.
func TestConsumerProtocol(t *testing.T) {
	w := withCoordinator(t, nil)
	w.topic(t, "flights", 4)
	producer := w.client(t, kgo.DefaultProduceTopic("flights"), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(20*time.Millisecond), kgo.MetadataMaxAge(100*time.Millisecond))
	read := map[int32]int{}
	var mu sync.Mutex // guards read
	var loops sync.WaitGroup
	polling, stop := context.WithCancel(t.Context())
	member := func() *kgo.Client {
		c := w.client(t, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("flights"), kgo.DisableAutoCommit(), kgo.ServerSideBalancer(),
			kgo.Balancers(kgo.StickyBalancer()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.MetadataMinAge(20*time.Millisecond), kgo.MetadataMaxAge(100*time.Millisecond))
		loops.Go(func() {
			for polling.Err() == nil {
				f := c.PollFetches(polling)
				if f.IsClientClosed() {
					return
				}
				mu.Lock()
				f.EachRecord(func(r *kgo.Record) { read[r.Partition]++ })
				mu.Unlock()
				_ = c.CommitUncommittedOffsets(polling) // the next round commits what this one could not
			}
		})
		return c
	}
	add := func(partitions int32) {
		for p := range partitions {
			producer.Produce(within(t), &kgo.Record{Partition: p, Value: []byte("v")}, nil)
		}
		if err := producer.Flush(within(t)); err != nil {
			t.Fatal(err)
		}
	}
	group := func() kmsg.ConsumerGroupDescribeResponseGroup {
		req := kmsg.NewPtrConsumerGroupDescribeRequest()
		req.Groups = []string{"g"}
		r, err := req.RequestWith(within(t), producer)
		if err != nil {
			t.Fatal(err)
		}
		return r.Groups[0]
	}
	assigned := func(members, partitions int) func() bool {
		return func() bool {
			g, have := group(), 0
			for _, m := range g.Members {
				for _, a := range m.Assignment.TopicPartitions {
					have += len(a.Partitions)
				}
			}
			return g.State == "Stable" && len(g.Members) == members && have == partitions
		}
	}
	committed := func(want int64) func() bool {
		return func() bool {
			offsets, err := w.admin(t).FetchOffsets(within(t), "g")
			if err != nil {
				t.Fatal(err)
			}
			n := int64(0)
			offsets.Each(func(o kadm.OffsetResponse) { n += o.At })
			return n == want
		}
	}
	one := member()
	until(t, "the first has all", assigned(1, 4))
	two := member()
	until(t, "both have a part", assigned(2, 4))
	add(4)
	until(t, "all is committed", committed(4))
	if _, err := w.admin(t).CreatePartitions(within(t), 2, "flights"); err != nil {
		t.Fatal(err)
	}
	until(t, "new partitions are assigned", assigned(2, 6))
	one.LeaveGroup()
	until(t, "one has all", assigned(1, 6))
	until(t, "the producer knows the new partitions", func() bool {
		return producer.ProduceSync(within(t), &kgo.Record{Partition: 5, Value: []byte("v")}).FirstErr() == nil
	})
	add(5)
	until(t, "the rest is committed", committed(10))
	stop()
	loops.Wait()
	two.LeaveGroup()
	if g := group(); g.State != "Empty" {
		t.Errorf("after all left: %+v", g)
	}
	for p := range int32(6) {
		if want := 2 - int(p)/4; read[p] != want {
			t.Errorf("partition %d: read %d records, want %d", p, read[p], want)
		}
	}
}

// Shows that a group which a request names again and again is described once.
func TestGroupsAreDescribedOnce(t *testing.T) {
	cl := withCoordinator(t, nil).strictClient(t)
	ids := []string{"g", "g", "h", "g"}
	classic, streams, shares := kmsg.NewPtrDescribeGroupsRequest(), kmsg.NewPtrStreamsGroupDescribeRequest(), kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	classic.Groups, streams.Groups = ids, ids
	for _, id := range ids {
		shares.Groups = append(shares.Groups, kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: id})
	}
	if r, err := classic.RequestWith(within(t), cl); err != nil || len(r.Groups) != 2 {
		t.Errorf("%+v, %v", r, err)
	}
	if r, err := streams.RequestWith(within(t), cl); err != nil || len(r.Groups) != 2 {
		t.Errorf("%+v, %v", r, err)
	}
	if r, err := shares.RequestWith(within(t), cl); err != nil || len(r.Groups) != 2 {
		t.Errorf("%+v, %v", r, err)
	}
}

// Shows that what a request names again and again is told once, where a few bytes are
// answered by many: a group's offsets with their metadata, the partitions of a
// transaction, the producers of a partition.
func TestRepeatedQuestionsAreAnsweredOnce(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 2)
	c := w.dial(t)
	offsets := kmsg.NewPtrOffsetFetchRequest()
	offsets.Version = 8
	for range 3 {
		offsets.Groups = append(offsets.Groups, kmsg.OffsetFetchRequestGroup{Group: "g"}, kmsg.OffsetFetchRequestGroup{Group: "h",
			Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{0, 0, 1}}, {Topic: "t", Partitions: []int32{1}}}})
	}
	c.send(frameOf(1, offsets))
	all, told := 0, 0
	for _, g := range c.answer(1, offsets).(*kmsg.OffsetFetchResponse).Groups {
		if g.Group == "g" {
			all++
		}
		for _, rt := range g.Topics {
			told += len(rt.Partitions)
		}
	}
	if all != 1 || told != 2 {
		t.Errorf("all offsets are told %d times, and those of two partitions as %d", all, told)
	}
	transactions := kmsg.NewPtrDescribeTransactionsRequest()
	transactions.TransactionalIDs = []string{"a", "a", "b", "a"}
	c.send(frameOf(2, transactions))
	if r := c.answer(2, transactions).(*kmsg.DescribeTransactionsResponse); len(r.TransactionStates) != 2 {
		t.Errorf("two transactions are told as %d", len(r.TransactionStates))
	}
	producers := kmsg.NewPtrDescribeProducersRequest()
	producers.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0, 1, 0}}, {Topic: "t", Partitions: []int32{0}}}
	c.send(frameOf(3, producers))
	if r := c.answer(3, producers).(*kmsg.DescribeProducersResponse); len(r.Topics[0].Partitions)+len(r.Topics[1].Partitions) != 2 {
		t.Errorf("producers of two partitions: %+v", r.Topics)
	}
}
