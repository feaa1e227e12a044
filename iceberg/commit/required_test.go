package commit

import (
	"slices"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
)

// An engine makes a column required and an identifier. Then a record has no value for it.
func TestNullsReachAColumnThatAnEngineMadeRequired(t *testing.T) {
	for _, name := range []string{columns.ColumnTimestamp, columns.ColumnKey, columns.ColumnValue, "carrier"} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, name == "carrier")
			w.topic.PartitionSpec = "year(kafka_timestamp)"
			full := icebergtest.Rec{Time: 1, Key: []byte("a"), Value: []byte(`{"carrier": "AA"}`)}
			w.parts[0].Append(full)
			c := w.committer()
			w.drain(c)

			sc := w.load(ident()).CurrentSchema()
			fields := sc.Fields()
			at := slices.IndexFunc(fields, func(f ice.NestedField) bool { return f.Name == name })
			fields[at].Required = true
			strict := ice.NewSchemaWithIdentifiers(sc.ID+1, []int{fields[at].ID}, fields...)
			w.update(icetable.NewAddSchemaUpdate(strict), icetable.NewSetCurrentSchemaUpdate(-1))
			if back := setSchema(w.load(ident()), sc); back[0].Action() != icetable.UpdateSetCurrentSchema {
				t.Errorf("the way back to the first schema begins with %s", back[0].Action())
			}

			w.parts[0].Append(icebergtest.Rec{Time: -1}, full)
			w.drain(c) // it has not seen the engine's commit
			w.equal("the table", w.rows(ident()), want(0, 0, 1, 2))
			// The Iceberg specification allows only required columns as identifier fields.
			sc = w.load(ident()).CurrentSchema()
			if f, _ := sc.FindFieldByName(name); f.Required || len(sc.IdentifierFieldIDs) > 0 {
				t.Errorf("the column is %v, and the identifier fields are %v", f, sc.IdentifierFieldIDs)
			}
		})
	}
}
