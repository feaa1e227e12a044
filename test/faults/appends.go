package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
)

const (
	listsTopic      = "lists"
	listsPartitions = 3
	appenders       = 3
	// transactionTimeout is the time after which a broker aborts an open transaction. It is shorter
	// than the longer faults, so some transactions time out during a fault.
	transactionTimeout = 6 * time.Second
	// transactionPause is the longest pause between two transactions of a producer, and between two
	// rounds of records in one transaction.
	transactionPause = 200 * time.Millisecond
	// hangingMax is how long after the last fault all transactions may take to end.
	hangingMax = time.Minute
)

// appends is the workload for transactions. It treats each partition as a list and appends to the
// lists in transactions, which commit, abort, time out or are fenced. A consumer group copies the
// lists to a second topic exactly once.
type appends struct {
	*clients
	cluster *cluster
	lists   *lists
	copiers copiers
}

func (w *appends) create(ctx context.Context, replicas int16) error {
	return errors.Join(w.topic(ctx, listsTopic, listsPartitions, replicas, tiered), w.topic(ctx, copiesTopic, listsPartitions, replicas, nil),
		w.createTransform(ctx, replicas))
}

func (w *appends) start(s *stages) {
	for p := 1; p <= appenders; p++ {
		s.send.Go(func() error { return w.appender(s, p) })
	}
	s.read.Go(func() error { return w.read(s.reading, "reader") })
	s.read.Go(func() error {
		return again(s.reading, w.pace.rereads*15*time.Second, func(ctx context.Context) error { return w.read(ctx, "reader from the start") })
	})
	s.send.Go(func() error { return w.changeTransform(s.sending) })
	w.copiers.start(s.run)
}

// read reads every partition from its start with isolation level read_committed.
func (w *appends) read(ctx context.Context, name string) error {
	readers := make([]*reader, listsPartitions)
	for p := range readers {
		readers[p] = w.lists.reader(name, p)
	}
	return w.follow(ctx, name, listsTopic, listsPartitions, func(r *kgo.Record) { readers[r.Partition].poll(r.Offset, keyOf(r.Value)) },
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

// open creates a client with the producer's transactional id. When the client initializes its
// producer id, the coordinator aborts any transaction that the previous client left open.
func (w *appends) open(producer int) (*kgo.Client, error) {
	return w.client(kgo.TransactionalID(fmt.Sprint("appender ", producer)), kgo.TransactionTimeout(transactionTimeout),
		kgo.DefaultProduceTopic(listsTopic), kgo.ProducerLinger(0), kgo.ProduceRequestTimeout(3*time.Second))
}

// appender runs one producer, with one client after another, until the sending stage ends. The last
// client leaves a transaction open, which the brokers must abort after its timeout.
func (w *appends) appender(s *stages, producer int) error {
	random := rand.New(rand.NewPCG(w.seed, uint64(100+producer)))
	for s.sending.Err() == nil {
		if err := w.live(s, producer, random); err != nil {
			return err
		}
		w.wait(s.sending, random)
	}
	for s.drain.Err() == nil {
		c, err := w.open(producer)
		if err != nil {
			return err
		}
		err = w.write(s.drain, c, w.lists.begin(producer), random)
		c.Close()
		if err == nil {
			return nil
		}
		w.told(err)
		w.wait(s.drain, random)
	}
	if s.run.Err() == nil {
		w.lists.add(stuck, "producer %d could not begin a transaction after the last fault was healed", producer)
	}
	return nil
}

// live runs transactions on one client. It returns when a transaction fails, or after it has
// abandoned one on purpose.
func (w *appends) live(s *stages, producer int, random *rand.Rand) error {
	c, err := w.open(producer)
	if err != nil {
		return err
	}
	defer c.Close()
	for s.sending.Err() == nil {
		t := w.lists.begin(producer)
		if err := w.write(s.drain, c, t, random); err != nil {
			w.told(err)
			return nil
		}
		// Of 100 transactions, 75 commit, 15 abort, 5 are abandoned and 5 are fenced.
		switch end := random.IntN(100); {
		case end < 75:
			w.lists.ask(t)
			if err := c.EndTransaction(s.drain, kgo.TryCommit); err != nil {
				w.told(err)
				return nil // the outcome is unknown; the audit accepts both
			}
			w.lists.commit(t)
		case end < 90:
			if err := c.EndTransaction(s.drain, kgo.TryAbort); err != nil {
				w.told(err)
				return nil
			}
		case end < 95:
			return nil
		default:
			return w.replace(s.drain, c, t, random)
		}
		w.wait(s.sending, random)
	}
	return nil
}

// write begins a transaction, produces one or two rounds of records to random partitions, and waits
// for all acks.
func (w *appends) write(ctx context.Context, c *kgo.Client, t *transaction, random *rand.Rand) error {
	if err := c.BeginTransaction(); err != nil {
		return err
	}
	for range 1 + random.IntN(2) {
		if err := w.round(ctx, c, t, random); err != nil {
			return err
		}
		w.wait(ctx, random)
	}
	return nil
}

func (w *appends) round(ctx context.Context, c *kgo.Client, t *transaction, random *rand.Rand) error {
	var records []*kgo.Record
	for _, p := range random.Perm(listsPartitions)[:1+random.IntN(listsPartitions)] {
		for range 1 + random.IntN(3) {
			records = append(records, &kgo.Record{Partition: int32(p), Value: value(w.lists.append(t, p), random)})
		}
	}
	results := c.ProduceSync(ctx, records...)
	for _, r := range results {
		if r.Err == nil {
			w.lists.ack(int(r.Record.Partition), r.Record.Offset, keyOf(r.Record.Value))
		}
	}
	return results.FirstErr()
}

// replace fences c: a second client takes over the transactional id. Then c tries to commit, in
// half of the cases after producing more records. The transaction is not marked with lists.ask, so
// the audit reports an aborted read if any of its records is committed.
func (w *appends) replace(ctx context.Context, c *kgo.Client, t *transaction, random *rand.Rand) error {
	next, err := w.open(t.producer)
	if err != nil {
		return err
	}
	defer next.Close()
	if _, _, err := next.ProducerID(ctx); err != nil {
		w.told(err)
		return nil
	}
	if random.IntN(2) == 0 {
		if err := w.round(ctx, c, t, random); err != nil {
			w.told(err)
		}
	}
	if err := c.EndTransaction(ctx, kgo.TryCommit); err != nil {
		w.told(err)
		return nil
	}
	w.lists.commit(t)
	return nil
}

func (w *appends) wait(ctx context.Context, random *rand.Rand) {
	_ = loop.Sleep(ctx, time.Duration(random.Int64N(int64(w.pace.work*transactionPause))))
}

// finish waits until no transaction is open and the copiers are done. Then it audits the lists and
// their copies.
func (w *appends) finish(ctx context.Context) string {
	logs, ok := w.end(ctx, listsTopic)
	if ok {
		w.lists.audit(logs)
		if err := w.copiers.done(ctx, logs); err != nil {
			w.report(stuck, "%v", err)
		}
	}
	if err := w.copiers.close(); err != nil {
		w.report(stuck, "%v", err)
	}
	copies, copied := w.end(ctx, copiesTopic)
	if !ok || !copied {
		return "The transactional topics cannot be read to their end."
	}
	records := 0
	for p, log := range logs {
		records += len(log)
		w.copied(copiesTopic, p, log, copies[p])
	}
	return fmt.Sprintf("%d transactions left %d committed records. %s %s", len(w.lists.all), records, w.verify(ctx, w.cluster, listsTopic),
		w.finishTransform(ctx, logs))
}

// end returns the committed records of each partition of a topic that has no more writers. If it
// cannot read them, it reports an anomaly and returns false.
func (w *appends) end(ctx context.Context, topic string) ([][]entry, bool) {
	limit, stop := context.WithTimeout(ctx, hangingMax)
	defer stop()
	ends, err := w.settled(limit, topic, listsPartitions)
	if err != nil {
		w.report(hanging, "%v", err)
		return nil, false
	}
	logs, err := w.committed(ctx, topic, ends)
	if err != nil {
		w.report(stuck, "%v", err)
		return nil, false
	}
	return logs, true
}
