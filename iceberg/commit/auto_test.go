package commit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// auto gives the topic mode auto, with the registry of registered_test.go.
func (w *world) auto(fixed string) *world {
	m, err := mode.New(&topicconfig.Iceberg{Mode: topicconfig.ModeAuto, JSONSchema: fixed, Registry: true}, lookUp)
	if err != nil {
		w.t.Fatal(err)
	}
	w.topic = Topic{Mode: m, DeadOnDemand: true}
	return w
}

// wantColumns compares the table's columns for values with "name type, name type", in their order.
func (w *world) wantColumns(want string) {
	w.t.Helper()
	var got []string
	for _, f := range w.load(ident()).CurrentSchema().Fields()[6:] {
		got = append(got, f.Name+" "+typeText(f.Type))
	}
	if text := strings.Join(got, ", "); text != want {
		w.t.Fatalf("the columns are\n%s, want\n%s", text, want)
	}
}

func typeText(t ice.Type) string {
	switch t := t.(type) {
	case *ice.ListType:
		return "[" + typeText(t.Element) + "]"
	case *ice.StructType:
		var fields []string
		for _, f := range t.FieldList {
			fields = append(fields, f.Name+" "+typeText(f.Type))
		}
		return "{" + strings.Join(fields, ", ") + "}"
	}
	return t.String()
}

// wantValues checks that each record of the logs can be rebuilt from its row, except those at the
// offsets in without.
func (w *world) wantValues(without ...record.Offset) {
	w.t.Helper()
	table, err := scan.Open(w.t.Context(), w.tables(), w.fs(), ident())
	if err != nil {
		w.t.Fatal(err)
	}
	rows := icebergtest.RowLeaves{}
	err = table.Batches(w.t.Context(), nil, nil, func(_ string, b arrow.RecordBatch) error { return rows.Add(table.Metadata.CurrentSchema(), b) })
	for _, p := range w.parts {
		err = errors.Join(err, translate.SomeRecords(w.t.Context(), p, 0, p.End(), func(rec *record.Record) error {
			id := fmt.Sprintf("%d/%d", p.ID().Partition, rec.Offset)
			got, there := rows[id]
			if want, _ := icebergtest.Leaves(string(rec.Value)); there == slices.Contains(without, rec.Offset) || there && !slices.Equal(got, want) {
				return fmt.Errorf("the row of %s has %v (exists: %v)", rec.Value, got, there)
			}
			delete(rows, id)
			return nil
		}))
	}
	if err != nil || len(rows) > 0 {
		w.t.Fatalf("%v; rows without a record: %v", err, rows)
	}
}

// commitEach appends each value to partition 0, and commits it before the next.
func (w *world) commitEach(c *Committer, values ...string) {
	w.t.Helper()
	for _, v := range values {
		w.parts[0].AppendValues(v)
		w.drain(c)
	}
}

// The values decide the columns. The result is the same whether they come in one round or in many.
func TestJSONBringsItsColumns(t *testing.T) {
	for want, values := range map[string][]string{
		"a long, b string, c boolean, d double": {`{"a": 1, "b": "x"}`, `{"c": true, "d": 1.0}`},
		"":                                      {`{"a": null, "b": [], "c": {}, "d": [null], "e": {"f": []}}`, `{}`, `{"mixed": [1, "a"]}`},
		"b [long], c {d string}":                {`{"b": [], "c": {}}`, `{"b": [1], "c": {"d": "x"}}`},
		"a {b long, c [{d long, e string}]}":    {`{"a": {"b": 1}}`, `{"a": {"c": [{"d": 1}]}}`, `{"a": {"c": [{}, {"e": "x"}]}}`},
		"a long, a__string string":              {`{"a": 1}`, `{"a": "one"}`, `{"a": 2}`},
		"a string, l [{b string}]":              {`{"a": "x", "l": [{"b": "x"}, {"b": 1}]}`, `{"a": 1, "l": [{"b": true}]}`, `{"a": 0.5}`},
		"price double, n long":                  {`{"price": 10, "n": 1}`, `{"price": 10.5}`, `{"price": 11}`},
		"a {b [[double]]}":                      {`{"a": {"b": [[1], [], null]}}`, `{"a": {"b": [[2, 2.5]]}}`},
		"a double":                              {`{"a": 0.5}`, `{"a": 9007199254740993}`},
		"a_b__long long, __filename__boolean boolean": {`{"a\u0000b": 1, "__filename": true}`},
		"kafka_offset__long long":                     {`{"kafka_offset": 1}`},
	} {
		w := newWorld(t, 1, false).auto("")
		w.commitEach(w.committer(), values...)
		w.wantColumns(want)
		w.wantValues()

		w = newWorld(t, 1, false).auto("")
		w.parts[0].AppendValues(values...)
		w.drain(w.committer())
		w.wantColumns(want)
		w.wantValues()
	}
}

// A partial schema fixes some types, and a value of another type there costs its field. The table
// for dead letters appears with the first one, and a dead letter brings no column.
func TestFixedTypesAndDeadLetters(t *testing.T) {
	w := newWorld(t, 1, false).auto(`{"type": "object", "properties": {"at": {"type": "string", "format": "date-time"}}}`)
	c := w.committer()
	w.commitEach(c, `{"at": "2026-01-02T03:04:05Z", "n": 1}`)
	if _, err := w.tables().LoadTable(t.Context(), w.deadIdent()); !errors.Is(err, catalog.ErrNoTable) {
		t.Fatalf("before the first dead letter, loading its table returns %v", err)
	}
	w.parts[0].AppendValues(`{"n": 2, "at": 5}`, `{"new": 1, "at": 5, "\ud800": 6}`, `[1]`, `text`, `{"n": 1, "n": 2}`, `{"cut": 1`, `{"n": 3}`)
	w.drain(c)
	w.commitEach(w.committer(), `7`)
	w.wantColumns("at timestamptz, n long")
	w.equal("rows", w.rows(ident()), want(0, 0, 1, 5, 7))
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 2, 3, 4, 6, 8))
}

// Each record brings a new field, and two leaders see it with different types. The owner adds all
// columns in one commit.
func TestEveryRecordBringsAField(t *testing.T) {
	w := newWorld(t, 2, false).auto("")
	asked := map[int32]bool{}
	c := w.spreading(w.committer(), func(a *Assignment) { asked[a.Node] = asked[a.Node] || a.Output.NeedsColumns })
	w.commitEach(c, `{}`)
	for i := range 200 {
		w.parts[0].AppendValues(fmt.Sprintf(`{"f%d": %d}`, i, i))
		w.parts[1].AppendValues(fmt.Sprintf(`{"f%d": %s}`, i, []string{`"x"`, "0.5", `{"g": true}`}[i%3]))
	}
	w.drain(c)
	w.wantValues()
	if n := len(w.load(ident()).Schemas()); n != 2 || !asked[1] || !asked[2] {
		t.Errorf("the table had %d schemas; leaders that needed columns: %v", n, asked)
	}
}

// autoScenario is like scenario. It has new columns, a retyping, and the first dead letter.
func autoScenario(w *world) (steps []func(), rows, dead [][]string) {
	w.auto("")
	p, q := w.parts[0], w.parts[1]
	steps = []func(){
		func() { p.AppendValues(`{"price": 10}`); q.AppendValues(`{"price": 11, "n": 1}`) },
		func() { p.AppendValues(`{"price": 10.5}`, `bad`); q.AppendValues(`{"price": 12}`) },
		func() {
			w.store.Before, w.store.After, w.catalog.Before, w.catalog.After = nil, nil, nil, nil
			w.wantColumns("price double, n long")
			w.wantValues(2)
		},
	}
	return steps, [][]string{want(0, 0, 1), want(1, 0, 1)}, [][]string{want(0, 2)}
}

// After a crash, the field has one column with all its numbers. Every second call is taken.
func TestCrashInsideARetyping(t *testing.T) { crashEverywhere(t, 2, autoScenario) }

// A retyping that would round a number, or change a table's partitions, is refused and reported.
func TestRefusedRetypingKeepsBothColumns(t *testing.T) {
	for _, c := range []struct{ spec, first, why string }{
		{"", "9007199254740993", "cannot hold the number 9007199254740993"},
		{"bucket(4, a)", "1", "partitioned"},
	} {
		w := newWorld(t, 1, false).auto("")
		w.topic.PartitionSpec = c.spec
		writer := w.committer()
		w.commitEach(writer, `{"a": `+c.first+`, "b": 1}`, `{"a": 2}`, `{"a": 0.5, "b": 0.5}`, `{"a": 3}`)
		w.wantColumns("a long, b double, a__double double")
		w.wantValues()
		writer = w.committer()
		w.drain(writer)
		if text := writer.Status().Notice.Text; !strings.Contains(text, c.why) || !strings.Contains(text, "a__double") {
			t.Errorf("the status says %q", text)
		}
	}
}

// Rows that an engine has deleted stay deleted, and rows stay in their table partitions.
func TestRetypingKeepsDeletesAndPartitions(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.topic.PartitionSpec = "city"
	c := w.committer()
	w.parts[0].AppendValues(`{"city": "a", "n": 1}`, `{"city": "a", "n": 2}`, `{"city": "b", "n": 3}`)
	w.drain(c)
	w.delete(ice.EqualTo(ice.Reference("n"), int64(2)))
	w.commitEach(w.committer(), `{"city": "b", "n": 0.5}`)
	w.wantColumns("city string, n double")
	w.wantValues(1)
	var cities []string
	for _, f := range w.files() {
		cities = append(cities, fmt.Sprint(f.Partition()))
	}
	if slices.Sort(cities); fmt.Sprint(cities) != "[map[1000:a] map[1000:b] map[1000:b]]" {
		t.Errorf("the files are in the partitions %v", cities)
	}
}

// A table that goes back to a snapshot before the retyping has files without the double column.
// Their numbers must not read as null.
func TestRetypingIsRepeatedForOlderFiles(t *testing.T) {
	for name, goBack := range map[string]func(w *world, snapshot *icetable.Snapshot){
		"rollback": func(w *world, s *icetable.Snapshot) {
			w.rollBack(ident(), s.SnapshotID)
			w.resolve(snapshot.Retranslate)
		},
		"restore": func(w *world, _ *icetable.Snapshot) {
			w.restore(1)
			c := w.committer()
			w.wantStop(c, "lost records")
			w.accept(c)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, false).auto("")
			w.real = true
			c := w.committer()
			w.commitEach(c, `{"price": 10}`)
			before := w.load(ident()).CurrentSnapshot()
			w.commitEach(c, `{"price": 10.5}`)
			goBack(w, before)
			w.drain(w.committer())
			w.wantColumns("price double")
			w.wantValues()
		})
	}
}

// An engine writes a file with the long column during a retyping, and commits it afterwards. The
// committer writes that file again as soon as it has seen it.
func TestRetypingIsRepeatedForAnEnginesInsert(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	c := w.committer()
	w.commitEach(c, `{"price": 10}`)
	before, cfg := w.load(ident()), w.config()
	engine := &snapshot.Table{Config: &cfg.Config, Ident: ident(), Meta: before}
	copier := snapshot.Rewriter{From: scan.At(engine.Config.FS, engine.Ident, before), Into: engine}
	files, _, err := copier.Rewrite(t.Context(), scan.NewPart(w.files()[0]), nil, false) // without a spec, the library writes it
	if err != nil {
		t.Fatal(err)
	}
	w.commitEach(c, `{"price": 10.5}`)
	w.engine(func(tx *icetable.Transaction) error { return tx.AddDataFiles(t.Context(), files, nil) })
	w.parts[0].AppendValues(`{"price": 11}`)
	for round := (Round{Behind: true}); round.Behind; {
		if round, err = c.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if got := w.column(ident(), "price"); strings.Contains(got, "null") || strings.Count(got, ",") != 3 {
		t.Errorf("the prices are %s", got)
	}
}

// The library would copy the default of a long fixed column into both bounds of each new entry.
func TestRewriteKeepsLongDefaultsOutOfEntries(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.commitEach(w.committer(), `{"price": 10}`)
	meta, cfg := w.load(ident()), w.config()
	long := ice.NestedField{ID: meta.LastColumnID() + 1, Name: "long", Type: ice.FixedTypeOf(3000), InitialDefault: strings.Repeat("61", 3000)}
	meta, err := icetable.UpdateTableMetadata(meta, []icetable.Update{icetable.NewUpgradeFormatVersionUpdate(3),
		icetable.NewAddSchemaUpdate(ice.NewSchema(99, append(meta.CurrentSchema().Fields(), long)...)), icetable.NewSetCurrentSchemaUpdate(-1)}, "")
	if err != nil {
		t.Fatal(err)
	}
	copier := snapshot.Rewriter{From: scan.At(w.fs(), ident(), meta), Into: &snapshot.Table{Config: &cfg.Config, Ident: ident(), Meta: meta}}
	files, _, err := copier.Rewrite(t.Context(), scan.NewPart(w.files()[0]), nil, false)
	if err != nil {
		t.Fatal(err)
	}
	if values, bound := files[0].ValueCounts()[long.ID], files[0].LowerBoundValues()[long.ID]; values != 1 || len(bound) > 0 {
		t.Errorf("the column has %d values, and a bound of %d bytes", values, len(bound))
	}
}

// envelope returns a value of Kafka Connect with one field.
func envelope(field, kind string, value any) string {
	return fmt.Sprintf(`{"schema":{"type":"struct","fields":[{"field":%q,"type":%q}]},"payload":{%q:%v}}`, field, kind, field, value)
}

// One stray fraction must not take the column away from the values of a schema.
func TestDeclaredColumnIsNotRetyped(t *testing.T) {
	for _, first := range []string{`{"n": 1}`, envelope("n", "int64", 1), envelope("n", "int32", 1)} {
		w := newWorld(t, 1, false).auto("")
		c := w.committer()
		w.commitEach(c, first, envelope("n", "int64", 2), `{"n": 2.5}`, envelope("n", "int64", 3))
		w.wantColumns("n long, n__double double")
		if text := c.Status().Notice.Text; !strings.Contains(text, "declared") {
			t.Errorf("the status says %q", text)
		}
	}
}

// Envelopes that each have a new field get their columns in one commit.
func TestEveryEnvelopeBringsAField(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	for i := range 100 {
		w.parts[0].AppendValues(envelope(fmt.Sprint("f", i), "int64", i))
	}
	w.drain(w.committer())
	if w.equal("rows", w.rows(ident()), want(0, upTo(100)...)); len(w.load(ident()).Schemas()) != 2 {
		t.Errorf("the table had %d schemas", len(w.load(ident()).Schemas()))
	}
}

// A table without room for columns says so. All its long columns are still retyped, at once.
func TestRetypingInAFullTable(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	c := w.committer()
	var members []string
	for i := range 1201 {
		members = append(members, fmt.Sprintf(`"f%d": 1`, i))
	}
	w.commitEach(c, "{"+strings.Join(members, ",")+"}")
	if text := c.Status().Notice.Text; !strings.Contains(text, "too many columns") {
		t.Errorf("the status says %q", text)
	}
	for i := range 500 {
		w.parts[0].AppendValues(fmt.Sprintf(`{"f%d": 0.5}`, i))
	}
	w.drain(c)
	if meta := w.load(ident()); len(meta.Schemas()) != 4 || strings.Count(meta.CurrentSchema().String(), "optional double") != 500 {
		t.Errorf("after %d schemas, the table has %.500s", len(meta.Schemas()), meta.CurrentSchema())
	}
}

// A table is not created with a partition spec that does not fit the type of its first values.
func TestSpecMustFitAnInferredColumn(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.topic.PartitionSpec = "day(at)"
	w.parts[0].AppendValues(`{"at": 1772700000000}`)
	_, err := w.committer().RunOnce(t.Context())
	if _, stopped := errors.AsType[*snapshot.StoppedError](err); !stopped || !strings.Contains(err.Error(), "epoch-millis") {
		t.Errorf("the round returns %v", err)
	}
}

// Each envelope has a schema of its own, which needs no new column. The table is wide, so each
// schema is much work. A round ends early, and later ones go on.
func TestRoundBindsFewSchemas(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	c := w.committer()
	var members, values []string
	for i := range 900 {
		members = append(members, fmt.Sprintf(`"f%d": true`, i))
	}
	w.commitEach(c, "{"+strings.Join(members, ",")+"}")
	for i := range 150 {
		values = append(values, envelope(fmt.Sprint("f", i), "boolean", true))
	}
	w.parts[0].AppendValues(values...)
	if round, err := c.RunOnce(t.Context()); err != nil || !round.Moved || !round.Behind {
		t.Fatalf("the first round returns %+v, %v", round, err)
	}
	w.drain(c)
	w.equal("rows", w.rows(ident()), want(0, upTo(151)...))
}

// A retyping in a table with one row per key keeps replaced rows out. Later records find theirs.
func TestRetypingWithUpserts(t *testing.T) {
	for version := 2; version <= 3; version++ {
		w := newWorld(t, 1, false).auto("")
		w.topic.Upsert, w.topic.FormatVersion = mode.ByKey{}, version
		c := w.committer()
		for _, round := range [][]string{{"a1", "b2", "c3"}, {"a4"}, {"d0.5"}, {"b6"}} {
			for _, text := range round {
				w.parts[0].Append(icebergtest.Rec{Key: []byte(text[:1]), Value: []byte(`{"n": ` + text[1:] + `}`)})
			}
			w.drain(c)
		}
		w.wantColumns("n double")
		w.wantValues(0, 1)
		if n, _ := snapshot.SummaryValue(w.load(ident()).CurrentSnapshot(), "total-delete-files"); n != "1" {
			t.Errorf("format version %d: %s delete files", version, n)
		}
	}
}

// The library does not raise last-column-id for a schema with an empty struct. A new column with
// the id of a dropped one would show that column's values.
func TestNewColumnAvoidsIDsAboveTheLastColumnID(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.commitEach(w.committer(), `{"price": 10}`)
	meta := w.load(ident())
	fields, last := meta.CurrentSchema().Fields(), meta.LastColumnID()
	added := append(slices.Clone(fields), ice.NestedField{ID: last + 1, Name: "mine", Type: ice.PrimitiveTypes.Int64},
		ice.NestedField{ID: last + 2, Name: "empty", Type: &ice.StructType{}})
	w.update(icetable.NewAddSchemaUpdate(ice.NewSchema(7, added...)))
	w.commitEach(w.committer(), `{"amount": 3}`)
	if f, _ := w.load(ident()).CurrentSchema().FindFieldByName("amount"); f.ID != last+3 {
		t.Errorf("the new column has id %d, want %d", f.ID, last+3)
	}
}
