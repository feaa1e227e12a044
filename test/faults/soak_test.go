package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestBacklogHasTheAgeOfTheOldestUnreadRecord(t *testing.T) {
	var end, next int64
	b := &backlog{ends: func() []int64 { return []int64{0, end} }, next: func(int) int64 { return next }}
	for second, step := range []struct{ end, next, age int64 }{{0, 0, 0}, {1, 0, 0}, {2, 0, 1}, {3, 0, 2}, {3, 2, 1}, {3, 3, 0}} {
		end, next = step.end, step.next
		if got := b.age(time.Unix(int64(second), 0)); got != time.Duration(step.age)*time.Second {
			t.Errorf("second %d: the age is %s, want %d s", second, got, step.age)
		}
	}
}

func TestCopyWithADoubledRecordDisagrees(t *testing.T) {
	a := &agreement{tally: newTally(time.Now)}
	a.see("copy", 0, 0, 1)
	a.see("lists", 0, 0, 1)
	a.see("lists", 0, 1, 2)
	a.only(t, "")
	a.see("copy", 0, 1, 1)
	a.only(t, inconsistent)
}

// commitTwo commits a transaction with two records, and returns them.
func commitTwo(l *lists, offset int64) []entry {
	tx := l.begin(1)
	log := []entry{{offset, l.append(tx, 0)}, {offset + 1, l.append(tx, 0)}}
	for _, e := range log {
		l.ack(0, e.offset, e.key)
	}
	l.ask(tx)
	l.commit(tx)
	return log
}

func TestTornTransactionIsFoundBeforeTheEnd(t *testing.T) {
	l := newLists(newTally(time.Now), "lists", 1)
	l.reader("reader", 0).poll(1, commitTwo(l, 0)[1].key)
	l.auditPassed()
	l.only(t, torn)
}

func TestRestoreMayAbortOnlyTheLastTransactions(t *testing.T) {
	for kept, want := range map[int]anomaly{0: lost, 2: "", 3: torn, 4: ""} {
		l := newLists(newTally(time.Now), "lists", 1)
		log, safe := commitTwo(l, 0), l.auditPassed()
		log = append(log, commitTwo(l, 3)...)
		l.allowAborts(safe)
		l.audit([][]entry{log[:kept]})
		l.only(t, want)
	}
}

func TestSecretIsFoundAcrossTwoReads(t *testing.T) {
	path, buffer := filepath.Join(t.TempDir(), "file"), make([]byte, searchBytes)
	for _, at := range []int{0, searchBytes - 1} {
		if err := os.WriteFile(path, []byte(strings.Repeat(" ", at)+secretText), 0o600); err != nil {
			t.Fatal(err)
		}
		if secret, public := searchFile(path, buffer); !secret || public {
			t.Errorf("at byte %d: found the secret: %t, and the public text: %t", at, secret, public)
		}
	}
}

func TestFloodOfOneAnomalyHidesNoOther(t *testing.T) {
	y, echoed := newTally(func() time.Time { return time.Unix(0, 0) }), 0
	y.echo = func(anomalyEvent) { echoed++ }
	for range 2 * anomalyEventsMax {
		y.report(lost, "flood")
	}
	y.report(torn, "one")
	if _, kept := y.anomalies(); kept[len(kept)-1].Kind != torn || echoed != printedMax+1 {
		t.Errorf("the last anomaly is %s, and %d were echoed", kept[len(kept)-1], echoed)
	}
}
