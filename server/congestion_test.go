package server

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// congest reports to each broker that the others are congested, until the test ends. It returns
// when their rates have fallen to the minimum.
func congest(t *testing.T, ns *nodes) {
	notify := func(ctx context.Context) error {
		for _, n := range ns.all {
			for _, other := range ns.all {
				if other != n {
					n.dataDirs.Receive([]multiraft.Message{multiraft.CongestionNotice(other.cfg.NodeID, n.cfg.NodeID, time.Minute)})
				}
			}
		}
		return loop.Sleep(ctx, 100*time.Millisecond) // more frequent notices do not count
	}
	var notifying sync.WaitGroup
	lowest := make(chan struct{})
	notifying.Go(func() {
		for sent := 1; notify(t.Context()) == nil; sent++ {
			if sent == 8 {
				close(lowest)
			}
		}
	})
	t.Cleanup(notifying.Wait)
	<-lowest
}

// Each of these small requests causes much work in the Raft loops of other brokers.
func TestWorkForCongestedBrokersIsSlowed(t *testing.T) {
	t.Parallel()
	const partitions = 90
	ns := openNodes(t, threeOf(t, testConfig))
	ns.whole()
	n, id, eve := ns.all[0], ns.topic(0, "t", partitions, nil), fair.Client{User: "User:eve"}
	producer := ns.client(kgo.TransactionalID("wide"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var records []*kgo.Record
	for i := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: "t", Partition: i})
	}
	if err := producer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	congest(t, ns)
	waited := func() (sum int64) {
		for _, n := range ns.all {
			sum += n.dataDirs.Stats().Throttled
		}
		return sum
	}
	slowed := func(what string, do func() error) {
		before := waited()
		if err := do(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		until(t, "a delay of "+what, func() error { return unless(waited() > before, "nothing has waited") })
	}
	slowed("a change of policy", func() error { return n.topics.Enforced(fair.WithClient(t.Context(), eve), id) })
	var pair *cluster.Topic
	slowed("new partitions", func() (err error) {
		user := cluster.WithClient(cluster.ForUser(t.Context(), true), eve)
		pair, err = n.topics.CreateTopic(user, cluster.TopicSpec{Name: "pair", Partitions: 6, ReplicationFactor: 2}, false)
		return err
	})
	slowed("work for the only follower", func() error {
		first := record.PartitionID{Topic: pair.ID}
		replica, err := ns.leader(0, first).partitions.Get(first)
		if err != nil {
			return err
		}
		var calls sync.WaitGroup
		for range 100 {
			calls.Go(func() { _ = replica.Confirm(fair.WithClient(t.Context(), eve)) })
		}
		calls.Wait()
		return nil
	})
	// Markers come last, because they are written after the answer.
	slowed("markers", func() error { return producer.EndTransaction(t.Context(), kgo.TryCommit) })
}
