package verify

import (
	"fmt"
	"testing"

	"tidewater/iceberg/icebergtest"
	"tidewater/internal/record"
)

// copyRows sends the rows of a snapshot. kind is its source.snapshot.
func (d *database) copyRows(table, kind string, lsn int, ids ...int) {
	for _, id := range ids {
		d.sent++
		d.parts[id%len(d.parts)].Append(icebergtest.Rec{Time: d.sent, Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: fmt.Appendf(nil,
			`{"op":"r","after":{"id":%d},"source":{"db":"d","table":%q,"snapshot":%q,"lsn":%d,"ts_ms":1}}`, id, table, kind, lsn)})
	}
}

func TestRowThatASnapshotLacksCountsUntilItIsDeleted(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 2)
	c := d.committer()
	d.copyRows("a", "true", 10, 1, 2, 3)
	d.deviates(c, "")
	d.copyRows("a", "true", 20, 1, 2, 3) // Connect has restarted
	d.send(insert("a", 4, 15, 2))        // its transaction began before the snapshot
	d.copyRows("a", "incremental", 30, 1)
	d.copyRows("b", "true", 40, 9)
	d.deviates(c, "")
	d.copyRows("a", "true", 50, 1, 2)
	d.deviates(c, "stale_rows=2!")
	d.send(sourceEvent{id: 3})
	d.deviates(d.committer(), "stale_rows=1!")
	d.send(sourceEvent{id: 4})
	d.deviates(d.committer(), "")
}

func TestRowThatArrivesAfterALaterSnapshotCounts(t *testing.T) {
	d := newDatabase(t, 0, "plain JSON", 2)
	c := d.committer()
	d.copyRows("a", "true", 10, 1, 2)
	d.copyRows("a", "last", 20, 2)
	d.ends = []record.Offset{2, 0}
	d.deviates(c, "")
	d.ends = nil
	d.deviates(c, "stale_rows=1!")
}
