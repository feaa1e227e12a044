package commit

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/schema"
	"tidewater/internal/record"
)

func (w *world) truncate(ends map[int32]record.Offset) error {
	cfg := w.config()
	x := Truncation{Catalog: cfg.Catalog, FS: cfg.FS, Ident: cfg.Ident, Owner: cfg.Owner, Ends: ends, Now: cfg.Now, Random: cfg.Random}
	return x.Run(w.t.Context())
}

// texts returns all rows of the table as text, sorted.
func (w *world) texts() (out []string) {
	w.t.Helper()
	table, err := scan.Open(w.t.Context(), w.tables(), w.fs(), ident())
	if err == nil {
		err = table.Rows(w.t.Context(), nil, nil, 1000, func(_ []string, values []*string) error {
			text := ""
			for _, v := range values {
				if text += "|"; v != nil {
					text += *v
				}
			}
			out = append(out, text)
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
	value, err := schema.Compile(`{"type": "object", "properties": {"n": {"type": "number"}, "ok": {"type": "boolean"},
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

// Offsets do not say which rows are meant if the table has rows of an older topic.
func TestSharedTableIsNotTruncated(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("a", "b")
	w.drain(c)
	w.inherit(c)
	w.parts[0].AppendValues("c", "d")
	w.drain(w.committer())
	if err := w.truncate(map[int32]record.Offset{0: 1}); !errors.Is(err, ErrChanged) {
		t.Errorf("the truncation returns %v, want ErrChanged", err)
	}
	w.equal("the table", w.rows(ident()), want(0, 0, 0, 1, 1))
}
