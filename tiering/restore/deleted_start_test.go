package restore_test

import (
	"testing"

	"tidewater/internal/logio"
	"tidewater/tiering/archive/archivetest"
)

// A user deletes the first records of an open transaction before a segment has them. The restore
// keeps the other records, and still knows when the transaction began.
func TestRestoreDatesATransactionWithoutItsFirstRecords(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Logs[0].Open = []logio.OpenTransaction{{ProducerID: 1, FirstOffset: 0, Began: 100}}
	for range 4 {
		c.Fill(0, 1)
		c.Step()
	}
	c.Logs[0].Trim(6)
	for range 200 { // the tail objects of the deleted records go
		c.Step()
	}
	p, open := run(t, c, "w").Partitions[0], []logio.ProducerState{{ID: 1, TxnStart: 6}}
	if p.DateOpen(open); p.LogStart != 6 || p.End != 12 || open[0].Began != 100 {
		t.Errorf("the log has the offsets %d to %d, and the transaction began at %d", p.LogStart, p.End, open[0].Began)
	}
}
