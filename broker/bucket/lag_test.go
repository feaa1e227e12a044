package bucket

import (
	"testing"
	"time"

	"tidewater/internal/record"
)

// The age of the lag is that of the oldest record that the bucket lacks. Steady produce to a bucket
// that keeps up is no lag that grows.
func TestLagIsAsOldAsTheOldestMissingRecord(t *testing.T) {
	id := record.PartitionID{Partition: 1}
	l, at := &lag{}, time.Unix(1000, 0)
	for i := range 3 {
		stored, first := record.Offset(10*i), at.Add(time.Duration(3*i)*time.Second)
		l.step(first, []ledLog{{id, stored + 5, stored}})
		logs := []ledLog{{id, stored + 10, stored}}
		l.step(first.Add(time.Second), logs)
		if missing(logs) != 10 || !l.since.Equal(first) {
			t.Fatalf("round %d: %d records since %v, want 10 since %v", i, missing(logs), l.since, first)
		}
		logs[0].there = stored + 10
		l.step(first.Add(2*time.Second), logs)
		if missing(logs) != 0 || !l.since.IsZero() {
			t.Fatalf("round %d: %d records are missing since %v after an upload", i, missing(logs), l.since)
		}
	}
	// An upload that ends within what was missing makes the rest no younger; one that has all of it
	// leaves the records of the next second.
	l.step(at, []ledLog{{id, 40, 30}})
	l.step(at.Add(time.Second), []ledLog{{id, 50, 35}})
	if !l.since.Equal(at) {
		t.Errorf("since %v, want %v", l.since, at)
	}
	l.step(at.Add(2*time.Second), []ledLog{{id, 50, 40}})
	if want := at.Add(time.Second); !l.since.Equal(want) {
		t.Errorf("since %v, want %v", l.since, want)
	}
}

// While uploads work off an outage, the lag is never below the age of the oldest missing record.
func TestLagFallsOnlyAsFastAsUploadsCatchUp(t *testing.T) {
	id, l := record.PartitionID{}, &lag{}
	// Second n commits record n. From second 300 on, each second uploads ten records.
	for n := int64(0); n < 333; n++ {
		stored := max(n-300, 0) * 10
		l.step(time.Unix(n+1, 0), []ledLog{{id, record.Offset(n + 1), record.Offset(stored)}})
		if got, want := int64(l.age(time.Unix(n+1, 0)).Seconds()), n-stored; got < want || got > want+40 || len(l.waits[id]) > lagWaitsMax {
			t.Fatalf("second %d: the lag is %d s in %d waits, want %d s", n, got, len(l.waits[id]), want)
		}
	}
}

// A new leader knows neither the age of the records that it finds, nor who has uploaded them.
func TestLagOfANewLeaderIsAnEstimate(t *testing.T) {
	l := &lag{}
	for i, c := range []struct {
		committed, there record.Offset
		want             bool
	}{{10, 0, true}, {20, 5, true}, {30, 10, false}, {30, 30, false}, {40, 30, false}} {
		if l.step(time.Unix(int64(i), 0), []ledLog{{committed: c.committed, there: c.there}}); l.estimated() != c.want {
			t.Errorf("%+v: got %v", c, l.estimated())
		}
	}
}
