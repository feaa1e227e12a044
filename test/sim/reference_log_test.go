package sim

import (
	"testing"

	"tidewater/internal/record"
)

// A restore need not end a transaction whose records were all deleted, if the bucket has a gap
// after them. It must end every other transaction.
func TestRestoreForgetsTransactionsBelowGaps(t *testing.T) {
	const producer, open, end = 7, 10, 50
	for _, c := range []struct {
		name             string
		again            record.Offset // the transaction's second batch
		gapEnd, logStart record.Offset
		stable           record.Offset
	}{
		{"all records below the gap", 20, 30, 40, end},
		{"no gap", 20, 0, 40, open},
		{"a record behind the gap", 30, 30, 40, open},
		{"a record above the log start", 20, 30, 20, open},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(Config{Seed: 1})
			log := newModel(&topic{}, 0, 0, true)
			for at := record.Offset(0); at < end; at += 10 {
				one := loggedBatch{base: at, next: at + 10, name: batchID{-1, -1, -1}}
				if at == open || at == c.again {
					one.kind, one.name = transactional, batchID{producer, 0, int32(at)}
				}
				log.referenceLog.add(one)
			}
			log.logStart = c.logStart
			// The second restore finds the log as the first one left it.
			for range 2 {
				log.cut(w, c.gapEnd, c.logStart, end, nil)
				if got := log.referenceLog.stable(); got != c.stable {
					t.Fatalf("stable up to %d, want %d", got, c.stable)
				}
				if c.stable == end {
					c.gapEnd = 0
				}
			}
			if w.failed() {
				t.Fatal(w.violations)
			}
		})
	}
}

// A producer may get a sequence error, or write a batch twice, only if the restored log cannot know
// the batch because it lies below a gap. The sequence error also requires that the producer still
// waits for the ack.
func TestRestoreForgetsBatchesBelowGaps(t *testing.T) {
	const gapEnd = 10
	for _, c := range []struct {
		name             string
		answered         bool
		gapEnd, logStart record.Offset
		lost, twice      bool
	}{
		{"unanswered below the gap", false, gapEnd, gapEnd, true, true},
		{"answered below the gap", true, gapEnd, gapEnd, false, true},
		{"no gap", false, 0, gapEnd, false, false},
		{"not deleted", false, gapEnd, 0, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(Config{Seed: 1})
			log := newModel(&topic{}, 0, 0, true)
			p := &producer{w: w, part: log, idempotent: true, pid: 7}
			w.producers = append(w.producers, p)
			batch := func(base record.Offset) record.Batch {
				b := record.Builder{Producer: &record.Producer{ID: p.pid}}
				for range gapEnd {
					b.Add(startMs, nil, []byte("value"))
				}
				built, err := b.Build(base)
				if err != nil {
					t.Fatal(err)
				}
				return built
			}
			log.referenceLog.tell(w, log, batch(0))
			log.logStart = c.logStart
			p.queue = []*queuedBatch{{batch: batch(0), answered: c.answered}}
			log.cut(w, c.gapEnd, c.logStart, gapEnd, nil)
			if w.failed() || log.lostPIDs[p.pid] != c.lost {
				t.Fatalf("sequence error allowed: %t, want %t; %v", log.lostPIDs[p.pid], c.lost, w.violations)
			}
			log.referenceLog.tell(w, log, batch(gapEnd))
			if w.failed() == c.twice {
				t.Fatalf("duplicate allowed: %t, want %t", !w.failed(), c.twice)
			}
		})
	}
}
