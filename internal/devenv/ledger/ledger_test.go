package ledger

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The ledger finds each way in which a log can differ from what clients were promised.
func TestLedgerFindsWrongData(t *testing.T) {
	const partitions, valueBytes = 6, 64
	l := New("t", partitions, valueBytes)
	plain, committed, aborted := l.Add(2), l.AddTransaction(false), l.AddTransaction(true)
	l.Ack(plain...)
	l.Ack(committed...)
	moved, changed := *plain[0], *plain[0]
	moved.Offset++
	changed.Value = append(slices.Clone(changed.Value[:valueBytes-1]), 0xff)
	for name, c := range map[string]struct {
		log        []*kgo.Record
		lost, torn int
		fault      string
	}{
		"complete":               {log: slices.Concat(plain, committed)},
		"a record is lost":       {log: slices.Concat(plain[1:], committed), lost: 1},
		"a transaction is lost":  {log: plain, lost: partitions},
		"a transaction is torn":  {log: slices.Concat(plain, committed[1:]), lost: 1, torn: 1},
		"a record is doubled":    {log: slices.Concat(plain, plain), fault: "doubled"},
		"a record is moved":      {log: []*kgo.Record{&moved}, fault: "was acked at"},
		"a record is changed":    {log: []*kgo.Record{&changed}, fault: "never sent"},
		"an abort is not hidden": {log: aborted, fault: "aborted"},
	} {
		a, err := l.Compare(c.log, time.Now())
		if (err != nil) != (c.fault != "") || err != nil && !strings.Contains(err.Error(), c.fault) || a.Lost != c.lost || len(a.Torn) != c.torn {
			t.Errorf("%s: %d lost, %d torn, %v", name, a.Lost, len(a.Torn), err)
		}
	}
}

// A record that is acked while a reader is on its way is not lost, and a replay may move a record.
func TestLaterAcksAndReplaysAreAllowed(t *testing.T) {
	l := New("t", 1, 8)
	l.AnyOffset = true
	records := l.Add(2)
	l.Ack(records...)
	records[0].Offset++
	for upTo, lost := range map[time.Time]int{time.Now(): 1, time.Now().Add(-time.Hour): 0} {
		if a, err := l.Compare(records[:1], upTo); err != nil || a.Lost != lost {
			t.Errorf("%d lost, %v; want %d", a.Lost, err, lost)
		}
	}
}
