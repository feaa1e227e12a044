package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
)

// claims are what a manifest says of a data file; columns by field id.
type claims struct {
	id                  func(column string) int
	tuple               map[int]any
	rows, size          int64
	values, nulls, nans map[int]int64
	lower, upper        map[int][]byte
}

func (w *world) open() *scan.Table {
	w.t.Helper()
	table, err := scan.Open(context.Background(), w.catalog, w.fs, ident())
	if err != nil {
		w.t.Fatal(err)
	}
	return table
}

// damage replaces the files of table with files whose claims were changed by change.
func (w *world) damage(table *scan.Table, change func(c *claims), list func(ice.ManifestFile) ice.ManifestFile) {
	w.t.Helper()
	files, _, err := table.Files(context.Background())
	if err != nil {
		w.t.Fatal(err)
	}
	var out []ice.DataFile
	for _, f := range files {
		c := claims{tuple: f.Partition(), rows: f.Count(), size: f.FileSizeBytes(), values: f.ValueCounts(), nulls: f.NullValueCounts(),
			nans: f.NaNValueCounts(), lower: f.LowerBoundValues(), upper: f.UpperBoundValues(),
			id: func(column string) int {
				found, ok := table.Metadata.CurrentSchema().FindFieldByName(column)
				if !ok {
					w.t.Fatalf("no column %s", column)
				}
				return found.ID
			}}
		change(&c)
		b, err := ice.NewDataFileBuilder(f.Spec, ice.EntryContentData, f.FilePath(), ice.ParquetFile, c.tuple, nil, nil, c.rows, c.size)
		if err != nil {
			w.t.Fatal(err)
		}
		out = append(out, b.ValueCounts(c.values).NullValueCounts(c.nulls).NaNValueCounts(c.nans).LowerBoundValues(c.lower).UpperBoundValues(c.upper).Build())
	}
	w.list(out, list, table.Metadata.Properties())
}

func asIs(m ice.ManifestFile) ice.ManifestFile { return m }

func le64(v uint64) []byte { return binary.LittleEndian.AppendUint64(nil, v) }

// The rows are those of the log, but manifests say of their files what has engines pass
// them over, or answer wrongly without reading them. Each is named.
func TestDamagedManifestIsFound(t *testing.T) {
	w := newWorld(t, true)
	p := log()
	p.Append(icebergtest.Rec{Time: 5001, Key: []byte("k"), Value: []byte(value(3))}, icebergtest.Rec{Time: 5001, Value: []byte(value(3))})
	if _, err := w.committer(p, commit.Topic{Mode: w.mode, PartitionSpec: "(day(kafka_timestamp), bucket(1, kafka_partition))"}).
		RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	table := w.open()
	for name, c := range map[string]struct {
		change func(c *claims)
		kind   Kind
		detail string
	}{
		"partition":      {func(c *claims) { c.tuple = map[int]any{1000: ice.Date(3), 1001: int32(0)} }, Misplaced, "kafka_timestamp_day is 0"},
		"lower bound":    {func(c *claims) { c.lower[c.id("id")] = le64(5) }, Hidden, "column id"},
		"upper bound":    {func(c *claims) { c.upper[c.id("name")] = []byte("n") }, Hidden, "column name"},
		"double":         {func(c *claims) { c.upper[c.id("ratio")] = le64(math.Float64bits(-1)) }, Hidden, "column ratio"},
		"timestamp":      {func(c *claims) { c.upper[c.id("at")] = le64(0) }, Hidden, "column at"},
		"date":           {func(c *claims) { c.lower[c.id("day")] = le64(1 << 20)[:4] }, Hidden, "column day"},
		"boolean":        {func(c *claims) { c.upper[c.id("ok")] = []byte{0} }, Hidden, "column ok"},
		"struct":         {func(c *claims) { c.lower[c.id("place.lat")] = le64(math.Float64bits(1.75)) }, Hidden, "column place.lat"},
		"no nulls":       {func(c *claims) { c.nulls[c.id("name")] = 0 }, Hidden, "column name"},
		"only nulls":     {func(c *claims) { c.nulls[c.id("kafka_key")] = c.values[c.id("kafka_key")] }, Hidden, "column kafka_key"},
		"loose bound":    {func(c *claims) { c.upper[c.id("kafka_offset")] = le64(99) }, Miscounted, "value in column kafka_offset"},
		"nulls":          {func(c *claims) { c.nulls[c.id("name")]++ }, Miscounted, "nulls in column name"},
		"NaNs":           {func(c *claims) { c.nans = map[int]int64{c.id("ratio"): 1} }, Miscounted, "0 NaNs in column ratio"},
		"rows":           {func(c *claims) { c.rows++ }, Miscounted, "rows, but its manifest says"},
		"size":           {func(c *claims) { c.size-- }, Miscounted, "bytes, but its manifest says"},
		"nothing at all": {func(c *claims) { c.values, c.nulls, c.nans, c.lower, c.upper = nil, nil, nil, nil, nil }, "", ""},
	} {
		w.damage(table, c.change, asIs)
		r := w.verify(p)
		if c.kind == "" && r.OK() {
			continue
		}
		if len(r.Differences) == 0 || r.Differences[0].Kind != c.kind || !strings.Contains(r.Differences[0].Detail, c.detail) {
			t.Errorf("%s: %v", name, r.Differences)
		}
	}
}

// The manifest list says of a manifest that it has other table partitions than it has.
func TestDamagedManifestListIsFound(t *testing.T) {
	w := newWorld(t, true)
	p := log()
	if _, err := w.committer(p, commit.Topic{Mode: w.mode, PartitionSpec: "id"}).RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	table := w.open()
	w.damage(table, func(*claims) {}, asIs)
	if r := w.verify(p); !r.OK() {
		t.Fatal(r.Differences)
	}
	for _, change := range []func(r *ice.FieldSummary){
		func(r *ice.FieldSummary) { r.ContainsNull = false },
		func(r *ice.FieldSummary) { *r.UpperBound = le64(8) },
		func(r *ice.FieldSummary) { *r.LowerBound = le64(1) },
		func(r *ice.FieldSummary) { r.LowerBound, r.UpperBound = nil, nil },
	} {
		w.damage(table, func(*claims) {}, func(m ice.ManifestFile) ice.ManifestFile {
			ranges := m.Partitions()
			change(&ranges[0])
			return ice.NewManifestFile(2, m.FilePath(), m.Length(), m.PartitionSpecID(), m.SnapshotID()).AddedFiles(m.AddedDataFiles()).
				AddedRows(m.AddedRows()).Partitions(ranges).Build()
		})
		if r := w.verify(p); len(r.Differences) == 0 || r.Differences[0].Kind != Hidden {
			t.Errorf("%v", r.Differences)
		}
	}
}

// rewrite changes bytes in the footer of the table's one data file.
func (w *world) rewrite(is, to []byte) {
	w.t.Helper()
	page, err := w.fs.Store.List(context.Background(), "tables/t/data/", "", 10)
	if err != nil || len(page.Objects) != 1 {
		w.t.Fatal(page, err)
	}
	key := page.Objects[0].Key
	body, err := w.fs.Store.Get(context.Background(), key, 0, -1)
	if err != nil {
		w.t.Fatal(err)
	}
	footer := len(body) - 8 - int(binary.LittleEndian.Uint32(body[len(body)-8:]))
	if !bytes.Contains(body[footer:], is) {
		w.t.Fatalf("the footer does not have %x", is)
	}
	changed := append(bytes.Clone(body[:footer]), bytes.ReplaceAll(body[footer:], is, to)...)
	if err := w.fs.Store.Put(context.Background(), key, changed); err != nil {
		w.t.Fatal(err)
	}
}

// A data file says of itself what has engines pass its row groups over, or read its times
// in another zone.
func TestDamagedFileIsFound(t *testing.T) {
	for name, c := range map[string]struct {
		is, to string
		kind   Kind
		detail string
	}{
		"bound":     {"\x08" + string(le64(12)), "\x08" + string(le64(11)), Hidden, "column kafka_offset in row group 0"},
		"text":      {"\x01h", "\x01g", Hidden, "kafka_headers.list.element.key in row group 0"},
		"time zone": {"\x11\x1c\x2c", "\x12\x1c\x2c", Mistyped, "column kafka_timestamp"},
	} {
		w := newWorld(t, false)
		w.plant(log(), [2]record.Offset{0, 13})
		w.rewrite([]byte(c.is), []byte(c.to))
		if r := w.verify(log()); len(r.Differences) == 0 || r.Differences[0].Kind != c.kind || !strings.Contains(r.Differences[0].Detail, c.detail) {
			t.Errorf("%s: %v", name, r.Differences)
		}
	}
}

// Engines write the same value in other bytes: 0.0 as the least of a column where another has
// -0.0, a decimal with more bytes than it needs, another NaN.
func TestOtherBytesOfTheSameValueAreNoDifference(t *testing.T) {
	w := newWorld(t, true)
	p := icebergtest.NewPartition(topicID, 0)
	for i := range 13 {
		p.AppendValues(fmt.Sprintf(`{"id": %d, "ratio": %d.0}`, i, i))
	}
	w.plant(p, [2]record.Offset{0, 13})
	w.rewrite(le64(1<<63), le64(0)) // -0.0 to 0.0
	if r := w.verify(p); !r.OK() {
		t.Errorf("zeros: %v", r.Differences)
	}
	if got := orderBytes(pqschema.SortSIGNED, []byte{0xff}, []byte{0xff, 0xff, 0xff}); got != 0 {
		t.Errorf("-1 in one byte and in three: %d", got)
	}
	if orderBytes(pqschema.SortSIGNED, []byte{0xff}, []byte{0}) >= 0 || orderFloats(1, math.NaN()) != 0 {
		t.Error("a signed column or a limit that is NaN")
	}
	b := array.NewFloat64Builder(memory.DefaultAllocator)
	b.AppendValues([]float64{math.NaN(), math.Float64frombits(0xfff8000000000123), 0, math.Copysign(0, -1), 1}, nil)
	a := b.NewArray()
	form := func(i int) string {
		v, err := new(arrowValues).append(nil, a, i)
		if err != nil {
			t.Fatal(err)
		}
		return string(v)
	}
	rows, err := newRowHasher(&Config{Table: w.open(), Mode: w.mode})
	if err != nil {
		t.Fatal(err)
	}
	column := func(ratio string) (out string) {
		rows.table.Reset()
		if reason, ok := rows.table.AppendJSON(0, &record.Record{Value: []byte(`{"id": 1, "ratio": ` + ratio + `}`)}); !ok {
			t.Fatal(reason)
		}
		rows.columns(inTable, func(name string, v []byte) {
			if name == "ratio" {
				out = string(v)
			}
		})
		return out
	}
	if column("-0.0") != form(2) || column("0.0") != form(3) || column("1") != form(4) {
		t.Error("the log's zeros are others than the table's")
	}
	if form(0) != form(1) || form(2) != form(3) || form(0) == form(4) || form(2) == form(4) {
		t.Error("doubles that are equal have several forms, or others have one")
	}
}

// Decimals of another scale, which the bytes do not tell, are other values.
func TestDecimalsOfAnotherScaleAreFound(t *testing.T) {
	for scale, same := range map[int32]bool{2: true, 3: false} {
		if got := sameValues(ice.DecimalTypeOf(9, 2), pqschema.NewDecimalLogicalType(9, scale)); got != same {
			t.Errorf("scale %d: %v", scale, got)
		}
	}
}

// A file that somebody deleted from the bucket is still listed: it is named.
func TestDeletedFileIsFound(t *testing.T) {
	w := newWorld(t, false)
	w.plant(log(), [2]record.Offset{0, 13})
	page, err := w.fs.Store.List(context.Background(), "tables/t/data/", "", 10)
	if err != nil || len(page.Objects) != 1 {
		t.Fatal(page, err)
	}
	if err := w.fs.Store.Delete(context.Background(), page.Objects[0].Key); err != nil {
		t.Fatal(err)
	}
	r := w.verify(log())
	if len(r.Differences) == 0 || r.Differences[0].Kind != Gone || !strings.Contains(r.String(), page.Objects[0].Key) {
		t.Fatalf("%s %v", r, r.Differences)
	}
}
