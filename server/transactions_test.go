package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"tidewater/test/testclient"
)

// clientVersions are clients that speak each version of transactions: a broker of
// the other version is not told apart by what they do.
var clientVersions = map[string][]kgo.Opt{
	"version-1": {kgo.MaxVersions(kversion.V3_7_0())},
	"version-2": nil,
}

// committed reads the values that count from the partitions of a topic, until it
// has want of them and once more.
func committed(t *testing.T, seeds []string, topic string, want int) map[string]int {
	t.Helper()
	c := patientClient(t, "reader", seeds, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer c.Close()
	seen, n := map[string]int{}, 0
	poll := func(within time.Duration) {
		ctx, stop := context.WithTimeout(t.Context(), within)
		defer stop()
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { seen[string(r.Value)]++; n++ })
	}
	until(t, "what is committed is read", func() error {
		if poll(time.Second); n < want {
			return fmt.Errorf("%d of %d records: %v", n, want, seen)
		}
		return nil
	})
	poll(500 * time.Millisecond)
	if n != want {
		t.Errorf("%d records count, want %d: %v", n, want, seen)
	}
	return seen
}

// Shows that readers of committed data see transactions over several partitions
// whole or not at all, with clients of either version; that a transaction that is
// open when the broker ends goes on afterwards; and that a producer that was replaced
// is fenced and its transaction aborted.
func TestTransactionsAreWholeOrNothing(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	seeds := []string{n.KafkaAddr()}
	producers := map[string]*kgo.Client{}
	open := func(name, shown string) *kgo.Client {
		opts := append(slices.Clone(clientVersions[name]), kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
		return patientClient(t, shown, seeds, opts...)
	}
	begin := func(name, value string) {
		t.Helper()
		c := producers[name]
		if err := errors.Join(c.BeginTransaction(), c.ProduceSync(t.Context(), &kgo.Record{Topic: name, Value: []byte(value)}).FirstErr()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	for name := range clientVersions {
		n.topic(name, 3, nil)
		producers[name] = open(name, name)
		for i := range 6 {
			if err := testclient.Transact(t.Context(), producers[name], name, 3, fmt.Sprint(i), i%3 != 2); err != nil {
				t.Fatalf("%s: transaction %d: %v", name, i, err)
			}
		}
		begin(name, "before")
	}
	cfg := n.cfg
	n.close()
	n = openNode(t, cfg)
	for name, c := range producers {
		after := c.ProduceSync(t.Context(), &kgo.Record{Topic: name, Partition: 1, Value: []byte("after")}).FirstErr()
		if err := errors.Join(after, c.EndTransaction(t.Context(), kgo.TryCommit)); err != nil {
			t.Fatalf("%s: a transaction over a restart: %v", name, err)
		}
		begin(name, "open")
		states, err := n.admin.DescribeTransactions(t.Context(), name)
		if s := states[name]; err != nil || s.State != "Ongoing" || len(s.Topics[name]) != 1 {
			t.Errorf("%s: the open transaction is described as %+v, %v", name, s, err)
		}
		if err := testclient.Transact(t.Context(), open(name, name+", next"), name, 3, "next", kgo.TryCommit); err != nil {
			t.Fatalf("%s: the next producer: %v", name, err)
		}
		err = errors.Join(c.ProduceSync(t.Context(), &kgo.Record{Topic: name, Value: []byte("zombie")}).FirstErr(),
			c.EndTransaction(t.Context(), kgo.TryCommit))
		if !errors.Is(err, kerr.InvalidProducerEpoch) && !errors.Is(err, kerr.ProducerFenced) {
			t.Errorf("%s: a producer that was replaced is told %v", name, err)
		}
		seen := committed(t, seeds, name, 17)
		if want := map[string]int{"0": 3, "1": 3, "3": 3, "4": 3, "before": 1, "after": 1, "next": 3}; !maps.Equal(seen, want) {
			t.Errorf("%s: %v count, want %v", name, seen, want)
		}
	}
}

// transformer reads topic "in" as a member of a group and writes what it read to
// both partitions of topic "out", exactly once: records and offsets are of one
// transaction. It ends with ctx, or with an error after which a program restarts.
func transformer(ctx context.Context, seeds []string, id string) error {
	s, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(seeds...), kgo.TransactionalID(id), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("in"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.FetchMaxWait(100*time.Millisecond), kgo.ProducerLinger(0), kgo.SessionTimeout(6*time.Second))
	if err != nil {
		return err
	}
	defer s.Close()
	for ctx.Err() == nil {
		fetched := s.PollRecords(ctx, 5)
		if fetched.NumRecords() == 0 {
			continue
		}
		if err := s.Begin(); err != nil {
			return err
		}
		var e kgo.FirstErrPromise
		fetched.EachRecord(func(r *kgo.Record) {
			for p := range int32(2) {
				s.Produce(ctx, &kgo.Record{Topic: "out", Partition: p, Value: r.Value}, e.Promise())
			}
		})
		if _, err := s.End(ctx, e.Err() == nil); err != nil {
			return err
		}
	}
	return nil
}

// Shows that transactions over several partitions and a group's offsets are whole or
// nothing, with no record lost or doubled, while the brokers that coordinate them are
// killed right after they answered a commit, and come back.
func TestTransactionsOutliveCoordinators(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	kids := startChildren(t, cfgs)
	var seeds []string
	for i, k := range kids {
		cfgs[i].KafkaAddr = k.addr
		seeds = append(seeds, k.addr)
	}
	client, admin := openClient(t, kids[0].addr, kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if _, err := admin.CreateTopics(t.Context(), 2, 3, nil, "in", "out"); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	for i := range 2 {
		working.Go(func() {
			for ctx.Err() == nil {
				if err := transformer(ctx, seeds, fmt.Sprint("transformer ", i)); err != nil && ctx.Err() == nil {
					t.Logf("transformer %d restarts: %v", i, err)
				}
			}
		})
	}
	produced := 0
	produce := func(n int) {
		t.Helper()
		for range n {
			r := &kgo.Record{Topic: "in", Partition: int32(produced % 2), Value: fmt.Append(nil, "record ", produced)}
			if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
			produced++
		}
	}
	produce(20)
	committed(t, seeds, "out", 2*produced)
	own := patientClient(t, "producer", seeds, kgo.TransactionalID("own"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := range 2 {
		produce(20)
		var victim int32
		until(t, "the coordinator is found", func() error {
			found := admin.FindTxnCoordinators(t.Context(), "own")["own"]
			victim = found.NodeID
			return found.Err
		})
		if err := testclient.Transact(t.Context(), own, "out", 2, fmt.Sprint("own ", i), kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
		kids[victim-1].kill()
		produce(20)
		kids[victim-1] = startChild(t, cfgs[victim-1])
	}
	for value, n := range committed(t, seeds, "out", 2*(produced+2)) {
		if n != 2 {
			t.Errorf("%q counts %d times, want once in each of two partitions", value, n)
		}
	}
}

// Shows that a producer can add a group's offsets to its transaction before there is
// any group: clients of version 1 look for the group's coordinator afterwards.
func TestOffsetsOfTheFirstGroup(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	client, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("first"))
	id, epoch, err := client.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Group = "first", id, epoch, "g"
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.ProducerID, end.ProducerEpoch = "first", id, epoch
	added, err := add.RequestWith(ctx, client)
	if err := errors.Join(err, kerr.ErrorForCode(added.ErrorCode)); err != nil {
		t.Fatal(err)
	}
	ended, err := end.RequestWith(ctx, client)
	if err := errors.Join(err, kerr.ErrorForCode(ended.ErrorCode)); err != nil {
		t.Error(err)
	}
}

// Shows that a transaction ends although it names partitions that never existed.
func TestTransactionWithUnknownPartitions(t *testing.T) {
	t.Parallel()
	const name = "unknown"
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("orders", 1, nil)
	client, admin := openClient(t, n.KafkaAddr(), kgo.TransactionalID(name))
	id, epoch, err := client.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "orders", Partitions: []int32{-1, 0, 1}}}}}
	added, err := add.RequestWith(t.Context(), client.SeedBrokers()[0]) // the client itself would choose version 3
	if err != nil || len(added.Transactions) != 1 || added.Transactions[0].Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatalf("add the partitions: %+v, %v", added, err)
	}
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.ProducerID, end.ProducerEpoch = name, id, epoch
	if ended, err := end.RequestWith(t.Context(), client); err != nil || ended.ErrorCode != 0 {
		t.Fatalf("abort: %+v, %v", ended, err)
	}
	until(t, "the transaction ends", func() error {
		states, err := admin.DescribeTransactions(t.Context(), name)
		if state := states[name].State; err == nil && state != "CompleteAbort" {
			return fmt.Errorf("the state is %q", state)
		}
		return err
	})
}
