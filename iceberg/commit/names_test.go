package commit

import (
	"context"
	"fmt"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
)

// javaOpens checks what Iceberg's Java library checks when it opens a table: a partition field has
// the name of a column only if that is its source and the transform is identity.
func javaOpens(t *testing.T, meta icetable.Metadata) {
	t.Helper()
	for _, spec := range meta.PartitionSpecs() {
		for _, f := range spec.Fields() {
			column, ok := meta.CurrentSchema().FindFieldByNameCaseInsensitive(f.Name)
			if ok && (column.ID != f.SourceID() || f.Transform != ice.IdentityTransform{}) {
				t.Errorf("partition field %s has the name of column %s, which it is not", f.Name, column.Name)
			}
		}
	}
}

// Fields of values and fields of partition specs never have the same name, whichever comes first:
// the table's own spec, a spec that an engine gives it later, or the column.
func TestColumnsAndPartitionFieldsAreToldApart(t *testing.T) {
	typed := func(names ...string) *columns.Type {
		fields := ""
		for _, name := range names {
			fields += fmt.Sprintf(`, %q: {"type": "string", "format": "date"}`, name)
		}
		v, err := columns.Compile(`{"type": "object", "properties": {"carrier": {"type": "string"}` + fields + `}}`)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	value := `{"carrier": "UA", "ts": "2026-01-01", "ts_month": "2026-01-02", "carrier_bucket": "2026-01-03"}`
	for name, first := range map[string]*columns.Type{"from the start": typed("ts", "ts_month"), "later": typed("ts")} {
		w := newWorld(t, 1, true)
		w.topic = Topic{Mode: mode.JSON{Value: first}, PartitionSpec: "month(ts)"}
		c := w.committer()
		w.parts[0].AppendValues(value)
		w.drain(c)
		javaOpens(t, c.tables.Main.Meta)

		// An engine adds a partition field, and then values get a field of its name.
		meta := c.tables.Main.Meta
		carrier, _ := meta.CurrentSchema().FindFieldByName("carrier")
		spec, err := ice.NewPartitionSpecOpts(ice.WithSpecID(7),
			ice.AddPartitionFieldBySourceID(carrier.ID, "carrier_bucket", ice.BucketTransform{NumBuckets: 4}, meta.CurrentSchema(), nil))
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := w.catalog.CommitTable(context.Background(), ident(), nil,
			[]icetable.Update{icetable.NewAddPartitionSpecUpdate(&spec, false), icetable.NewSetDefaultSpecUpdate(-1)}); err != nil {
			t.Fatal(err)
		}
		c.Configure(Topic{Mode: mode.JSON{Value: typed("ts", "ts_month", "carrier_bucket")}})
		w.parts[0].AppendValues(value)
		w.drain(c)
		javaOpens(t, c.tables.Main.Meta)
		w.equal(name, w.rows(ident()), want(0, 0, 1))
		w.equal(name+", dead letters", w.rows(w.deadIdent()))
		if got := columns.ColumnsOf(c.tables.Main.Meta.CurrentSchema(), typed("ts", "ts_month", "carrier_bucket")); len(got) != 4 {
			t.Errorf("%s: values have columns %v", name, got)
		}
	}
}
