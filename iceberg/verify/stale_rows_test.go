package verify

import (
	"fmt"
	"strings"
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

// Key 2 is deleted in partition 1, and the table reads an older record in partition 0 later.
func TestDeletedKeyThatMayHaveReturnedIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		// first and late are the keys in partition 0.
		first, late     int64
		grows, restarts bool
		want            string
	}{
		"the key has moved":   {2, 2, false, true, "unsure_deletes=1!"},
		"a new partition":     {4, 2, true, true, "unsure_deletes=1!"},
		"the index remembers": {2, 2, false, false, ""},
		"another key":         {2, 6, false, false, ""},
		"no key has moved":    {4, 6, false, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDatabase(t, 0, "plain JSON", 2)
			parts := d.parts
			if c.grows {
				d.parts = parts[:1]
			}
			d.send(insert("a", c.first, 1, 1))
			d.drain(d.committer())
			d.send(insert("a", c.late, 2, 2))
			d.sendTo(parts[1], sourceEvent{id: 2})
			d.parts, d.ends = parts, []record.Offset{1, 1}
			committer := d.committer()
			d.deviates(committer, "")
			if d.ends = nil; c.restarts {
				committer = d.committer()
			}
			d.send(insert("a", 8, 3, 3)) // it is newer than the delete
			d.deviates(committer, c.want)
		})
	}
}

// The events of MongoDB have no position. Each word is an op and an id.
func TestDocumentThatASnapshotLacksCounts(t *testing.T) {
	for events, want := range map[string]string{"r1 r2 c3 u2": "", "r1 r2 c3 c4 r1 r2 r3 r4 u2": "", "r1 r2 c3 c4 r1 r2 r4 u2": "stale_rows=1!"} {
		d := newDatabase(t, 0, "", 2)
		for word := range strings.FieldsSeq(events) {
			d.sent++
			d.parts[word[1]%2].Append(icebergtest.Rec{Time: d.sent, Key: fmt.Appendf(nil, `{"id":"%c"}`, word[1]), Value: fmt.Appendf(nil,
				`{"op":"%c","after":"{\"_id\": %c}","source":{"collection":"a","snapshot":"%t"}}`, word[0], word[1], word[0] == 'r')})
		}
		d.deviates(d.committer(), want)
	}
}
