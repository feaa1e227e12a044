package verify

import (
	"errors"
	"fmt"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// A user comments on all columns, before and after a retyping. The table then goes back to the
// files with whole numbers.
func TestCommentsChangeNoRow(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.topic.Upsert = nil
	d.put("", `{"price":10,"_deleted":false}`)
	d.drain(d.committer())
	before := snapshot.Head(d.open().Metadata)
	d.alter(func(f *ice.NestedField) { f.Doc = "mine" })
	d.put("", `{"price":10.5,"_deleted":true}`)
	d.deviates(d.committer(), "")
	d.alter(func(f *ice.NestedField) {
		if f.Doc != "mine" {
			t.Errorf("column %s has the comment %q", f.Name, f.Doc)
		}
		f.Doc = `the values' field "other"`
	})
	d.asEngine(moveMain(before))
	c := d.committer()
	d.resolve(c, snapshot.Retranslate)
	d.deviates(c, "")
	d.has("price", "10", "10.5")
	if d.has("_deleted__boolean", "false", "true"); !d.report().OK() {
		t.Error(d.report())
	}
}

// An engine inserts rows with one offset: an invalid one, that of a row, or that of a later record.
func TestRecordReplacesOnlyTheRowOfItsKey(t *testing.T) {
	for _, offset := range []record.Offset{-1, 0, 1} {
		d := newDatabase(t, 0, "", 1)
		d.topic.PartitionSpec, d.topic.Mode = "", compiled(t, `{"type": "object", "properties": {"doc": {"type": "string"}}}`)
		d.update("a", `{"doc":"a"}`)
		d.drain(d.committer())
		d.insertAt(offset, "b", "c", "d")
		d.acceptEdits()
		c := d.committer()
		for _, key := range []string{"c", "c", "a"} {
			d.update(key, `{"doc":"`+unavailable+`"}`)
			d.drain(c)
			d.has("doc", "a", "b", "c", "d")
		}
	}
}

// An engine writes a row again, compacts the table, and perhaps expires the snapshot in between.
func TestEditOfTheBrokersColumnsIsReported(t *testing.T) {
	const edited = "edited_rows=1"
	for name, c := range map[string]struct {
		edit      func(*record.Record)
		partition int32
		appends   bool
		want      string
	}{
		"own column": {edit: func(r *record.Record) { r.Value = []byte(`{"n":2}`) }},
		"key":        {edit: func(r *record.Record) { r.Key = []byte("b") }, want: edited},
		"timestamp":  {edit: func(r *record.Record) { r.Timestamp++ }, want: edited},
		"offset":     {edit: func(r *record.Record) { r.Offset = -1 }, want: edited},
		"headers":    {edit: func(r *record.Record) { r.Headers = []record.Header{{Key: "h"}} }, want: edited},
		"overflow":   {edit: func(r *record.Record) { r.Value = []byte(`{"n":99999999999999999999}`) }, want: edited + " inexact_rows=1!"},
		"partition":  {partition: 1, want: edited},
		"copy":       {appends: true, want: edited},
	} {
		for _, expires := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", expires), func(t *testing.T) {
				d := newDatabase(t, 0, "", 1)
				d.topic.PartitionSpec, d.topic.Mode = "", compiled(t, `{"type": "object", "properties": {"n": {"type": "integer"}}}`)
				d.update("a", `{"n":1}`)
				d.drain(d.committer())
				rows := []record.Record{{Timestamp: d.sent, Key: []byte("a"), Value: []byte(`{"n":1}`)}}
				if c.edit != nil {
					c.edit(&rows[0])
				}
				if c.appends {
					d.writeRows(icetable.OpAppend, c.partition, rows...)
					rows = append(rows, rows[0])
				} else {
					d.writeRows(icetable.OpOverwrite, c.partition, rows...)
				}
				between := snapshot.Head(d.open().Metadata)
				if d.writeRows(icetable.OpReplace, c.partition, rows...); expires {
					d.asEngine(icetable.NewRemoveSnapshotsUpdate([]int64{between}, false))
				}
				if c.want != "" {
					d.acceptEdits()
				}
				for range 2 { // a restart counts nothing again
					d.deviates(d.committer(), c.want)
				}
			})
		}
	}
}

// acceptEdits expects that the table stops, and lets it continue.
func (d *database) acceptEdits() {
	d.t.Helper()
	c := d.committer()
	if _, err := c.RunOnce(d.t.Context()); !errors.Is(err, snapshot.ErrStopped) {
		d.t.Fatalf("the round returns %v", err)
	}
	d.resolve(c, snapshot.AcceptEdits)
}

// insertAt adds a row for each key, as an engine does. Its column doc has the key.
func (d *database) insertAt(offset record.Offset, keys ...string) {
	d.t.Helper()
	var rows []record.Record
	for _, key := range keys {
		rows = append(rows, record.Record{Offset: offset, Key: []byte(key), Value: fmt.Appendf(nil, `{"doc":%q}`, key)})
	}
	d.writeRows(icetable.OpAppend, 0, rows...)
}

// writeRows commits rows as an engine does. Unless it appends them, they replace all others.
func (d *database) writeRows(operation icetable.Operation, partition int32, rows ...record.Record) {
	d.t.Helper()
	ctx := d.t.Context()
	cfg := &snapshot.Config{Catalog: d.catalog, FS: d.fs, Owner: snapshot.Owner{Topic: topicID, Incarnation: 1}, Now: time.Now, Random: d.random}
	table := cfg.Table(ident())
	if err := errors.Join(table.Load(ctx), table.ChooseSpec(ctx)); err != nil {
		d.t.Fatal(err)
	}
	request := translate.Request{Table: table.Target(), Mode: d.topic.Mode, RangeBytesMax: 1 << 20}
	name := func() string { return "engine-" + cfg.NewName() }
	var records []translate.Packed
	for i := range rows {
		records = append(records, translate.Pack(partition, &rows[i]))
	}
	result, _, err := translate.New(translate.Config{FS: d.fs, Name: name}).Retry(ctx, request, records)
	insert := table.NewOverwrite()
	insert.Added = result.Files
	if err == nil && operation != icetable.OpAppend {
		err = table.Rows().EachPart(ctx, func(part *scan.Part) error { insert.Replaced[part.FilePath()] = true; return nil })
	}
	s, errSnapshot := insert.Snapshot(ctx, operation, table.Offsets)
	if err := errors.Join(err, errSnapshot); err != nil {
		d.t.Fatal(err)
	}
	s.Summary.Properties[catalog.SummaryEngine] = "true"
	d.asEngine(table.Advance(s)...)
}
