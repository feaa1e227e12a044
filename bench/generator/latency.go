package generator

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// latencyRun is how many records in a row go to a partition.
	latencyRun = 16
	// wakeEvery is how often the generator checks which records are due.
	wakeEvery = 500 * time.Microsecond
	// lastWait limits the final wait for records that are acked but not yet read.
	lastWait = 30 * time.Second
	// lateMax is how many records (512 MiB) the client buffers when the broker falls behind. Beyond
	// that, sending blocks, and the delay counts toward the latency of later records.
	lateMax = 512 << 10
)

// openLoop is the state of a latency run. It needs no lock: producer callbacks run one at a time,
// one goroutine consumes, and each side owns its fields.
type openLoop struct {
	spec  Spec
	at    time.Time
	total int64 // records due in the whole run
	warm  int64 // the first records, whose latency is not measured

	values values

	// Owned by the producer's callbacks.
	acked   []bool
	ack     Histogram
	lastAck map[int32]time.Time
	gap     time.Duration
	refused int64
	first   error
	ackedN  atomic.Int64
	bytes   int64
	acks    Acks

	// Owned by the consumer.
	seen     []uint8
	endToEnd Histogram
	seenN    atomic.Int64
	seenSize atomic.Int64
	strange  int64 // records read that the producer did not send
}

func (s Spec) latency(ctx context.Context) (Result, error) {
	values, err := s.values()
	if err != nil {
		return Result{}, err
	}
	perSecond := s.Rate / values.nominalBytes
	l := &openLoop{spec: s, values: values, warm: int64(s.WarmSeconds * perSecond), lastAck: map[int32]time.Time{}}
	l.total = l.warm + int64(s.Seconds*perSecond)
	l.acked, l.seen = make([]bool, l.total), make([]uint8, l.total)
	ctx, cancel := context.WithTimeout(ctx, time.Duration((s.Seconds+s.WarmSeconds)*float64(time.Second))+flushMax+lastWait)
	defer cancel()
	producer, err := s.producer(latencyRun, kgo.MaxBufferedRecords(lateMax))
	if err != nil {
		return Result{}, err
	}
	defer producer.Close()
	consumer, err := s.consumer(ctx, producer)
	if err != nil {
		return Result{}, err
	}
	defer consumer.Close()
	if err := producer.Ping(ctx); err != nil {
		return Result{}, fmt.Errorf("ping a broker: %w", err)
	}
	polls, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	m := startMeter(func() float64 { return float64(l.seenSize.Load()) / 1e6 })
	l.at = m.at
	go func() { defer close(done); l.consume(polls, consumer) }()
	l.send(ctx, producer)
	err = producer.Flush(ctx)
	l.waitSeen(ctx)
	out := m.stop(Latency)
	stop()
	<-done
	return l.result(out), err
}

// send passes each record to the client when it is due, or as soon as possible after that.
func (l *openLoop) send(ctx context.Context, k *kgo.Client) {
	for n := int64(0); n < l.total && ctx.Err() == nil; {
		due := min(l.total, 1+int64(time.Since(l.at).Seconds()*l.spec.Rate/l.values.nominalBytes))
		for ; n < due; n++ {
			k.Produce(ctx, &kgo.Record{Value: l.values.encode(n)}, l.done)
		}
		time.Sleep(wakeEvery)
	}
}

// dueAt returns the time at which record n is due to be sent.
func (l *openLoop) dueAt(n int64) time.Time {
	return l.at.Add(time.Duration(float64(n) * l.values.nominalBytes / l.spec.Rate * float64(time.Second)))
}

// done is the producer's callback.
func (l *openLoop) done(r *kgo.Record, err error) {
	if err != nil {
		l.refused++
		if l.first == nil {
			l.first = err
		}
		return
	}
	n, now := l.values.number(r.Value), time.Now()
	l.bytes += int64(len(r.Value))
	l.acks.add(now)
	l.acked[n] = true
	l.ackedN.Add(1)
	// A gap in the acks starts at the partition's previous ack, or when this record was due,
	// whichever is later.
	since := l.dueAt(n)
	if last, ok := l.lastAck[r.Partition]; ok && last.After(since) {
		since = last
	}
	l.lastAck[r.Partition] = now
	if n < l.warm {
		return
	}
	l.gap = max(l.gap, now.Sub(since))
	l.ack.Add(now.Sub(l.dueAt(n)).Microseconds())
}

func (l *openLoop) consume(ctx context.Context, k *kgo.Client) {
	for ctx.Err() == nil {
		fetches := k.PollFetches(ctx)
		now := time.Now()
		fetches.EachRecord(func(r *kgo.Record) {
			n := l.values.number(r.Value)
			if n < 0 || n >= l.total {
				l.strange++
				return
			}
			l.seen[n] = min(l.seen[n]+1, 2)
			l.seenN.Add(1)
			l.seenSize.Add(int64(len(r.Value)))
			if n >= l.warm {
				l.endToEnd.Add(now.Sub(l.dueAt(n)).Microseconds())
			}
		})
	}
}

// waitSeen waits until the consumer has as many records as were acked.
func (l *openLoop) waitSeen(ctx context.Context) {
	for end := time.Now().Add(lastWait); l.seenN.Load() < l.ackedN.Load() && time.Now().Before(end) && ctx.Err() == nil; {
		time.Sleep(time.Millisecond)
	}
}

// result compares the acked records with those read. The producer and the consumer must have
// stopped.
func (l *openLoop) result(out Result) Result {
	for n := range l.acked {
		switch {
		case l.acked[n] && l.seen[n] == 0:
			out.Lost++
		case l.seen[n] > 1:
			out.Doubled++
		}
	}
	out.Records, out.Refused = l.ackedN.Load(), l.refused
	out.MB = float64(l.bytes) / 1e6
	if l.spec.KeepAcks {
		out.Acks = &l.acks
	}
	out.EndToEnd, out.Ack, out.GapMs = &l.endToEnd, &l.ack, float64(l.gap.Microseconds())/1000
	switch {
	case out.Lost+out.Doubled+l.strange > 0:
		out.Fault = fmt.Sprintf("of %d acked records %d were not read, %d read more than once, and %d were read but never sent",
			out.Records, out.Lost, out.Doubled, l.strange)
	case l.refused > 0:
		out.Fault = fmt.Sprintf("%d records were refused, the first: %v", l.refused, l.first)
	}
	return out
}
