package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/ledger"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	ledgerTopic      = "ledger"
	ledgerPartitions = 6
	// The load: a plain producer sends ledgerBurst records of 1 KiB every ledgerEvery (2 MB/s). Each
	// transactional producer writes one record to each partition and pauses for as long. It aborts
	// one transaction in ledgerAbortEvery.
	ledgerEvery      = 5 * time.Millisecond
	ledgerBurst      = 10
	ledgerAbortEvery = 5
	// ledgerReadMax limits the time to read the topic.
	ledgerReadMax = time.Minute
)

// ledgerProducer produces the records of a ledger, so that a restored or promoted cluster can be
// compared with it. It is safe for concurrent use.
type ledgerProducer struct {
	*ledger.Ledger

	mu     sync.Mutex
	failed error // the first error of a producer
}

func newLedgerProducer() *ledgerProducer {
	return &ledgerProducer{Ledger: ledger.New(ledgerTopic, ledgerPartitions, recordBytes)}
}

func ledgerClient(brokers []string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }))...)
}

// load starts a plain producer and some transactional ones. It returns when the cluster has acked
// records and commits. stop ends the producers without waiting for further acks.
func (l *ledgerProducer) load(ctx context.Context, brokers []string, transactional int) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	var clients []*kgo.Client
	var producers sync.WaitGroup
	stop = sync.OnceFunc(func() {
		cancel()
		for _, k := range clients {
			k.Close()
		}
		producers.Wait()
	})
	started := make([]atomic.Bool, 1+transactional)
	for i := range started {
		produce, opts := l.producePlain, []kgo.Opt{}
		if i > 0 {
			produce, opts = l.produceTransactions, []kgo.Opt{kgo.TransactionalID(fmt.Sprintf("ledger-%d", i))}
		}
		k, err := ledgerClient(brokers, opts...)
		if err != nil {
			stop()
			return nil, err
		}
		clients = append(clients, k)
		producers.Go(func() { produce(ctx, k, &started[i]) })
	}
	for i := range started {
		if err := run.Wait(ctx, readyTimeout, "the first ack", func() (bool, error) { return started[i].Load(), l.err() }); err != nil {
			stop()
			return nil, err
		}
	}
	return stop, nil
}

// err returns the first error of a producer. While the cluster is healthy, there must be none.
func (l *ledgerProducer) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

func (l *ledgerProducer) fail(ctx context.Context, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed == nil && ctx.Err() == nil {
		l.failed = fmt.Errorf("produce: %w", err)
	}
}

func (l *ledgerProducer) producePlain(ctx context.Context, k *kgo.Client, started *atomic.Bool) {
	for loop.Sleep(ctx, ledgerEvery) == nil {
		for _, r := range l.Add(ledgerBurst) {
			k.Produce(ctx, r, func(r *kgo.Record, err error) {
				if err != nil {
					l.fail(ctx, err)
					return
				}
				l.Ack(r)
				started.Store(true)
			})
		}
	}
}

func (l *ledgerProducer) produceTransactions(ctx context.Context, k *kgo.Client, started *atomic.Bool) {
	for n := 1; loop.Sleep(ctx, ledgerEvery) == nil; n++ {
		abort := n%ledgerAbortEvery == 0
		records := l.AddTransaction(abort)
		err := k.BeginTransaction()
		if err == nil {
			err = k.ProduceSync(ctx, records...).FirstErr()
		}
		if err == nil {
			err = k.EndTransaction(ctx, kgo.TransactionEndTry(!abort))
		}
		if err != nil {
			l.fail(ctx, err)
			return
		}
		if !abort {
			l.Ack(records...)
			started.Store(true)
		}
	}
}

// produceOne waits until a new client gets an ack. The topic must have leaders for that.
func (l *ledgerProducer) produceOne(ctx context.Context, broker string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	k, err := ledgerClient([]string{broker})
	if err != nil {
		return err
	}
	defer k.Close()
	// A client keeps retrying a record that may have arrived, even after ctx has ended.
	defer context.AfterFunc(ctx, k.Close)()
	records := l.Add(ledgerPartitions)
	if err := k.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("produce to %s: %w", broker, err)
	}
	l.Ack(records...)
	return nil
}

// readCommitted returns the committed records of the topic. It fails if a transaction stays open.
func readCommitted(ctx context.Context, broker string) ([]*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, ledgerReadMax)
	defer cancel()
	k, err := ledgerClient([]string{broker}, kgo.ConsumeTopics(ledgerTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	if err != nil {
		return nil, err
	}
	defer k.Close()
	ends, err := kadm.NewClient(k).ListEndOffsets(ctx, ledgerTopic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, fmt.Errorf("list end offsets of %s: %w", ledgerTopic, err)
	}
	left := map[int32]int64{} // the ends that are not reached yet
	ends.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			left[o.Partition] = o.Offset
		}
	})
	var out []*kgo.Record
	for len(left) > 0 {
		fetches := k.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("read %s up to the offsets %v: %w", ledgerTopic, left, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
			if !r.Attrs.IsControl() {
				out = append(out, r)
			}
		})
	}
	return out, nil
}

// check reads the topic from a broker and compares it with the ledger.
func (l *ledgerProducer) check(ctx context.Context, broker string) (ledger.Audit, error) {
	records, err := readCommitted(ctx, broker)
	if err != nil {
		return ledger.Audit{}, err
	}
	return l.Compare(records, time.Now())
}

// createLedgerTopic creates the topic with as many replicas as there are brokers.
func createLedgerTopic(ctx context.Context, brokers []string) error {
	k, err := ledgerClient(brokers)
	if err != nil {
		return err
	}
	defer k.Close()
	configs := map[string]*string{"remote.storage.enable": kadm.StringPtr("true")}
	answer, err := kadm.NewClient(k).CreateTopic(ctx, ledgerPartitions, int16(len(brokers)), configs, ledgerTopic)
	if err != nil {
		return fmt.Errorf("create topic %s: %s: %w", ledgerTopic, answer.ErrMessage, err)
	}
	return nil
}
