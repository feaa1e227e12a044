package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ledger is what members of a share group did: which records they were given, and
// which of them the cluster said are through. Of those whose acknowledgement failed it
// may have been kept all the same: they need not come again.
type ledger struct {
	mu      sync.Mutex
	given   map[string]int
	through map[string]bool
	unsure  map[string]bool
	again   []string // given although they were through
}

func (l *ledger) take(r *kgo.Record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := string(r.Value)
	if l.given[v]++; l.through[v] {
		l.again = append(l.again, fmt.Sprintf("%s (delivery %d)", v, r.DeliveryCount()))
	}
}

func (l *ledger) done(rs []*kgo.Record, sure bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range rs {
		if sure {
			l.through[string(r.Value)] = true
		} else {
			l.unsure[string(r.Value)] = true
		}
	}
}

func (l *ledger) lacks(n int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	done := len(l.through)
	for v := range l.unsure { // a set
		if !l.through[v] {
			done++
		}
	}
	if done < n {
		return fmt.Errorf("%d of %d records are through, %d with certainty; %d were given", done, n, len(l.through), len(l.given))
	}
	return nil
}

// work reads as a member of a share group until ctx ends, and accepts what it reads.
func (l *ledger) work(ctx context.Context, t *testing.T, seeds []string, name string) {
	var failed sync.Map
	c := patientClient(t, name, seeds, kgo.ConsumeTopics("jobs"), kgo.ShareGroup("workers"), kgo.ShareMaxRecords(20), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, all kgo.ShareAckResults) {
			for _, one := range all {
				if one.Err != nil {
					failed.Store(one.Partition, one.Err)
				}
			}
		}))
	defer c.Close()
	for ctx.Err() == nil {
		byPartition := map[int32][]*kgo.Record{}
		c.PollRecords(ctx, 20).EachRecord(func(r *kgo.Record) {
			l.take(r)
			r.Ack(kgo.AckAccept)
			byPartition[r.Partition] = append(byPartition[r.Partition], r)
		})
		failed.Clear()
		err := c.FlushAcks(ctx)
		for p, rs := range byPartition {
			_, not := failed.Load(p)
			l.done(rs, err == nil && !not)
		}
	}
}

// begin has the share group of the test begin with the oldest records.
func beginShares(ctx context.Context, c *kgo.Client, partitions int32) error {
	// The client does not know that only the group's coordinator takes this request.
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.CoordinatorKey = "workers"
	found, err := find.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	at := found.NodeID
	if len(found.Coordinators) > 0 {
		at = found.Coordinators[0].NodeID
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = "workers"
	topic := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: "jobs"}
	for p := range partitions {
		topic.Partitions = append(topic.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p})
	}
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, c.Broker(int(at)))
	if err != nil {
		c.ForceMetadataRefresh() // it may not know this broker yet
		return err
	}
	errs := []error{code(resp.ErrorCode)}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			errs = append(errs, code(p.ErrorCode))
		}
	}
	return errors.Join(errs...)
}

// Shows that members of a share group get every record, and none that the cluster said
// is through, while one broker after the other is killed and comes back: leaders of the
// partitions and the group's coordinator among them.
func TestShareGroupOutlivesBrokers(t *testing.T) {
	t.Parallel()
	const partitions = 4
	cfgs := threeOf(t, testConfig)
	kids := startChildren(t, cfgs)
	var seeds []string
	for i, k := range kids {
		cfgs[i].KafkaAddr = k.addr
		seeds = append(seeds, k.addr)
	}
	client, admin := openClient(t, kids[0].addr, kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if _, err := admin.CreateTopics(t.Context(), partitions, 3, nil, "jobs"); err != nil {
		t.Fatal(err)
	}
	until(t, "the group begins with the oldest records", func() error { return beginShares(t.Context(), client, partitions) })
	l := &ledger{given: map[string]int{}, through: map[string]bool{}, unsure: map[string]bool{}}
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	for i := range 3 {
		working.Go(func() { l.work(ctx, t, seeds, fmt.Sprint("worker ", i)) })
	}
	produced := 0
	produce := func(n int) {
		t.Helper()
		for range n {
			r := &kgo.Record{Topic: "jobs", Partition: int32(produced % partitions), Value: fmt.Append(nil, "job ", produced)}
			if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
			produced++
		}
	}
	for i := range kids {
		produce(200)
		until(t, "records are through", func() error { return l.lacks(produced - 150) })
		kids[i].kill()
		produce(100)
		kids[i] = startChild(t, cfgs[i])
	}
	until(t, "all records are through", func() error { return l.lacks(produced) })
	stop()
	working.Wait()
	if len(l.again) > 0 {
		t.Errorf("%d records were given again after they were through: %q", len(l.again), l.again[:min(len(l.again), 10)])
	}
	twice := 0
	for _, n := range l.given {
		if n > 1 {
			twice++
		}
	}
	t.Logf("%d records, %d given more than once, %d acknowledgements failed", produced, twice, len(l.unsure))
}
