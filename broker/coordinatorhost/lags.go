package coordinatorhost

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

const (
	// LagsEvery is how often the lag of consumer groups is looked at, more often
	// than most scrapers come. A scrape shows what was found, however many groups there are.
	LagsEvery = 10 * time.Second
	// The passes over half a million offsets take over a second. After them, the measurement pauses
	// lagsPause times as long if that exceeds LagsEvery, but at most for lagsPauseMax.
	lagsPause, lagsPauseMax = 40, time.Minute
	// lagsMax bounds what is shown: a broker coordinates as many groups as clients
	// make, and each topic that a group reads is two time series.
	lagsMax = 1000
	// groupLabelMax bounds a group's name in a label; Kafka does not.
	groupLabelMax = 255
)

// lags says how far the consumer and share groups that are coordinated here are behind the
// ends of the logs they read, wherever those are led.
type lags struct {
	// starts and ends are the newest known bounds of the logs of topics with committed offsets. One
	// without a leader gets no records. Guarded by stepping.
	starts, ends map[record.PartitionID]record.Offset
	stepping     sync.Mutex
	pausedUntil  time.Time // see lagsPause

	mu      sync.Mutex // guards what follows
	shown   []groupLag // the largest, at most lagsMax
	leftOut int        // there were more
	ahead   int        // committed offsets above the end of their log
	// trails follow the partitions with the highest lags. Each step replaces the map, so step may read
	// it without mu.
	trails map[groupPartition]lagHistory
}

// groupLag is how far a group is behind in a topic, in records.
type groupLag struct {
	groupTopic
	// sum is over the partitions, and most is the highest lag in one of them.
	sum, most record.Offset
}

type groupTopic struct{ group, topic string }

// UpdateLags looks how far the groups coordinated here are behind, for Metrics. Call it every
// LagsEvery.
func (c *Coordinators) UpdateLags(ctx context.Context) { c.lags.step(ctx, c) }

// Metrics say how far the groups coordinated here are behind, and what the coordinators wait for.
func (c *Coordinators) Metrics() metrics.Collector {
	return append(c.lags.metrics(), metrics.Gauges("coordinator_pending_writes",
		"Writes of the group or the transaction coordinator that wait for their commit.", []string{"coordinator"},
		func() []metrics.Sample {
			return []metrics.Sample{metrics.Of(float64(c.Groups.PendingWrites()), "group"), metrics.Of(float64(c.Transactions.PendingWrites()), "transaction")}
		}), metrics.Counter("coordinator_refused_total", "Requests of groups and transactions that were refused because their client wrote too much.",
		func() float64 { return float64(c.quota.Refused()) }))
}

// step compares the committed offsets with the ends of the logs.
func (l *lags) step(ctx context.Context, c *Coordinators) {
	l.stepping.Lock()
	defer l.stepping.Unlock()
	if time.Now().Before(l.pausedUntil) {
		return
	}
	read := map[record.TopicID]bool{}
	// An offset can only be called too high by an end that is newer than the commit. So those above
	// the last known ends are compared with the ends that are fetched now.
	high := map[record.PartitionID][]record.Offset{}
	c.eachOffset(func(_ groupTopic, id record.PartitionID, committed record.Offset, _ bool) {
		read[id.Topic] = true
		if committed > l.ends[id] {
			high[id] = append(high[id], committed)
		}
	})
	var ids []record.PartitionID
	v := c.cfg.View()
	for topic := range read { // order does not matter
		for n, t := 0, v.Topic(topic); t != nil && n < len(t.Partitions); n++ {
			ids = append(ids, record.PartitionID{Topic: topic, Partition: int32(n)})
		}
	}
	starts := make(map[record.PartitionID]record.Offset, len(ids))
	for i, start := range c.watermarks(ctx, logStart, ids) {
		if start >= 0 {
			starts[ids[i]] = start
		} else if old, known := l.starts[ids[i]]; known {
			starts[ids[i]] = old
		}
	}
	ends := make(map[record.PartitionID]record.Offset, len(ids))
	ahead := 0
	for i, end := range c.HighWatermarks(ctx, ids) {
		for _, committed := range high[ids[i]] {
			if end >= 0 && committed > end {
				ahead++
			}
		}
		if old, known := l.ends[ids[i]]; end < 0 && known {
			end = old
		}
		if end >= 0 {
			ends[ids[i]] = end
		}
	}
	l.starts, l.ends = starts, ends
	sums := newLagSums(starts, ends, time.Now())
	c.eachOffset(sums.add)
	sums.addUncommitted()
	if pause := lagsPause * time.Since(sums.now); pause > LagsEvery {
		l.pausedUntil = time.Now().Add(min(pause, lagsPauseMax))
	}
	l.show(sums.found, ahead)
	trails := extend(l.trails, sums.marks)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trails = trails
}

// eachOffset calls fn with all committed offsets of topics that exist. wholeTopic is set if the
// group's lag includes the partitions without an offset.
func (c *Coordinators) eachOffset(fn func(at groupTopic, id record.PartitionID, committed record.Offset, wholeTopic bool)) {
	v := c.cfg.View()
	c.Groups.EachOffset(func(group, topic string, partition int32, committed record.Offset, shared bool) {
		if t := v.TopicByName(topic); t != nil && committed >= 0 {
			// Share groups and transforms begin where their settings say, and the groups of a read replica
			// at the offsets of its source.
			whole := !shared && !auth.OfTransform(auth.Group, group) && c.cfg.Source == nil
			fn(groupTopic{groupLabel(group), topic}, record.PartitionID{Topic: t.ID, Partition: partition}, committed, whole)
		}
	})
}

// groupLabel is a group's name as a label can have it: a scrape fails as a whole where one
// is no text. Groups that are called the same there are added up.
func groupLabel(group string) string {
	return strings.ToValidUTF8(group[:min(len(group), groupLabelMax)], "\uFFFD")
}

// show keeps the largest lags for scrapes.
func (l *lags) show(found map[groupTopic]groupLag, ahead int) {
	all := make([]groupLag, 0, len(found))
	for _, lag := range found { // sorted below
		all = append(all, lag)
	}
	slices.SortFunc(all, func(a, b groupLag) int {
		return cmp.Or(cmp.Compare(b.sum, a.sum), cmp.Compare(a.group, b.group), cmp.Compare(a.topic, b.topic))
	})
	n := min(len(all), lagsMax)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shown, l.leftOut, l.ahead = slices.Clone(all[:n]), len(all)-n, ahead
}

func (l *lags) metrics() metrics.Collector {
	labels := []string{"group", "topic"}
	read := func(value func(*groupLag) record.Offset) func() []metrics.Sample {
		return func() []metrics.Sample {
			l.mu.Lock()
			defer l.mu.Unlock()
			out := make([]metrics.Sample, len(l.shown))
			for i := range l.shown {
				lag := &l.shown[i]
				out[i] = metrics.Of(float64(value(lag)), lag.group, lag.topic)
			}
			return out
		}
	}
	return metrics.Collector{
		metrics.Gauges("group_lag_records",
			"Records of a topic that a consumer group has not committed yet, also in partitions without a commit, or that a share group "+
				"has not finished. The group's coordinator reports it, every ten seconds, or up to a minute with very many offsets.",
			labels, read(func(l *groupLag) record.Offset { return l.sum })),
		metrics.Gauges("group_lag_records_max", "The same for the partition with the highest lag.",
			labels, read(func(l *groupLag) record.Offset { return l.most })),
		metrics.Gauge("group_offsets_ahead", "Committed offsets beyond the end of their log. "+
			"Such a group read records that were lost later, and will skip new ones; 'tidewater group describe' lists the partitions.", func() float64 {
			l.mu.Lock()
			defer l.mu.Unlock()
			return float64(l.ahead)
		}),
		metrics.Gauge("group_lags_left_out",
			"Pairs of group and topic that this broker does not report, because it reports only the thousand with the highest lag.", func() float64 {
				l.mu.Lock()
				defer l.mu.Unlock()
				return float64(l.leftOut)
			}),
	}
}
