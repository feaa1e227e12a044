package tables

import (
	"log/slog"
	"testing"
	"time"

	"tidewater/internal/record"
)

// race is a producer and a table, in simulated time.
type race struct {
	b          backpressure
	now, muted time.Time
	lagMax     time.Duration
	log, table record.Offset
	waited     time.Duration
}

func newRace(lagMax time.Duration) *race {
	return &race{b: backpressure{log: slog.New(slog.DiscardHandler)}, now: time.Unix(0, 0), lagMax: lagMax}
}

// run lets the producer write ten batches a second unless it has to wait, and the table commit
// every three seconds. The rates are records per second.
func (r *race) run(d time.Duration, producerRate, tableRate int) {
	const tick = 100 * time.Millisecond
	for end := r.now.Add(d); r.now.Before(end); r.now = r.now.Add(tick) {
		if !r.now.Before(r.muted) {
			wait := r.b.delay(r.now, "t", producerRate/10)
			r.log, r.muted, r.waited = r.log+record.Offset(producerRate/10), r.now.Add(wait), r.waited+wait
		}
		if r.now.UnixMilli()%3000 == 0 {
			r.table = min(r.log, r.table+record.Offset(3*tableRate))
		}
		if r.now.UnixMilli()%watchEvery.Milliseconds() == 0 {
			r.b.observe(r.now, []tableProgress{{topic: "t", ends: map[record.PartitionID]record.Offset{{}: r.table}, backlog: r.log - r.table,
				lagMax: r.lagMax}})
		}
	}
}

// A producer is three times as fast as the table. The lag stays near its limit for hours, and the
// producer gets what the table can take. When it slows down by itself, it waits no more.
func TestProducersCannotOutrunTheTable(t *testing.T) {
	const rate = 1000
	r := newRace(5 * time.Minute)
	for range 180 {
		r.run(time.Minute, 3*rate, rate)
		if lag := time.Duration(r.log-r.table) * time.Second / rate; lag > 8*time.Minute {
			t.Fatalf("the table is %v behind at %v", lag, r.now.UTC())
		}
	}
	if r.log < 180*60*rate {
		t.Errorf("the producer wrote %d records, fewer than the table can take", r.log)
	}
	r.run(time.Minute, rate/2, rate)
	r.waited = 0
	if r.run(time.Hour, rate/2, rate); r.waited > 0 || r.b.active.Load() {
		t.Errorf("a slow producer waited %v, or still has a limit", r.waited)
	}
}

// Producers do not wait if that would not help the table, or is not needed.
func TestWhenProducersAreNotSlowed(t *testing.T) {
	for name, play := range map[string]func(r *race){
		"the table keeps up": func(r *race) { r.run(time.Hour, 900, 1000) },
		"a short burst": func(r *race) {
			r.run(10*time.Minute, 100, 1000)
			r.run(time.Minute, 5000, 1000)
			r.run(time.Hour, 100, 1000)
		},
		"the table reads years": func(r *race) { r.log = 1e9; r.run(time.Hour, 500, 1000) },
		"the limit is off":      func(r *race) { r.lagMax = -1; r.run(time.Hour, 3000, 1000) },
		"the table has stopped": func(r *race) { r.run(time.Hour, 3000, 0) },
		"after a long outage":   func(r *race) { r.run(time.Hour, 500, 1000); r.run(time.Hour, 500, 0); r.run(time.Hour, 500, 1000) },
		"the table waits for readers": func(r *race) {
			r.lagMax = time.Second
			for _, wait := range []time.Duration{30 * time.Second, 15 * time.Minute} {
				for range 20 {
					r.run(wait, 500, 0)
					r.table = r.log - 500
				}
			}
		},
		"a commit now and then": func(r *race) {
			for range 100 {
				r.run(3*time.Second, 500, 1000)
				r.run(90*time.Second, 500, 0)
			}
		},
	} {
		r := newRace(5 * time.Minute)
		if play(r); r.waited > 0 {
			t.Errorf("%s: the producer waited %v", name, r.waited)
		}
	}
}

// A table stops while its producers are slowed. They are free again after a minute.
func TestStoppedTableReleasesProducers(t *testing.T) {
	r := newRace(5 * time.Minute)
	if r.run(10*time.Minute, 3000, 1000); r.waited == 0 {
		t.Fatal("the producer never waited")
	}
	r.run(70*time.Second, 3000, 0)
	r.waited = 0
	if r.run(time.Hour, 3000, 0); r.waited > 0 {
		t.Errorf("the producer waited %v for a table that has stopped", r.waited)
	}
}
