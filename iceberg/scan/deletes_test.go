package scan_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/scan"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// engineTable is a table whose files and schemas a test writes by hand, as any engine may.
type engineTable struct {
	t *testing.T
	icebergtest.Engine
	store *objstore.Fault
	files int
}

func (e *engineTable) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

func field(id int, name string, t ice.Type) ice.NestedField {
	return ice.NestedField{ID: id, Name: name, Type: t}
}

func structOf(id int, name string, fields ...ice.NestedField) ice.NestedField {
	return field(id, name, &ice.StructType{FieldList: fields})
}

func required(f ice.NestedField) ice.NestedField {
	f.Required = true
	return f
}

// offsetField is the column by which the tests name rows.
var offsetField = required(field(1, columns.ColumnOffset, ice.PrimitiveTypes.Int64))

func newEngineTable(t *testing.T) *engineTable {
	e := &engineTable{t: t, store: &objstore.Fault{Store: objstore.NewMem(time.Now)}}
	e.Engine = icebergtest.Engine{Catalog: icebergtest.NewCatalog("s3://lake/tables"), FS: tablefs.FS{Store: e.store, Root: "s3://lake"},
		Table: catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "flights"}}
	e.must(e.Catalog.EnsureNamespace(t.Context(), e.Table.Namespace, nil))
	_, err := e.Catalog.CreateTable(t.Context(), catalog.CreateRequest{Ident: e.Table, Schema: ice.NewSchema(0, offsetField)})
	e.must(err)
	return e
}

func (e *engineTable) open() *scan.Table {
	table, err := scan.Open(e.t.Context(), e.Catalog, e.FS, e.Table)
	e.must(err)
	return table
}

// setColumns gives the table a new schema, with the offset and these columns.
func (e *engineTable) setColumns(fields ...ice.NestedField) {
	sc := ice.NewSchema(len(e.open().Metadata.Schemas()), append([]ice.NestedField{offsetField}, fields...)...)
	_, _, err := e.Catalog.CommitTable(e.t.Context(), e.Table, nil, []icetable.Update{icetable.NewAddSchemaUpdate(sc), icetable.NewSetCurrentSchemaUpdate(-1)})
	e.must(err)
}

// write stores rows in JSON as a data file, or as an equality delete file if there are ids.
func (e *engineTable) write(fields []ice.NestedField, rows string, ids ...int) *ice.DataFileBuilder {
	sc, err := icetable.SchemaToArrowSchema(ice.NewSchema(0, fields...), nil, true, false)
	e.must(err)
	return e.writeArrow(sc, rows, ids...)
}

func (e *engineTable) writeArrow(sc *arrow.Schema, rows string, ids ...int) *ice.DataFileBuilder {
	batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader(rows))
	e.must(err)
	var body bytes.Buffer
	e.must(pqarrow.WriteTable(array.NewTableFromRecords(sc, []arrow.RecordBatch{batch}), &body, 1<<20, nil, pqarrow.DefaultWriterProps()))
	e.files++
	location, content := fmt.Sprintf("s3://lake/tables/data/%05d.parquet", e.files), ice.EntryContentData
	e.must(e.FS.Write(e.t.Context(), location, body.Bytes()))
	if len(ids) > 0 {
		content = ice.EntryContentEqDeletes
	}
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, content, location, ice.ParquetFile, nil, nil, nil, batch.NumRows(), int64(body.Len()))
	e.must(err)
	if len(ids) > 0 {
		b.EqualityFieldIDs(ids)
	}
	return b
}

func (e *engineTable) commit(data, deletes []ice.DataFile) {
	e.must(e.Change(e.t.Context(), func(tx *icetable.Transaction) error {
		return tx.NewRowDelta(nil).AddRows(data...).AddDeletes(deletes...).Commit(e.t.Context())
	}))
}

// insert adds a row for each text, which has its columns in JSON. The offsets begin at 0.
func (e *engineTable) insert(rows ...string) {
	for i, row := range rows {
		rows[i] = strings.Replace(fmt.Sprintf(`{"kafka_offset": %d, %s}`, i, row), ", }", "}", 1)
	}
	e.commit([]ice.DataFile{e.write(e.open().Metadata.CurrentSchema().Fields(), "["+strings.Join(rows, ",")+"]").Build()}, nil)
}

// deleteEqual adds an equality delete file with the fields, which compares those with the ids.
func (e *engineTable) deleteEqual(rows string, ids []int, fields ...ice.NestedField) {
	e.commit(nil, []ice.DataFile{e.write(fields, rows, ids...).Build()})
}

// wantOffsets checks which rows are left, both for a read of all columns and of the offsets alone.
// The batches must have the current columns and no others.
func (e *engineTable) wantOffsets(want ...int64) {
	e.t.Helper()
	table := e.open()
	parts, err := table.Parts(e.t.Context())
	e.must(err)
	all, err := icetable.SchemaToArrowSchema(table.Metadata.CurrentSchema(), nil, false, false)
	e.must(err)
	for _, names := range [][]string{nil, {columns.ColumnOffset}} {
		var got []int64
		for _, p := range parts {
			e.must(table.ReadPart(e.t.Context(), p, names, func(b arrow.RecordBatch) error {
				if names == nil && b.Schema().Fingerprint() != all.Fingerprint() {
					e.t.Errorf("a batch has the %v, want the %v", b.Schema(), all)
				}
				got = append(got, b.Column(0).(*array.Int64).Int64Values()...)
				return nil
			}))
		}
		if !slices.Equal(got, want) {
			e.t.Errorf("a read of the columns %v has the offsets %v, want %v", names, got, want)
		}
	}
}

var (
	text, integer, long = ice.PrimitiveTypes.String, ice.PrimitiveTypes.Int32, ice.PrimitiveTypes.Int64

	carrier, number = field(2, "carrier", text), field(3, "number", integer)
	city, gate      = field(5, "city", text), field(6, "gate", integer)
	origin          = structOf(4, "origin", city, gate)
)

// origins inserts the rows 0 to 4.
func (e *engineTable) origins() {
	e.setColumns(carrier, origin)
	e.insert(`"origin": {"city": "Oslo", "gate": 1}`, `"origin": {"city": "Rome", "gate": 1}`, `"origin": {"city": "Oslo", "gate": 2}`,
		`"origin": {"gate": 3}`, ``)
}

// flights inserts the rows 0 to 4.
func (e *engineTable) flights() {
	e.setColumns(carrier, number)
	e.insert(`"carrier": "UA", "number": 1`, `"carrier": "AA", "number": -1`, `"carrier": "", "number": 0`, `"number": 1`, ``)
}

// Equality deletes follow the section "Equality Delete Files" of the Iceberg specification. They
// find their columns by field id, whatever has happened to these since.
func TestEqualityDeletesFollowTheSpecification(t *testing.T) {
	for name, run := range map[string]func(e *engineTable){
		"null equals only null": func(e *engineTable) {
			e.flights()
			e.deleteEqual(`[{"carrier": null}]`, []int{2}, carrier)
			e.wantOffsets(0, 1, 2)
		},
		"empty and zero are not null": func(e *engineTable) {
			e.flights()
			e.deleteEqual(`[{"carrier": ""}]`, []int{2}, carrier)
			e.deleteEqual(`[{"number": 0}]`, []int{3}, number)
			e.wantOffsets(0, 1, 3, 4)
		},
		"null in one of two columns": func(e *engineTable) {
			e.flights()
			e.deleteEqual(`[{"number": 1, "carrier": null}, {"number": null, "carrier": "AA"}]`, []int{3, 2}, number, carrier)
			e.wantOffsets(0, 1, 2, 4)
		},
		"further columns do not count": func(e *engineTable) {
			e.flights()
			e.deleteEqual(`[{"carrier": "AA", "number": 7}]`, []int{2}, carrier, number)
			e.wantOffsets(0, 2, 3, 4)
		},
		"nested field": func(e *engineTable) {
			e.origins()
			e.deleteEqual(`[{"origin": {"gate": 2}}]`, []int{6}, structOf(4, "origin", gate))
			e.deleteEqual(`[{"origin": {"city": "Rome", "gate": 7}}]`, []int{5}, origin)
			e.wantOffsets(0, 3, 4)
		},
		"a null struct has null fields": func(e *engineTable) {
			e.origins()
			e.deleteEqual(`[{"origin": {"city": null}}]`, []int{5}, structOf(4, "origin", city))
			e.wantOffsets(0, 1, 2)
		},
		"added column is null in older files": func(e *engineTable) {
			e.origins()
			seat := field(7, "seat", text)
			e.setColumns(carrier, origin, seat)
			e.deleteEqual(`[{"seat": "1A"}]`, []int{7}, seat)
			e.wantOffsets(0, 1, 2, 3, 4)
			e.deleteEqual(`[{"seat": null, "origin": {"gate": 1}}]`, []int{6, 7}, seat, structOf(4, "origin", gate))
			e.wantOffsets(2, 3, 4)
		},
		"added nested field is null in older files": func(e *engineTable) {
			e.origins()
			hall := field(7, "hall", text)
			e.setColumns(carrier, structOf(4, "origin", city, gate, hall))
			e.deleteEqual(`[{"origin": {"hall": "A"}}]`, []int{7}, structOf(4, "origin", hall))
			e.wantOffsets(0, 1, 2, 3, 4)
			e.deleteEqual(`[{"origin": {"hall": null}}]`, []int{7}, structOf(4, "origin", hall))
			e.wantOffsets()
		},
		"dropped column whose name another one has": func(e *engineTable) {
			e.flights()
			e.deleteEqual(`[{"carrier": "UA"}]`, []int{2}, carrier)
			e.setColumns(number, field(7, "carrier", text))
			e.wantOffsets(1, 2, 3, 4)
		},
		"dropped nested field": func(e *engineTable) {
			e.origins()
			e.deleteEqual(`[{"origin": {"city": "Oslo"}}]`, []int{5}, structOf(4, "origin", city))
			e.setColumns(carrier, structOf(4, "origin", gate))
			e.wantOffsets(1, 3, 4)
		},
		"dropped struct that had lost a field before": func(e *engineTable) {
			e.origins()
			e.deleteEqual(`[{"origin": {"gate": 3}}]`, []int{6}, structOf(4, "origin", gate))
			e.deleteEqual(`[{"origin": {"city": "Oslo", "gate": 1}}]`, []int{5, 6}, origin)
			e.setColumns(carrier, structOf(4, "origin", gate))
			e.setColumns(carrier)
			e.wantOffsets(1, 2, 4)
		},
		"columns that have swapped their names": func(e *engineTable) {
			e.setColumns(carrier, field(3, "partner", text))
			e.insert(`"carrier": "UA", "partner": "AA"`, `"carrier": "AA", "partner": "UA"`, `"carrier": "DL", "partner": "DL"`)
			e.deleteEqual(`[{"carrier": "UA"}]`, []int{2}, carrier)
			e.setColumns(field(3, "carrier", text), field(2, "partner", text))
			e.wantOffsets(1, 2)
			e.deleteEqual(`[{"partner": "DL"}]`, []int{2}, field(2, "partner", text))
			e.wantOffsets(1)
		},
		"renamed and moved nested field": func(e *engineTable) {
			e.origins()
			e.deleteEqual(`[{"origin": {"city": "Oslo"}}]`, []int{5}, structOf(4, "origin", city))
			e.setColumns(structOf(4, "from", gate, field(5, "town", text)), carrier)
			e.wantOffsets(1, 3, 4)
		},
		"int promoted to long, and then dropped": func(e *engineTable) {
			e.flights()
			e.deleteEqual(`[{"number": -1}]`, []int{3}, number)
			e.setColumns(carrier, field(3, "number", long))
			e.deleteEqual(`[{"number": 0}, {"number": 4294967297}]`, []int{3}, field(3, "number", long))
			e.wantOffsets(0, 3, 4)
			e.setColumns(carrier)
			e.wantOffsets(0, 3, 4)
		},
		"decimal with more digits": func(e *engineTable) {
			narrow, wide := field(2, "fare", ice.DecimalTypeOf(5, 2)), field(2, "fare", ice.DecimalTypeOf(30, 2))
			e.setColumns(narrow)
			e.insert(`"fare": "1.50"`, `"fare": "-1.50"`, `"fare": "15.00"`)
			e.deleteEqual(`[{"fare": "1.50"}]`, []int{2}, narrow)
			e.setColumns(wide)
			e.deleteEqual(`[{"fare": "-1.50"}]`, []int{2}, wide)
			e.wantOffsets(2)
		},
	} {
		t.Run(name, func(t *testing.T) { run(newEngineTable(t)) })
	}
}

// readError returns the error of reading the table's first data file.
func (e *engineTable) readError() error {
	table := e.open()
	parts, err := table.Parts(e.t.Context())
	e.must(err)
	return table.ReadPart(e.t.Context(), parts[0], nil, func(arrow.RecordBatch) error { return nil })
}

// manyColumns returns n columns and their ids, which begin at 100.
func manyColumns(n int) (fields []ice.NestedField, ids []int) {
	for id := 100; id < 100+n; id++ {
		fields, ids = append(fields, field(id, fmt.Sprint("c", id), integer)), append(ids, id)
	}
	return fields, ids
}

// The search for compared columns must pass over each schema once, and not once for each column.
// Each pass copies the schema, so allocations show the number of passes.
func TestEqualityDeleteOfDroppedColumnsReadsEachSchemaOnce(t *testing.T) {
	e := newEngineTable(t)
	fields, ids := manyColumns(500)
	e.setColumns(fields...)
	e.insert(`"c100": 1`, `"c100": 2`)
	e.deleteEqual(`[{"c100": 1}]`, ids, fields...)
	before := testing.AllocsPerRun(1, func() { e.wantOffsets(1) })
	for id := 1000; id < 1050; id++ {
		e.setColumns(structOf(2*id, "s", field(2*id+1, "f", text)))
	}
	if after := testing.AllocsPerRun(1, func() { e.wantOffsets(1) }); after > before+50_000 {
		t.Errorf("50 small schemas raised the allocations from %.0f to %.0f", before, after)
	}
}

func TestEqualityDeletesCompareALimitedNumberOfColumns(t *testing.T) {
	e := newEngineTable(t)
	fields, ids := manyColumns(1100)
	e.setColumns(fields...)
	e.insert(`"c100": 1`)
	for _, skipped := range []int{0, 1, 2, 2} { // a repeated set counts once
		e.deleteEqual(`[{}]`, ids[:len(ids)-skipped], fields...)
	}
	e.must(e.readError())
	e.deleteEqual(`[{}]`, ids[3:], fields...)
	if err := e.readError(); !errors.Is(err, tablefile.ErrRefused) || !strings.Contains(err.Error(), "over 4096 columns") {
		t.Errorf("got %v", err)
	}
}
