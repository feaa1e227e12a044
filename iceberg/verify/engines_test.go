package verify

import (
	"errors"
	"fmt"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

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
		c := d.committer()
		for _, key := range []string{"c", "c", "a"} {
			d.update(key, `{"doc":"`+unavailable+`"}`)
			d.drain(c)
			d.has("doc", "a", "b", "c", "d")
		}
	}
}

// insertAt adds a row for each key, as an engine does. Its column doc has the key.
func (d *database) insertAt(offset record.Offset, keys ...string) {
	d.t.Helper()
	ctx := d.t.Context()
	cfg := &snapshot.Config{Catalog: d.catalog, FS: d.fs, Owner: snapshot.Owner{Topic: topicID, Incarnation: 1}, Now: time.Now, Random: d.random}
	table := cfg.Table(ident())
	if err := errors.Join(table.Load(ctx), table.ChooseSpec(ctx)); err != nil {
		d.t.Fatal(err)
	}
	request := translate.Request{Table: table.Target(), Mode: d.topic.Mode, RangeBytesMax: 1 << 20}
	result, err := translate.New(translate.Config{FS: d.fs, Name: cfg.NewName}).Retry(ctx, request, func(add translate.AddFunc) error {
		for _, key := range keys {
			if _, err := add(0, &record.Record{Offset: offset, Key: []byte(key), Value: fmt.Appendf(nil, `{"doc":%q}`, key)}); err != nil {
				return err
			}
		}
		return nil
	})
	insert := table.NewOverwrite()
	insert.Added = result.Files
	if err := errors.Join(err, insert.CommitAsEngine(ctx, icetable.OpAppend)); err != nil {
		d.t.Fatal(err)
	}
}
