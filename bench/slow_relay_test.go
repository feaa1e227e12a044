package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The ledger finds each way in which a log can differ from what clients were promised.
func TestLedgerFindsWrongData(t *testing.T) {
	l := &ledger{}
	plain, committed, aborted := l.add(2, false, false), l.add(ledgerPartitions, true, false), l.add(ledgerPartitions, true, true)
	l.ack(plain...)
	l.ack(committed...)
	moved, changed := *plain[0], *plain[0]
	moved.Offset++
	changed.Value = append(slices.Clone(changed.Value[:recordBytes-1]), 0xff)
	for name, c := range map[string]struct {
		log        []*kgo.Record
		lost, torn int
		fault      string
	}{
		"complete":               {log: slices.Concat(plain, committed)},
		"a record is lost":       {log: slices.Concat(plain[1:], committed), lost: 1},
		"a transaction is lost":  {log: plain, lost: ledgerPartitions},
		"a transaction is torn":  {log: slices.Concat(plain, committed[1:]), lost: 1, torn: 1},
		"a record is doubled":    {log: slices.Concat(plain, plain), fault: "doubled"},
		"a record is moved":      {log: []*kgo.Record{&moved}, fault: "was acked at"},
		"a record is changed":    {log: []*kgo.Record{&changed}, fault: "never sent"},
		"an abort is not hidden": {log: aborted, fault: "aborted"},
	} {
		a, err := l.compare(c.log)
		if (err != nil) != (c.fault != "") || err != nil && !strings.Contains(err.Error(), c.fault) || a.lost != c.lost || len(a.torn) != c.torn {
			t.Errorf("%s: %d lost, %d torn, %v", name, a.lost, len(a.torn), err)
		}
	}
}

// The relay passes 200 MB/s in all, and an idle time earns little credit.
func TestSlowRelayKeepsItsRate(t *testing.T) {
	var r slowRelay
	now := time.Unix(1000, 0)
	for range 2 {
		r.reserve(now, slowBytesPerSecond/2)
		if wait := r.reserve(now, slowBytesPerSecond/2); wait != time.Second-slowCredit {
			t.Errorf("the bytes of one second wait %s", wait)
		}
		now = now.Add(time.Hour)
	}
}
