package commit

import (
	"fmt"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/scan"
)

// delete has an engine delete rows, merge-on-read as the table's properties say.
func (w *world) delete(filter ice.BooleanExpression) {
	w.t.Helper()
	w.engine(func(tx *icetable.Transaction) error { return tx.Delete(w.t.Context(), filter, nil) })
}

// engine has an engine change the table.
func (w *world) engine(change func(*icetable.Transaction) error) {
	w.t.Helper()
	if err := (icebergtest.Engine{Catalog: w.tables(), FS: w.fs(), Table: ident()}).Change(w.t.Context(), change); err != nil {
		w.t.Fatal(err)
	}
}

// An engine deletes single rows, which it lists in files of their own. They stay deleted while the
// committer goes on, merges manifests, expires snapshots and collects orphans.
func TestRowsThatAnEngineDeletedStayDeleted(t *testing.T) {
	for _, version := range []int{2, 3} {
		t.Run(fmt.Sprint("format ", version), func(t *testing.T) {
			w := newWorld(t, 1, false)
			c := w.committer()
			w.parts[0].AppendValues("a", "b", "c")
			w.drain(c)
			if version > 2 {
				if _, _, err := w.tables().CommitTable(t.Context(), ident(), nil,
					[]icetable.Update{icetable.NewUpgradeFormatVersionUpdate(version)}); err != nil {
					t.Fatal(err)
				}
			}
			c = w.committer()
			w.parts[0].AppendValues("d", "e")
			w.drain(c)
			w.clock = w.clock.Add(time.Minute)
			w.delete(ice.NewOr(ice.EqualTo(ice.Reference(columns.ColumnOffset), int64(1)), ice.EqualTo(ice.Reference(columns.ColumnOffset), int64(3))))
			left := []int{0, 2, 4}
			w.equal("table", w.rows(ident()), want(0, left...))
			for n := range 30 {
				w.clock = w.clock.Add(time.Hour)
				w.parts[0].AppendValues("x")
				w.drain(c)
				left = append(left, 5+n)
			}
			w.clock = w.clock.Add(30 * 24 * time.Hour)
			w.parts[0].AppendValues("x")
			w.drain(c)
			w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true})
			left = append(left, 35)
			w.equal("table", w.rows(ident()), want(0, left...))
			table, err := scan.Open(t.Context(), w.tables(), w.fs(), ident())
			if err != nil {
				t.Fatal(err)
			}
			if _, deletes, err := table.Files(t.Context()); err != nil || !deletes {
				t.Fatalf("the engine wrote no files of deleted rows: %v", err)
			}
			if n, err := table.Count(t.Context(), nil); err != nil || n != int64(len(left)) {
				t.Fatalf("count is %d, want %d: %v", n, len(left), err)
			}
		})
	}
}
