package coordinatorhost

import (
	"cmp"
	"slices"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// followedMax limits the partitions whose lag a broker follows over time, and
	// followedPerGroupMax those of one group. One takes at most about 1 kB.
	followedMax         = 1000
	followedPerGroupMax = 16
	// marksMax is how many measurements of a partition are kept. They span a minute.
	marksMax = int(time.Minute/LagsEvery) + 1
)

// PartitionLag is how a group advances in a partition where it lags.
type PartitionLag struct {
	// Group is cut to 255 bytes, as in the metrics.
	Group, Topic string
	Partition    int32
	// Records is the lag after the offset Committed.
	Committed, Records int64
	// Still is for how long the group has lagged at this offset, as far as this broker has seen.
	Still time.Duration
	// Read and Written are the records per second that were committed and produced during the last
	// Window, which is at most about a minute. All are 0 at the first measurement.
	Read, Written float64
	Window        time.Duration
}

type groupPartition struct {
	groupTopic
	partition int32
}

// lagSample is one measurement of a group in a partition.
type lagSample struct {
	of         groupPartition
	at         time.Time
	committed  record.Offset // -1 if there is none
	start, end record.Offset
}

func (m lagSample) records() record.Offset { return logio.Lag(m.start, m.end, m.committed) }

// topLags collects the marks with the highest lags, in bounded memory.
type topLags []lagSample

func (h *topLags) add(m lagSample) {
	if m.records() == 0 {
		return
	}
	if *h = append(*h, m); len(*h) >= 4*followedMax {
		h.prune()
	}
}

// prune sorts the marks, and drops those beyond the limits.
func (h *topLags) prune() {
	slices.SortFunc(*h, func(a, b lagSample) int {
		return cmp.Or(cmp.Compare(b.records(), a.records()), cmp.Compare(a.of.partition, b.of.partition))
	})
	perGroup := map[string]int{}
	*h = slices.DeleteFunc(*h, func(m lagSample) bool {
		perGroup[m.of.group]++
		return perGroup[m.of.group] > followedPerGroupMax
	})
	*h = (*h)[:min(len(*h), followedMax)]
}

// lagHistory has the recent marks of a group in a partition, the oldest first. It never changes.
type lagHistory struct {
	marks []lagSample
	moved time.Time // of the first mark with the newest committed offset
}

// extend returns the trails that continue with a new mark, and those that begin with one.
func extend(old map[groupPartition]lagHistory, found topLags) map[groupPartition]lagHistory {
	found.prune()
	trails := make(map[groupPartition]lagHistory, len(found))
	for _, m := range found {
		t := old[m.of]
		switch n := len(t.marks); {
		case n == 0 || m.committed < t.marks[n-1].committed || m.end < t.marks[n-1].end || t.marks[n-1].committed < 0 && m.committed >= 0:
			// After a reset of the offset or the first commit, earlier marks would give a wrong rate.
			t = lagHistory{moved: m.at}
		case m.committed > t.marks[n-1].committed:
			t.moved = m.at
		}
		t.marks = slices.Concat(t.marks[max(len(t.marks)+1-marksMax, 0):], []lagSample{m})
		trails[m.of] = t
	}
	return trails
}

func (t lagHistory) lag() PartitionLag {
	first, last := t.marks[0], t.marks[len(t.marks)-1]
	l := PartitionLag{
		Group: last.of.group, Topic: last.of.topic, Partition: last.of.partition, Committed: int64(last.committed), Records: int64(last.records()),
		Still: last.at.Sub(t.moved), Window: last.at.Sub(first.at),
	}
	if seconds := l.Window.Seconds(); seconds > 0 {
		l.Read, l.Written = float64(last.committed-first.committed)/seconds, float64(last.end-first.end)/seconds
	}
	return l
}

// PartitionLags returns the partitions in which the groups of this broker lag most, as of the last
// UpdateLags and in no order: at most 16 of a group, and 1,000 in total.
func (c *Coordinators) PartitionLags() []PartitionLag {
	c.lags.mu.Lock()
	trails := c.lags.trails
	c.lags.mu.Unlock()
	all := make([]PartitionLag, 0, len(trails))
	for _, t := range trails { // order does not matter
		all = append(all, t.lag())
	}
	return all
}
