package commit

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/scan"
)

// deleteEqual has an engine write an equality delete that compares some columns with rows in JSON.
func (w *world) deleteEqual(rows string, names ...string) {
	w.t.Helper()
	sc := w.load(ident()).CurrentSchema()
	var ids []int
	for _, name := range names {
		f, _ := sc.FindFieldByName(name)
		ids = append(ids, f.ID)
	}
	w.engine(func(tx *icetable.Transaction) error {
		selected, err := sc.Select(true, names...)
		if err != nil {
			return err
		}
		columns, err := icetable.SchemaToArrowSchema(selected, nil, true, false)
		if err != nil {
			return err
		}
		batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, columns, strings.NewReader(rows))
		if err != nil {
			return err
		}
		files, err := tx.WriteEqualityDeletes(w.t.Context(), ids, func(yield func(arrow.RecordBatch, error) bool) { yield(batch, nil) })
		if err != nil {
			return err
		}
		return tx.NewRowDelta(nil).AddDeletes(files...).Commit(w.t.Context())
	})
}

// The broker's own reader returns the same rows and values as the library's scan, with deletes by
// position and by values, with nulls, and with rows that came after a delete.
func TestPartsHaveTheRowsOfTheLibrarysScan(t *testing.T) {
	for _, spec := range []string{"()", "(carrier)"} {
		w := newWorld(t, 1, true)
		w.real, w.clock, w.topic.PartitionSpec = true, time.Now(), spec
		write := func() {
			for i := range 12 {
				flight := []string{"", `"flight": 1,`, `"flight": 2,`}[i%3]
				w.parts[0].AppendValues(fmt.Sprintf(`{"carrier": "%s", %s "delay": %d}`, []string{"UA", "AA"}[i%2], flight, i))
			}
			w.drain(w.committer())
		}
		write()
		w.delete(ice.NewOr(offsetIs(3), offsetIs(6)))
		w.deleteEqual(`[{"carrier": "UA", "flight": null}, {"carrier": "AA", "flight": 2}]`, "carrier", "flight")
		w.deleteEqual(`[{"carrier": "AA", "flight": 1}]`, "carrier", "flight")
		write()

		table := scan.At(w.fs(), ident(), w.load(ident()))
		var got, library []string
		var offsets []int
		add := func(rows []string, b arrow.RecordBatch) []string {
			for i := range int(b.NumRows()) {
				row := ""
				for _, column := range b.Columns() {
					row += "|" + column.ValueStr(i)
				}
				rows = append(rows, row)
			}
			return rows
		}
		parts, err := table.Parts(t.Context())
		for _, p := range parts {
			if err == nil {
				err = table.ReadPart(t.Context(), p, nil, func(b arrow.RecordBatch) error { got = add(got, b); return nil })
			}
		}
		if err == nil {
			err = table.Batches(t.Context(), nil, nil, func(_ string, b arrow.RecordBatch) error { library = add(library, b); return nil })
		}
		if err == nil {
			err = table.OffsetsBetween(t.Context(), 0, 1, 14, func(offset int64) { offsets = append(offsets, int(offset)) })
		}
		if slices.Sort(offsets); err != nil || !slices.Equal(offsets, []int{2, 4, 8, 9, 10, 12, 13}) {
			t.Fatalf("spec %s: the offsets are %v: %v", spec, offsets, err)
		}
		slices.Sort(got)
		w.equal("the parts", got, library)
	}
}
