package commit

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/history"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// truncate moves the table and its dead letters back, as Accept does.
func (w *world) truncate(ends map[int32]record.Offset) error {
	cfg := w.config()
	for _, id := range []catalog.Ident{ident(), w.deadIdent()} {
		t := cfg.Table(id)
		err := t.Load(w.t.Context())
		if err == nil {
			err = history.Truncate(w.t.Context(), t, ends)
		}
		if err != nil && !snapshot.NoTable(err) {
			return err
		}
	}
	return nil
}

// texts returns all rows of the table as text, sorted.
func (w *world) texts() (out []string) {
	w.t.Helper()
	table, err := scan.Open(w.t.Context(), w.tables(), w.fs(), ident())
	if err == nil {
		err = table.Batches(w.t.Context(), nil, nil, func(_ string, b arrow.RecordBatch) error {
			for row := range int(b.NumRows()) {
				text := ""
				for _, column := range b.Columns() {
					if text += "|"; column.IsValid(row) {
						text += column.ValueStr(row)
					}
				}
				out = append(out, text)
			}
			return nil
		})
	}
	if err != nil {
		w.t.Fatal(err)
	}
	slices.Sort(out)
	return out
}

// A truncation removes the rows from an offset on, also from the middle of a merged file, and from
// the dead letters. The other rows keep their values, and the committer continues there.
func TestTruncatedTableContinues(t *testing.T) {
	w := newWorld(t, 2, true)
	value, err := columns.Compile(`{"type": "object", "properties": {"n": {"type": "number"}, "ok": {"type": "boolean"},
		"tags": {"type": "array", "items": {"type": "string"}}}}`)
	if err != nil {
		t.Fatal(err)
	}
	w.topic.Mode, w.merges = mode.JSON{Value: value}, 4
	c := w.committer()
	for n := range 5 {
		for _, p := range w.parts {
			p.AppendValues(fmt.Sprintf(`{"n": %d, "tags": ["a", "b%d"]}`, n, n), `{"ok": true, "tags": []}`, "bad")
		}
		w.drain(c)
	}
	texts, letters := w.texts(), w.rows(w.deadIdent())
	for range 2 { // the second run changes nothing
		if err := w.truncate(map[int32]record.Offset{0: 4, 1: 99}); err != nil {
			t.Fatal(err)
		}
		w.equal("the table", w.rows(ident()), want(0, 0, 1, 3), want(1, 0, 1, 3, 4, 6, 7, 9, 10, 12, 13))
		w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 2), want(1, 2, 5, 8, 11, 14))
	}
	w.drain(w.committer())
	w.equal("the table", w.texts(), texts)
	w.equal("the dead letters", w.rows(w.deadIdent()), letters)
}

// clone returns a world with the same logs and a copy of the bucket, which has our own catalog.
func (w *world) clone() *world {
	c, ctx := *w, w.t.Context()
	c.mem = objstore.NewMem(func() time.Time { return c.clock })
	c.store = &objstore.Fault{Store: c.mem}
	page, err := w.mem.List(ctx, "", "", 0)
	for _, o := range page.Objects {
		body, errGet := w.mem.Get(ctx, o.Key, 0, -1)
		err = errors.Join(err, errGet, c.mem.Put(ctx, o.Key, body))
	}
	if err != nil || page.More {
		w.t.Fatalf("copy %d objects: %v", len(page.Objects), err)
	}
	return &c
}

// A broker crashes before or after one of the writes with which it truncates a table and its dead
// letters, through our own catalog. Shows that each table has all of its old rows or exactly the
// new ones, and that the tables match the log in the end, with or without a second truncation.
func TestTruncationSurvivesACrashAtEveryWrite(t *testing.T) {
	ends := map[int32]record.Offset{0: 4, 1: 2}
	before := [][]string{slices.Concat(want(0, 0, 1, 3, 4, 6, 7), want(1, 0, 1, 3, 4, 6, 7)), slices.Concat(want(0, 2, 5, 8), want(1, 2, 5, 8))}
	after := [][]string{slices.Concat(want(0, 0, 1, 3), want(1, 0, 1)), want(0, 2)}
	full := newWorld(t, 2, true)
	full.real = true
	c := full.committer()
	for range 3 {
		for _, p := range full.parts {
			p.AppendValues(`{"carrier": "UA"}`, `{"carrier": "AA"}`, "bad")
		}
		full.drain(c)
	}
	// Each point is tried twice. A short run takes every fifth of these tries.
	step := 1
	if testing.Short() {
		step = 5
	}
	for n := 0; ; n += step {
		point, again, passed := 1+n/2, n%2 == 0, 0
		w := full.clone()
		w.store.Before = func(call objstore.Call) {
			if !call.Write() {
				return
			}
			if passed++; passed == point {
				panic(crash{})
			}
		}
		w.store.After = w.store.Before
		w.owner.Incarnation++
		var err error
		crashed := until(func() { err = w.truncate(ends) })
		w.store.Before, w.store.After = nil, nil
		check := func(when string, wants ...[][]string) {
			for i, id := range []catalog.Ident{ident(), w.deadIdent()} {
				got := w.rows(id)
				if err != nil || !slices.ContainsFunc(wants, func(rows [][]string) bool { return slices.Equal(got, rows[i]) }) {
					t.Fatalf("crash point %d, %s: %s has %v, error %v", point, when, id, got, err)
				}
			}
		}
		check("after the crash", before, after)
		if w.owner.Incarnation++; again {
			err = w.truncate(ends)
			check("after the second truncation", after)
		}
		w.drain(w.committer())
		check("after the next commits", before)
		if !crashed {
			t.Logf("crash points: %d", min(passed, n/step))
			return
		}
	}
}
