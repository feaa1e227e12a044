package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/run"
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

// ledger produces numbered records and notes what clients were promised, so that a restored or
// promoted cluster can be compared with it. It is safe for concurrent use.
type ledger struct {
	mu      sync.Mutex
	entries []ledgerEntry // by number
	commits int
	failed  error // the first error of a producer
}

// ledgerEntry is one record that was sent.
type ledgerEntry struct {
	// transaction is the number of the transaction's first record; -1 for a plain record.
	transaction int
	aborted     bool
	// acked is when the record or its commit was acked; zero if it was not.
	acked     time.Time
	partition int32
	offset    int64 // -1 until the record is acked
}

func ledgerValue(n int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(n)), recordBytes/8)
}

// add returns count new records, which go to the partitions in turn.
func (l *ledger) add(count int, transactional, aborted bool) []*kgo.Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := ledgerEntry{transaction: -1, aborted: aborted, offset: -1}
	if transactional {
		e.transaction = len(l.entries)
	}
	out := make([]*kgo.Record, count)
	for i := range out {
		n := len(l.entries)
		e.partition = int32(n % ledgerPartitions)
		l.entries = append(l.entries, e)
		out[i] = &kgo.Record{Topic: ledgerTopic, Partition: e.partition, Value: ledgerValue(n)}
	}
	return out
}

// ack notes that a client may rely on records.
func (l *ledger) ack(records ...*kgo.Record) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		n := int(binary.BigEndian.Uint64(r.Value))
		e := &l.entries[n]
		e.acked, e.offset = now, r.Offset
		if e.transaction == n {
			l.commits++
		}
	}
}

// forgetOffsets allows records to be at other offsets than those of their acks, as after a replay.
func (l *ledger) forgetOffsets() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.entries {
		l.entries[i].offset = -1
	}
}

func ledgerClient(brokers []string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }))...)
}

// load starts a plain producer and some transactional ones. It returns when the cluster has acked
// records and commits. stop ends the producers without waiting for further acks.
func (l *ledger) load(ctx context.Context, brokers []string, transactional int) (stop func(), err error) {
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
func (l *ledger) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

func (l *ledger) fail(ctx context.Context, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed == nil && ctx.Err() == nil {
		l.failed = fmt.Errorf("produce: %w", err)
	}
}

func (l *ledger) producePlain(ctx context.Context, k *kgo.Client, started *atomic.Bool) {
	for pause(ctx, ledgerEvery) == nil {
		for _, r := range l.add(ledgerBurst, false, false) {
			k.Produce(ctx, r, func(r *kgo.Record, err error) {
				if err != nil {
					l.fail(ctx, err)
					return
				}
				l.ack(r)
				started.Store(true)
			})
		}
	}
}

func (l *ledger) produceTransactions(ctx context.Context, k *kgo.Client, started *atomic.Bool) {
	for n := 1; pause(ctx, ledgerEvery) == nil; n++ {
		abort := n%ledgerAbortEvery == 0
		records := l.add(ledgerPartitions, true, abort)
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
			l.ack(records...)
			started.Store(true)
		}
	}
}

// produceOne waits until a new client gets an ack. The topic must have leaders for that.
func (l *ledger) produceOne(ctx context.Context, broker string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	k, err := ledgerClient([]string{broker})
	if err != nil {
		return err
	}
	defer k.Close()
	// A client keeps retrying a record that may have arrived, even after ctx has ended.
	defer context.AfterFunc(ctx, k.Close)()
	records := l.add(ledgerPartitions, false, false)
	if err := k.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("produce to %s: %w", broker, err)
	}
	l.ack(records...)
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

// audit is what a cluster lacks of a ledger.
type audit struct {
	acked, lost int
	// firstLost is the earliest ack of a lost record; zero if none is lost.
	firstLost time.Time
	// torn are the transactions of which readers get some records, but not all.
	torn []tornTransaction
}

// tornTransaction names the partitions in which a transaction lacks its record.
type tornTransaction struct {
	producerID int64
	lacking    []int32
}

// lostSeconds returns for how long before a failure acks are affected.
func (a audit) lostSeconds(failure time.Time) float64 {
	if a.lost == 0 {
		return 0
	}
	return max(0, failure.Sub(a.firstLost).Seconds())
}

// check reads the topic from a broker and compares it with the ledger.
func (l *ledger) check(ctx context.Context, broker string) (audit, error) {
	records, err := readCommitted(ctx, broker)
	if err != nil {
		return audit{}, err
	}
	return l.compare(records)
}

// compare counts what records lacks. A changed, moved, doubled or aborted record is an error.
func (l *ledger) compare(records []*kgo.Record) (a audit, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	found := make([]*kgo.Record, len(l.entries))
	for _, r := range records {
		n := len(found)
		if len(r.Value) == recordBytes {
			n = int(min(binary.BigEndian.Uint64(r.Value), uint64(n)))
		}
		var fault string
		switch {
		case n == len(found) || !bytes.Equal(r.Value, ledgerValue(n)):
			fault = "was never sent"
		case found[n] != nil:
			fault = "is doubled"
		case l.entries[n].aborted:
			fault = "belongs to an aborted transaction"
		case r.Partition != l.entries[n].partition || l.entries[n].offset >= 0 && r.Offset != l.entries[n].offset:
			fault = fmt.Sprintf("was acked at offset %d of partition %d", l.entries[n].offset, l.entries[n].partition)
		default:
			found[n] = r
			continue
		}
		return a, fmt.Errorf("the record at offset %d of partition %d %s", r.Offset, r.Partition, fault)
	}
	for n, e := range l.entries {
		if e.transaction == n {
			if t := l.lacks(n, found); len(t.lacking) > 0 && len(t.lacking) < ledgerPartitions {
				a.torn = append(a.torn, t)
			}
		}
		if e.acked.IsZero() {
			continue
		}
		if a.acked++; found[n] != nil {
			continue
		}
		if a.lost++; a.lost == 1 || e.acked.Before(a.firstLost) {
			a.firstLost = e.acked
		}
	}
	return a, nil
}

// lacks returns what is missing of the transaction that begins with record first.
func (l *ledger) lacks(first int, found []*kgo.Record) (t tornTransaction) {
	for n := first; n < first+ledgerPartitions; n++ {
		if found[n] == nil {
			t.lacking = append(t.lacking, l.entries[n].partition)
		} else {
			t.producerID = found[n].ProducerID
		}
	}
	return t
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
