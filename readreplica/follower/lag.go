package follower

import (
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

const (
	// behindAfter is the lag from which a read replica is reported as behind. Usually it is
	// a second or two.
	behindAfter = time.Minute
	// behindEvery is how often that is logged while it lasts.
	behindEvery = 10 * time.Minute
)

// Metrics returns the metrics of a read replica.
func (f *Follower) Metrics() metrics.Collector {
	return metrics.Collector{metrics.Gauges("replica_lag_seconds",
		"How long the oldest record that the source has in the bucket has been missing on the replica; about 0 if none is missing.",
		[]string{"topic", "partition"}, f.lag)}
}

// lag is for how long each partition has lacked what the source has in the bucket.
func (f *Follower) lag() []metrics.Sample {
	var out []metrics.Sample
	f.eachLag(func(topic string, partition int32, lag time.Duration) {
		out = append(out, metrics.Of(lag.Seconds(), topic, fmt.Sprint(partition)))
	})
	return out
}

// Lag returns the highest lag of the followed partitions.
func (f *Follower) Lag() (highest time.Duration) {
	f.eachLag(func(_ string, _ int32, lag time.Duration) { highest = max(highest, lag) })
	return highest
}

// Offsets returns the offsets of a followed partition, and false while they are not known.
func (f *Follower) Offsets(id record.PartitionID) (logio.Offsets, bool) {
	p := f.Partition(id)
	if p == nil {
		return logio.Offsets{}, false
	}
	o, err := p.Offsets()
	return o, err == nil
}

func (f *Follower) eachLag(fn func(topic string, partition int32, lag time.Duration)) {
	for _, t := range f.followed() {
		for n := range t.Partitions {
			fn(t.Name, n, f.source.Lag(record.PartitionID{Topic: t.ID, Partition: n}))
		}
	}
}

// lagSummary are the partitions of a read replica that are behind their source.
type lagSummary struct {
	partitions int
	topic      string // of the one with the longest lag
	partition  int32
	lag        time.Duration
}

func (f *Follower) behind() lagSummary {
	var b lagSummary
	f.eachLag(func(topic string, partition int32, lag time.Duration) {
		if lag < behindAfter {
			return
		}
		b.partitions++
		if lag > b.lag {
			b.topic, b.partition, b.lag = topic, partition, lag
		}
	})
	return b
}

// problem says what is wrong while partitions are behind; err is that of the last look at the
// bucket.
func (b lagSummary) problem(err error) []problem.Problem {
	if b.partitions == 0 {
		return nil
	}
	p := problem.Problem{
		Cause: fmt.Sprintf("this read replica is behind its source in %d partitions, in %s-%d by %s",
			b.partitions, b.topic, b.partition, b.lag.Round(time.Second)),
		Remedy: "make the source's bucket reachable, and provide free disk space on this broker for records that the source has not archived",
	}
	if err != nil {
		p.Cause += ": " + err.Error()
	}
	return []problem.Problem{p}
}

// Problems reports whether partitions are behind the source, or its groups' offsets are missing.
func (f *Follower) Problems(now time.Time) []problem.Problem {
	var err error
	if last := f.watch.err.Load(); last != nil {
		err = *last
	}
	return slices.Concat(f.behind().problem(err), f.groups.problems(), f.unsynced.problems(now))
}

// lagWatch logs when a read replica falls behind its source, whatever the reason, and when it has
// caught up.
type lagWatch struct {
	logged time.Time             // zero while it is not behind
	err    atomic.Pointer[error] // of the last look at the bucket
}

// step is called after each look at the bucket, with the look's error.
func (w *lagWatch) step(log *slog.Logger, now time.Time, b lagSummary, err error) {
	w.err.Store(&err)
	switch {
	case b.partitions == 0:
		if !w.logged.IsZero() {
			log.Info("read replica has caught up with its source")
		}
		w.logged = time.Time{}
	case now.Sub(w.logged) >= behindEvery:
		w.logged = now
		log.Warn("read replica is behind its source", "partitions", b.partitions, "topic", b.topic,
			"partition", b.partition, "lag", b.lag.Round(time.Second), "error", err)
	}
}
