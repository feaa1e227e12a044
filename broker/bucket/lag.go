package bucket

import (
	"slices"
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
	// waits has what the bucket lacks of each led partition, oldest first. Owned by step's caller.
	waits map[record.PartitionID][]lagWait
	// beforeStart is the saved since of the last process, while it applies. Inherited waits get it.
	beforeStart time.Time

	mu    sync.Mutex // guards what follows
	since time.Time  // the oldest of waits, zero while there is none
	// inherited: some of waits are from before this broker began to lead their partitions.
	inherited bool
}

// lagWait is the records from the end of the previous one up to end. The oldest of them was
// committed at since.
type lagWait struct {
	end   record.Offset
	since time.Time
	// inherited: the records were there when this broker began to lead, so they may be older. The
	// tail objects of an earlier leader may also have them.
	inherited bool
}

// lagWaitsMax bounds the waits of one partition.
const lagWaitsMax = 16

// appendWait adds the newest wait. If there are too many, it joins the two neighbors that are
// closest in time. They keep the older time, so the lag is never reported too low.
func appendWait(waits []lagWait, w lagWait) []lagWait {
	if waits = append(waits, w); len(waits) <= lagWaitsMax {
		return waits
	}
	span := func(i int) time.Duration { return waits[i+2].since.Sub(waits[i].since) }
	closest := 0
	for i := range len(waits) - 2 {
		if span(i) < span(closest) {
			closest = i
		}
	}
	waits[closest].end = waits[closest+1].end
	return slices.Delete(waits, closest+1, closest+2)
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

// stillMissing returns how many records of an earlier result of ledHere the bucket lacks now.
func (b *Bucket) stillMissing(earlier []ledLog) record.Offset {
	committed := map[record.PartitionID]record.Offset{}
	for _, log := range earlier {
		committed[log.id] = log.committed
	}
	logs := b.ledHere()
	for i := range logs {
		logs[i].committed = committed[logs[i].id]
	}
	return missing(logs)
}

// step compares the logs with the bucket once.
func (l *lag) step(now time.Time, logs []ledLog) {
	waits := map[record.PartitionID][]lagWait{}
	var since time.Time
	inherited := false
	for _, log := range logs { // a minimum: the order does not matter
		if log.there >= log.committed {
			waits[log.id] = nil
			continue
		}
		w, ledBefore := l.waits[log.id]
		w = slices.DeleteFunc(w, func(w lagWait) bool { return w.end <= log.there })
		if len(w) == 0 || w[len(w)-1].end < log.committed {
			w = appendWait(w, lagWait{log.committed, now, !ledBefore})
		}
		if !ledBefore && !l.beforeStart.IsZero() {
			w[0].since = l.beforeStart
		}
		waits[log.id], inherited = w, inherited || w[0].inherited
		if since.IsZero() || w[0].since.Before(since) {
			since = w[0].since
		}
	}
	l.waits = waits
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since, l.inherited = since, inherited
}

// age returns for how long the oldest record has been missing, 0 if there is none.
func (l *lag) age(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() {
		return 0
	}
	return now.Sub(l.since)
}

// estimated reports whether age may be wrong, because it counts from a change of leaders.
func (l *lag) estimated() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inherited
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
			return l.age(time.Now()).Seconds()
		}),
	}
}
