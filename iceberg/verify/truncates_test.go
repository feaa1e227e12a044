package verify

import (
	"math"
	"strings"
	"testing"
	"time"

	"tidewater/iceberg/snapshot"
)

func rowOf(id int64) sourceRow { return sourceRow{ID: id, Doc: "a", Numbers: []int64{1}} }

func insert(table string, id, lsn, millis int64) sourceEvent {
	return sourceEvent{op: "c", table: table, id: id, after: new(rowOf(id)), lsn: lsn, millis: millis}
}

// Two source tables share a topic, with positions and without.
func TestTruncateEndsOnlyItsSourceTable(t *testing.T) {
	for encoding, step := range map[string]int64{"Avro": 1, "JSON with schema": 1, "plain JSON": 0} {
		d := newDatabase(t, 0, encoding, 1)
		d.send(insert("eu", 1, step, 1))
		d.send(insert("us", 2, 2*step, 2))
		d.drain(d.committer())
		d.send(insert("eu", 3, 3*step, 3))
		d.send(insert("us", 4, 4*step, 4))
		d.send(sourceEvent{op: "t", table: "us", lsn: 7 * step, millis: 7})
		d.drain(d.committer())
		if d.send(insert("eu", 5, 5*step, 5)); step > 0 {
			d.send(insert("us", 6, 6, 6)) // it comes late
		}
		d.deviates(d.committer(), "unsure_truncates=1!") // eu may be an earlier name of us
		d.check(rowOf(1), rowOf(3), rowOf(5))
	}
}

// A snapshot copies a row from a partitioned table, and again from its partition. A truncate of the
// partition leaves no row, wherever the rounds end.
func TestTruncateOfARowThatWasCopiedTwice(t *testing.T) {
	for ends := range 4 {
		d := newDatabase(t, 0, "plain JSON", 1)
		c := d.committer()
		for i, table := range []string{"all", "eu"} {
			if d.send(sourceEvent{op: "r", table: table, id: 1, after: new(rowOf(1)), lsn: 1, millis: 1}); ends&(1<<i) != 0 {
				d.drain(c)
			}
		}
		d.send(sourceEvent{op: "t", table: "eu", lsn: 2, millis: 2})
		d.drain(c)
		d.check()
	}
}

// A truncate has the highest position and time. Later events are skipped and reported, until an
// operator resets the positions.
func TestSkippedEventsEndWithAReset(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 2)
	d.useWorkers()
	c, later := d.committer(), time.Now().Add(time.Hour).UnixMilli()
	d.send(insert("eu", 1, 100, 1))
	d.send(insert("us", 9, 101, 1))
	d.send(sourceEvent{op: "t", table: "us", lsn: math.MaxInt64, millis: math.MaxInt64})
	d.send(insert("us", 2, 2, later))
	d.deviates(c, "skipped_events=1! unsure_truncates=1!")
	d.send(insert("us", 3, 3, later))
	d.deviates(c, "skipped_events=2! unsure_truncates=1!")
	d.resolve(c, snapshot.ResetPositions)
	d.send(insert("us", 4, 4, later))
	d.deviates(d.committer(), "skipped_events=2! unsure_truncates=1!")
	d.check(rowOf(1), rowOf(4))
	// A truncate also ends the rows from before the reset, whose positions are higher.
	d.send(sourceEvent{op: "t", table: "eu", lsn: 5, millis: later})
	d.deviates(d.committer(), "skipped_events=2! unsure_truncates=1!")
	d.check(rowOf(4))
	d.send(sourceEvent{op: "t", table: "us", lsn: 6, millis: later})
	d.deviates(d.committer(), "unsure_truncates=1!")
}

func TestSkippedEventsEndWithANewerTruncate(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 2)
	d.send(insert("us", 1, 1, 1))
	d.send(sourceEvent{op: "t", table: "us", lsn: 100, millis: 10})
	d.send(insert("us", 2, 2, 30))
	d.deviates(d.committer(), "skipped_events=1!")
	d.send(sourceEvent{op: "t", table: "us", lsn: 101, millis: 20}) // its time proves nothing
	c := d.committer()
	d.deviates(c, "skipped_events=1!")
	d.resolve(c, snapshot.AcceptDeviations)
	d.send(sourceEvent{op: "t", table: "us", lsn: 102, millis: 40})
	d.send(insert("us", 3, 3, 50))
	d.deviates(d.committer(), "skipped_events=1!")
	d.send(sourceEvent{op: "t", table: "us", lsn: 103, millis: 60})
	d.deviates(d.committer(), "")
}

// Each word is an event: its op and its source table. Table b may be table a under another name,
// or its parent.
func TestTruncateThatLeavesRowsOfAnotherNameIsReportedOnce(t *testing.T) {
	const reported = "unsure_truncates=1!"
	for name, c := range map[string]struct{ events, want string }{
		"renamed and back":          {"ra cb cb ca ta ca ta", reported},
		"truncated at once":         {"ca ub ta", reported},
		"only inserts":              {"ra cb ta", reported},
		"copied from the parent":    {"ra rb ta", reported},
		"renamed several times":     {"ra cb ca cb ca cb ca ta", reported},
		"one name":                  {"ra ca ta ca ta", ""},
		"renamed afterwards":        {"ra ta cb", ""},
		"no rows of the other name": {"cb tb ca ta", ""},
	} {
		for _, oneRound := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				d := newDatabase(t, 0, "plain JSON", 1)
				for _, word := range strings.Fields(c.events) {
					at := d.sent + 1
					e := insert(word[1:], at, at, at)
					if e.op = word[:1]; e.op == "t" {
						e.id, e.after = 0, nil
					}
					if d.send(e); !oneRound {
						d.drain(d.committer())
					}
				}
				d.deviates(d.committer(), c.want)
			})
		}
	}
}

func TestAcceptedStopDoesNotHideAnUnsureTruncate(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	const event = `{"op":"c","after":{"n":1},"source":{"db":"d","table":"orders","lsn":1,"ts_ms":1}}`
	d.put(`{"at":"2026-03-05T10:15:00.5Z"}`, event)
	d.drain(d.committer())
	d.put(`{"at":"2026-03-05T10:15:00.70Z"}`, event)
	d.send(sourceEvent{op: "t", table: "sales", lsn: 2, millis: 2})
	d.accept(d.stops("has texts"))
	d.deviates(d.committer(), "unsure_truncates=1!")
}

// The partition with the rows of the other name lags behind the truncate.
func TestRenameIsReportedAfterItsTruncate(t *testing.T) {
	for _, at := range []int64{1, 3} { // before the first event of orders, and in its pause
		d := newDatabase(t, 0, "plain JSON", 2)
		d.send(insert("orders", 2, 2, 2))
		d.send(insert("orders", 4, 4, 4))
		d.send(sourceEvent{op: "t", table: "orders", lsn: 5, millis: 5})
		d.deviates(d.committer(), "")
		for range 2 { // Connect repeats the event
			d.send(insert("sales", 1, at, at))
			d.deviates(d.committer(), "unsure_truncates=1!")
		}
	}
}

func TestTruncateIsReportedAgainForNewRowsOfAnotherName(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	for _, want := range []string{"unsure_truncates=1!", "unsure_truncates=2!"} {
		at := d.sent + 1
		d.send(insert("sales", at, at, at))
		d.send(sourceEvent{op: "t", table: "orders", lsn: at + 1, millis: at + 1})
		d.deviates(d.committer(), want)
	}
}

// A truncate of a partitioned table has an event for each partition, all at one position.
func TestTruncateOfAllSourceTablesIsNotReported(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 1)
	for i, table := range []string{"eu", "us"} {
		d.send(insert(table, int64(i+1), 1, 1))
		d.send(sourceEvent{op: "t", table: table, lsn: 2, millis: 2})
		d.send(insert(table, int64(i+1), 3, 2))
	}
	d.deviates(d.committer(), "")
}
