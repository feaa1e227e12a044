package main

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// anomaly is a kind of violation that must not occur in any run. The names are Jepsen's where
// Jepsen has one.
type anomaly string

const (
	lost         anomaly = "lost"                            // an acked or polled record is not in the final log
	duplicate    anomaly = "duplicate"                       // an idempotent producer's record is at two offsets
	inconsistent anomaly = "inconsistent offset"             // two clients saw different records at one offset
	nonMonotonic anomaly = "non-monotonic poll"              // a poll returned an offset that the reader had passed
	skipped      anomaly = "skipped poll"                    // a poll skipped offsets that hold records
	reordered    anomaly = "reordered"                       // a producer's records are not in the order it sent them
	unexpected   anomaly = "unexpected read"                 // no producer sent these bytes
	writeCycle   anomaly = "write cycle (G0)"                // a transaction is ordered after one that began after its commit
	abortedRead  anomaly = "aborted read (G1a)"              // read_committed returned a record that its producer did not commit
	torn         anomaly = "torn transaction"                // only some records of a transaction are committed
	circular     anomaly = "circular information flow (G1c)" // a transaction is ordered after one that began after it was read
	hanging      anomaly = "hanging transaction"             // the last stable offset does not reach the end of the log
	revived      anomaly = "deleted key back"                // a compacted log returns a value that a tombstone deleted
	commitLost   anomaly = "lost commit"                     // a group member started below an acked offset commit
	miscounted   anomaly = "delivery count wrong"            // a share group delivered a record with a wrong delivery count
	highWater    anomaly = "high watermark back"             // the end offset that brokers report decreased
	fatal        anomaly = "producer state lost"             // a broker rejected an idempotent producer's sequence or epoch
	tableDiffers anomaly = "table differs"                   // the Iceberg table differs from the log
	staleLoad    anomaly = "stale load"                      // a load of a table lacked a record that was acked before it
	unmended     anomaly = "rot not mended"                  // the broker did not repair a segment with a flipped bit
	crashed      anomaly = "crash"                           // a broker exited although the harness did not stop it
	stuck        anomaly = "stuck"                           // the cluster did not recover from a fault
)

// anomalies lists all kinds in the order of the report.
var anomalies = []anomaly{lost, duplicate, inconsistent, nonMonotonic, skipped, reordered, unexpected, writeCycle, abortedRead, torn, circular, hanging,
	revived, commitLost, miscounted, highWater, fatal, tableDiffers, staleLoad, unmended, crashed, stuck}

// anomalyEvent is one occurrence of an anomaly.
type anomalyEvent struct {
	At   time.Time `json:"at"`
	Kind anomaly   `json:"kind"`
	What string    `json:"what"`
}

func (f anomalyEvent) String() string {
	return fmt.Sprintf("%s %s: %s", f.At.Format("15:04:05.000"), f.Kind, f.What)
}

// anomalyEventsMax limits how many anomalies are stored with a description. All are counted.
const anomalyEventsMax = 200

const echoEvery = 10 * time.Second

// tally counts the records and anomalies of a whole run. It is safe for concurrent use.
type tally struct {
	now func() time.Time
	// echo, if set, gets anomalies at once: the first ones of each kind, and then one per echoEvery.
	echo func(anomalyEvent)

	acked, polled atomic.Int64 // records

	mu     sync.Mutex
	counts map[anomaly]int
	kept   []anomalyEvent
	echoed map[anomaly]time.Time
}

func newTally(now func() time.Time) *tally {
	return &tally{now: now, counts: map[anomaly]int{}, echoed: map[anomaly]time.Time{}}
}

// report counts an anomaly.
func (t *tally) report(kind anomaly, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[kind]++
	e := anomalyEvent{At: t.now(), Kind: kind, What: fmt.Sprintf(format, args...)}
	first := t.counts[kind] <= printedMax // a flood of one kind must not hide another
	if first || len(t.kept) < anomalyEventsMax {
		t.kept = append(t.kept, e)
	}
	if t.echo != nil && (first || e.At.Sub(t.echoed[kind]) >= echoEvery) {
		t.echoed[kind] = e.At
		t.echo(e)
	}
}

// anomalies returns the count of each kind and the stored descriptions, oldest first.
func (t *tally) anomalies() (map[anomaly]int, []anomalyEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.counts), t.kept
}
