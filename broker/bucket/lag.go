package bucket

import (
	"sync"
	"time"

	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// lagEvery is the pause between two looks at how far the bucket is behind. They have a loop of
// their own: the loops that upload hang when the bucket does.
const lagEvery = time.Second

// lag is how far the bucket is behind the tiered logs that are led here: what a restore would lack
// if all brokers were lost now.
type lag struct {
	// waits are the partitions that the bucket lacks something of. Owned by step's caller.
	waits map[record.PartitionID]lagWait

	mu    sync.Mutex // guards since
	since time.Time  // the oldest of waits, zero while there is none
}

// lagWait: what is below end was committed at since, and the bucket lacks some of it.
type lagWait struct {
	end   record.Offset
	since time.Time
}

// ledLog is a tiered log that this broker leads: its end, and how far the bucket holds it.
type ledLog struct {
	id               record.PartitionID
	committed, there record.Offset
}

// ledHere returns the tiered logs that this broker leads. It leaves out topics whose copy is
// disabled: the bucket is not meant to have their records.
func (b *Bucket) ledHere() (logs []ledLog) {
	for _, a := range b.hosted() {
		if o, leading := a.p.Marks(); leading && !a.p.CopyDisabled() {
			log := ledLog{a.p.ID(), o.HighWatermark, max(b.ownEnd(a.p.ID()), o.Archived, o.LogStart)}
			if log.there < log.committed {
				log.there = max(log.there, b.archives.ManifestEnd(log.id))
			}
			logs = append(logs, log)
		}
	}
	return logs
}

// step compares the logs with the bucket once.
func (l *lag) step(now time.Time, logs []ledLog) {
	waits := map[record.PartitionID]lagWait{}
	var since time.Time
	for _, log := range logs { // a minimum: the order does not matter
		if log.there >= log.committed {
			continue
		}
		w, waited := l.waits[log.id]
		if !waited || log.there >= w.end {
			// The bucket has all that was missing at the last look, so what is missing now is newer.
			w = lagWait{log.committed, now}
		}
		waits[log.id] = w
		if since.IsZero() || w.since.Before(since) {
			since = w.since
		}
	}
	l.waits = waits
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = since
}

// missing returns how many records of the logs the bucket lacks.
func missing(logs []ledLog) (records record.Offset) {
	for _, log := range logs {
		records += max(log.committed-log.there, 0)
	}
	return records
}

// metrics counts the records at each scrape. The last step may be from before this broker led
// their partitions.
func (l *lag) metrics(led func() []ledLog) metrics.Collector {
	return metrics.Collector{
		metrics.Gauge("bucket_lag_records", "Committed records of tiered topics led by this broker that are not confirmed in the bucket yet.", func() float64 {
			return float64(missing(led()))
		}),
		metrics.Gauge("bucket_lag_seconds", "Time for which the oldest of these records has been missing from the bucket; 0 if there is none.", func() float64 {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.since.IsZero() {
				return 0
			}
			return time.Since(l.since).Seconds()
		}),
	}
}
