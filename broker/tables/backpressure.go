package tables

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/rate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Translating records costs more than appending them, so producers can outrun a table for ever.
// Retention waits for the table, and its rows get older and older. So the leader of a partition
// slows producers down to a little less than the table's rate while the table is too far behind:
//
//	table's end                                bucket's end
//	     ├────────────── backlog ───────────────────┤      lag = backlog / the table's rate
//
// Each broker decides for the partitions that it leads. A table that does not advance slows nobody:
// it has stopped or cannot reach the bucket, slower producers would not help, and the log must stay
// available. Neither does a table whose records wait for a reader, however many they are.

const (
	// watchEvery is how often the tables are compared with their logs.
	watchEvery = 5 * time.Second
	// rateSpan is the time over which a table's rate is measured.
	rateSpan = 3 * time.Minute
	// roundMax is how long a round may take. A table with a backlog runs one after the other, so it
	// has stalled if it makes no commit for longer. A round for a thousand table partitions takes
	// half.
	roundMax = time.Minute
	// producerShare is the part of the table's rate that slowed producers get. With the rest the table
	// catches up.
	producerShare = 0.9
	// delayMax bounds one wait, so that clients do not run into their request timeout of 30 s.
	delayMax = 10 * time.Second
)

// tableProgress is how far a topic's table is, in the partitions that this broker leads.
type tableProgress struct {
	topic string
	// ends has the table's end in each partition. backlog counts the records that it could have, and
	// lacks.
	ends    map[record.PartitionID]record.Offset
	backlog record.Offset
	// lagMax is the lag above which producers are slowed; negative if they never are.
	lagMax time.Duration
}

// backpressure decides how long the producers of table topics wait. It reads no clock. observe has
// one caller; the other methods are safe for concurrent use.
type backpressure struct {
	log *slog.Logger
	// active is true while a topic has a limit, so that other produce requests take no lock.
	active atomic.Bool

	mu     sync.Mutex
	topics map[string]*topicLimit
}

// topicLimit is the state of one topic.
type topicLimit struct {
	ends    map[record.PartitionID]record.Offset
	samples []progressSample // the oldest first
	// limit is what producers may write, in records per second; 0 is no limit.
	limit  float64
	bucket rate.Bucket
	// logged is true once a producer has waited under the present limit. delayed adds up all waits.
	logged  bool
	delayed time.Duration
}

// progressSample is a look at which the table had advanced: how many records it had gained by then,
// and its backlog.
type progressSample struct {
	at               time.Time
	records, backlog record.Offset
}

// observe sets the limits from the progress of all table topics. It forgets other topics.
func (b *backpressure) observe(now time.Time, all []tableProgress) {
	var released []string
	b.mu.Lock()
	topics, active := map[string]*topicLimit{}, false
	for _, one := range all {
		p := b.topics[one.topic]
		if p == nil {
			p = &topicLimit{}
		}
		p.observe(now, one)
		if p.logged && p.limit == 0 {
			p.logged, released = false, append(released, one.topic)
		}
		topics[one.topic], active = p, active || p.limit > 0
	}
	b.topics = topics
	b.active.Store(active)
	b.mu.Unlock()
	for _, topic := range released {
		b.log.Info("stopped slowing producers for a table", "topic", topic)
	}
}

func (p *topicLimit) observe(now time.Time, one tableProgress) {
	// Compare partition by partition, since this broker may lead other ones than last time.
	gained := record.Offset(0)
	for id, end := range one.ends {
		if before, ok := p.ends[id]; ok {
			gained += max(end-before, 0)
		}
	}
	p.ends = one.ends
	if gained > 0 {
		p.advanced(now, gained, one.backlog)
	}
	// A limit stays until half of the lag is gone, so that it does not come and go with each commit.
	lagMax := one.lagMax.Seconds()
	if p.limit > 0 {
		lagMax /= 2
	}
	speed := p.rate(now)
	if p.limit = 0; one.lagMax >= 0 && float64(one.backlog) > speed*lagMax {
		p.limit = speed * producerShare
	}
}

// advanced adds a sample, and drops those that do not show the table's rate.
func (p *topicLimit) advanced(now time.Time, gained, backlog record.Offset) {
	next := progressSample{at: now, backlog: backlog}
	// A table that has taken all of its last backlog may have waited since: for records, for a reader
	// or for its target lag. Only one that keeps leaving records behind works at full speed.
	if n := len(p.samples); n > 0 && gained < p.samples[n-1].backlog && now.Sub(p.samples[n-1].at) <= roundMax {
		next.records = p.samples[n-1].records + gained
	} else {
		p.samples = nil
	}
	p.samples = append(p.samples, next)
	for len(p.samples) > 1 && now.Sub(p.samples[1].at) >= rateSpan {
		p.samples = slices.Delete(p.samples, 0, 1)
	}
}

// rate returns how many records per second the table can take, or 0 if the samples do not show
// that.
func (p *topicLimit) rate(now time.Time) float64 {
	if len(p.samples) == 0 {
		return 0
	}
	first, last := p.samples[0], p.samples[len(p.samples)-1]
	span := last.at.Sub(first.at)
	if span < rateSpan || now.Sub(last.at) > roundMax {
		return 0
	}
	return float64(last.records-first.records) / span.Seconds()
}

// delay counts records that were produced to a topic, and returns how long their producer waits.
func (b *backpressure) delay(now time.Time, topic string, records int) time.Duration {
	b.mu.Lock()
	p := b.topics[topic]
	if p == nil || p.limit == 0 {
		b.mu.Unlock()
		return 0
	}
	// Unused time counts for a second, so producers below the limit never wait for a burst.
	wait := p.bucket.Take(now, float64(records), rate.Limit{PerSecond: p.limit, Burst: time.Second, DebtMax: delayMax})
	first, limit := wait > 0 && !p.logged, p.limit
	p.logged, p.delayed = p.logged || first, p.delayed+wait
	b.mu.Unlock()
	if first {
		b.log.Warn("slowing producers, since the table is further behind than tidewater.iceberg.max.lag.ms",
			"topic", topic, "records_per_second", int64(limit))
	}
	return wait
}

// each calls fn for each topic, with the lock held.
func (b *backpressure) each(fn func(topic string, p *topicLimit)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for topic, p := range b.topics {
		fn(topic, p)
	}
}

// watch compares tables with their logs, and decides which producers to slow down. It has one
// caller.
func (t *Tables) watch() {
	freeKeys(&t.cfg, t.keys)
	t.backpressure.observe(time.Now(), t.progress())
	t.ages.observe(time.Now(), func(fn func(string, []ledPartition)) {
		t.eachLed(func(topic string, _ *topicconfig.Iceberg, led []ledPartition) { fn(topic, led) })
	})
}

// ProduceDelay counts records that were produced to a topic. It returns how long the producer has
// to wait before its next request, which is 0 unless the topic's table is too far behind.
func (t *Tables) ProduceDelay(topic string, records int) time.Duration {
	if !t.backpressure.active.Load() {
		return 0
	}
	return t.backpressure.delay(time.Now(), topic, records)
}

// progress returns the progress of each table of which this broker leads partitions.
func (t *Tables) progress() (all []tableProgress) {
	t.eachLed(func(topic string, s *topicconfig.Iceberg, led []ledPartition) {
		one := tableProgress{topic: topic, ends: map[record.PartitionID]record.Offset{}, lagMax: s.MaxLag}
		if s.MaxLag >= 0 && s.TargetLagSet {
			one.lagMax = max(s.MaxLag, s.TargetLag) // up to its target a table is behind on purpose
		}
		for _, p := range led {
			// Records of open transactions, and those that the bucket lacks, do not wait for the table.
			one.ends[p.id] = p.tableEnd
			one.backlog += max(min(p.LastStable, t.cfg.Ends.Bucket(p.id))-p.tableEnd, 0)
		}
		all = append(all, one)
	})
	return all
}

// ledPartition is a partition of a table topic that this broker leads.
type ledPartition struct {
	logio.Offsets
	id record.PartitionID
	// tableEnd is the first offset that the log has and the table lacks.
	tableEnd record.Offset
}

// eachLed calls fn for each table topic of which this broker leads partitions.
func (t *Tables) eachLed(fn func(topic string, s *topicconfig.Iceberg, led []ledPartition)) {
	for _, topic := range t.cfg.View().Topics() {
		s := t.cfg.Settings(topic).Iceberg
		if !s.On() {
			continue
		}
		var led []ledPartition
		for n := range topic.Partitions {
			id := record.PartitionID{Topic: topic.ID, Partition: int32(n)}
			r, ok := t.cfg.Replica(id)
			if !ok || !r.Leadership().Ready {
				continue
			}
			if o, err := (leaderLog{r}).Offsets(); err == nil {
				end, _ := t.End(id)
				led = append(led, ledPartition{Offsets: o, id: id, tableEnd: max(end, o.LogStart)})
			}
		}
		if len(led) > 0 {
			fn(topic.Name, &s, led)
		}
	}
}
