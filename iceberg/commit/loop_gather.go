package commit

import (
	"context"
	"time"

	"tidewater/iceberg/translate"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// A table commits before its time when LoopConfig.GatherBytes wait. The broker that writes it has
// only the offsets of all partitions, not their sizes. So it estimates: each time that a partition
// has grown by some records, it reads the newest batch, and takes the others to be like it.

const (
	backlogCheckEvery = 500 * time.Millisecond
	// sampleRecords of the default maximum size are the default GatherBytes.
	sampleRecords = 32
	// misjudgedPause follows a round that found far less than the estimate, as it does while a large
	// transaction is open.
	misjudgedPause = 5 * time.Second
	sampleTimeout  = 2 * time.Second
	// For readersExpected after a load, a table gathers only one part in readersFraction of
	// GatherBytes. The next reader then waits for less work, at the price of more commits.
	readersExpected = time.Minute
	readersFraction = 4
)

// gatherBytes returns how many waiting bytes cause a round. It needs mu.
func (l *Loop) gatherBytes(now time.Time) int64 {
	if now.Sub(l.demand.askedAt) < readersExpected {
		return l.cfg.GatherBytes / readersFraction
	}
	return l.cfg.GatherBytes
}

// backlogEstimate estimates the size of the records that the bucket has, and the table lacks.
type backlogEstimate struct {
	lookAt  time.Time
	queued  bool // a sample
	enough  bool // the estimate has made a round due
	waiting bool // the last check has found records, and no round has ended since
	// first is how many records have caused a round while the table had none.
	first record.Offset
	// bytes is the estimate for the records up to counted. A partition without an entry is counted up
	// to the table's end.
	bytes   int64
	counted map[int32]record.Offset
	// recordBytes is the average size of a record in the last round, after decompression.
	recordBytes int64
}

func (g *backlogEstimate) roundEnded(now time.Time, round Round, gatherBytes int64) {
	bytes, each := averageBytes(round.Done)
	if g.enough && bytes < gatherBytes/4 {
		g.lookAt = now.Add(misjudgedPause)
	}
	if g.enough, g.waiting = false, false; round.Moved {
		g.bytes, g.counted, g.recordBytes = 0, nil, each
	}
}

// logGrowth is what the bucket has gained since the last estimate.
type logGrowth struct {
	ends    map[int32]record.Offset
	records record.Offset
	busiest translate.Source
}

// growth does no I/O.
func (l *Loop) growth() logGrowth {
	l.mu.Lock()
	marks, counted := l.status.Offsets.Marks, l.gathered.counted // both are replaced, never changed
	l.mu.Unlock()
	g, most := logGrowth{ends: map[int32]record.Offset{}}, record.Offset(0)
	for _, s := range l.c.cfg.Sources() {
		p := s.ID().Partition
		g.ends[p] = l.c.cfg.BucketEnd(s.ID())
		from := max(marks[p].End, counted[p])
		if _, known := marks[p]; !known && l.c.cfg.BucketStart != nil {
			from = max(from, l.c.cfg.BucketStart(s.ID()))
		}
		grown := max(g.ends[p]-from, 0)
		if g.records += grown; grown > most {
			g.busiest, most = s, grown
		}
	}
	return g
}

// checkBacklog makes a round due if enough has gathered, and queues a sample if that is not known.
func (l *Loop) checkBacklog(now time.Time) {
	g := &l.gathered
	l.mu.Lock()
	// A failed round has its own pause, and an estimate cannot bring a round forward that is near.
	skip := now.Before(g.lookAt) || g.queued || l.err != nil || l.schedule.due.Sub(now) < backlogCheckEvery
	if !skip {
		g.lookAt = now.Add(backlogCheckEvery)
	}
	l.mu.Unlock()
	if skip {
		return
	}
	records := l.growth().records
	l.mu.Lock()
	defer l.mu.Unlock()
	g.waiting = records > 0 || g.counted != nil
	switch {
	case records > g.first && l.status.Offsets.Seq == 0:
		// The first records show at once whether they fit, and give the table its columns.
		l.schedule.due, g.first = now, records
	case l.status.Offsets.Seq == 0:
	case g.bytes+int64(records)*g.recordBytes >= l.gatherBytes(now):
		l.schedule.due, g.enough = now, true
	case records >= sampleRecords:
		g.queued = true
		l.serial.Submit(scheduler.Commit, l.user(), l.runSample)
	}
}

// RecordsWait reports whether a load would have to translate records, as far as Tick has seen.
func (l *Loop) RecordsWait() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.gathered.waiting
}

// runSample is the job that adds the newest records to the estimate.
func (l *Loop) runSample() {
	grown, size := l.growth(), int64(0)
	if grown.busiest != nil {
		size = recordSize(l.ctx, grown.busiest, grown.ends[grown.busiest.ID().Partition])
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	g := &l.gathered
	// The sample is too small for compressed records, and the last round for records that have grown.
	g.bytes += int64(grown.records) * max(size, g.recordBytes)
	g.counted, g.queued = grown.ends, false
}

// recordSize returns the average stored size of the records in the last stable batch before end,
// and 0 if it cannot be read. A round reports such errors.
func recordSize(ctx context.Context, s translate.Source, end record.Offset) int64 {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	o, err := s.Offsets()
	if err != nil {
		return 0
	}
	// The very last record is often the marker of a transaction, so read the one before.
	at := max(min(end, o.LastStable)-2, o.LogStart)
	var memory turns.Reservation
	defer memory.Release()
	got, err := translate.ReadCommitted(ctx, s, at, 1, &memory)
	if err != nil {
		return 0
	}
	if got.Release != nil {
		defer got.Release()
	}
	for b, err := range record.Batches(got.Batches...) {
		if err == nil {
			return int64(len(b)) / int64(max(b.NextOffset()-b.BaseOffset(), 1))
		}
	}
	return 0
}
