package sql

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// Each query exceeds a limit that holds in every broker.
func TestStreamHasNoLimits(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1}`, `{"n": 2}`)
	w.wantStream("SELECT n FROM t WHERE n IN (2"+strings.Repeat(", 7", TextBytesMax)+")", "2")
	w.wantStream("SELECT n"+strings.Repeat(", n", columnsMax)+" FROM t WHERE n = 1", "1"+strings.Repeat(",1", columnsMax))
}

// Without ORDER BY, rows are passed on while the files are read.
func TestStreamStopsAtTheCallersError(t *testing.T) {
	w := newWorld(t)
	w.fill()
	q, _ := Parse("SELECT n FROM t")
	s, err := q.Stream(w.table())
	w.must(err)
	full := errors.New("the disk is full")
	if err := s.Each(t.Context(), func([]*string) error { return full }); !errors.Is(err, full) || s.e.result.RowGroupsRead != 1 {
		t.Errorf("got %v after %d row groups", err, s.e.result.RowGroupsRead)
	}
}

func TestStreamAppliesWhatEnginesChangeInASchema(t *testing.T) {
	w := newWorld(t)
	w.fields = `"n": {"type": "integer"}, "day": {"type": "string", "format": "date"}`
	w.commit(`{"n": 1, "day": "2026-01-31"}`)
	w.engine(func(tx *icetable.Transaction) error { return tx.UpgradeFormatVersion(3) })
	old := w.table().Metadata.CurrentSchema()
	fields := append(old.Fields(),
		ice.NestedField{ID: 100, Name: "seats", Type: ice.PrimitiveTypes.Int32, InitialDefault: int32(7)},
		ice.NestedField{ID: 101, Name: "exact", Type: ice.PrimitiveTypes.TimestampNs})
	_, _, err := w.catalog.CommitTable(t.Context(), ident, nil,
		[]icetable.Update{icetable.NewAddSchemaUpdate(ice.NewSchema(old.ID+1, fields...)), icetable.NewSetCurrentSchemaUpdate(-1)})
	w.must(err)
	w.wantRefusal("SELECT seats FROM t", roomy, "does not apply defaults")
	w.wantStream("SELECT sum(seats) FROM t WHERE seats IS NOT NULL", "7")
	w.want("SELECT n, exact FROM t", "1,NULL")
}

func TestHeadingsSayWhichTextsAreJSON(t *testing.T) {
	w := newWorld(t)
	w.commit(`{}`)
	for sql, want := range map[string]string{
		"SELECT n, s, ok, at AS place FROM t": "[{n BIGINT true false false} {s VARCHAR false false false} {ok BOOLEAN false false true} " +
			"{place STRUCT(city VARCHAR) false false true}]",
		"SELECT count(at), max(ok), today() d FROM t": "[{count(at) BIGINT true false false} {max(ok) BOOLEAN false false true} {d DATE false true false}]",
	} {
		if r, err := w.run(sql, nil, roomy); err != nil || fmt.Sprint(r.Columns) != want {
			t.Errorf("%s: got %+v, %v", sql, r, err)
		}
	}
}
