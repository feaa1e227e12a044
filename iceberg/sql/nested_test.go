package sql

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// nestedFields has lists, maps and structs inside each other. Its names are in alphabetical order,
// as encoding/json writes them.
const nestedFields = `"v": {"type": "object", "properties": {
	"a": {"type": "object", "properties": {"b": {"type": "object", "properties": {"c": {"type": "integer"}, "d": {"type": "string"}}}}},
	"grid": {"type": "array", "items": {"type": ["array", "null"], "items": {"type": ["integer", "null"]}}},
	"items": {"type": "array", "items": {"type": ["object", "null"], "properties": {
		"ok": {"type": "boolean"}, "tags": {"type": "array", "items": {"type": ["string", "null"]}}}}},
	"prices": {"type": "object", "additionalProperties": {"type": ["array", "null"], "items": {"type": ["number", "null"]}}}}}`

// randomNested returns a value for nestedFields, with NULL and empty values at every depth.
func randomNested(r *rand.Rand) any {
	maybe := func(v any) any { return []any{nil, v, v, v}[r.IntN(4)] }
	list := func(item func() any) any {
		items := []any{}
		for range r.IntN(6) {
			items = append(items, maybe(item()))
		}
		return maybe(items)
	}
	number, text := func() any { return r.IntN(100) }, func() any { return []string{"", "null", `é"\`}[r.IntN(3)] }
	prices := map[string]any{}
	for i := range r.IntN(3) {
		prices[fmt.Sprint("k", i)] = list(func() any { return float64(r.IntN(9)) / 4 })
	}
	return maybe(map[string]any{
		"a":      maybe(map[string]any{"b": maybe(map[string]any{"c": maybe(number()), "d": maybe(text())})}),
		"grid":   list(func() any { return list(number) }),
		"items":  list(func() any { return map[string]any{"ok": maybe(r.IntN(2) == 0), "tags": list(text)} }),
		"prices": maybe(prices),
	})
}

// Nested values come back as the JSON that was produced, over several batches and row groups. A
// broker cuts the long ones, and the rows after them are still right.
func TestNestedValuesAreShownAsProduced(t *testing.T) {
	w, r := newWorld(t), rand.New(rand.NewPCG(1, 2))
	w.fields, w.rowGroupBytes = nestedFields, 128<<10
	var values, whole []string
	for range 3000 {
		text, err := json.Marshal(randomNested(r))
		w.must(err)
		values, whole = append(values, `{"v": `+string(text)+`}`), append(whole, string(text))
		if string(text) == "null" {
			whole[len(whole)-1] = "NULL"
		}
	}
	w.commit(values...)
	const sql = "SELECT v FROM t ORDER BY kafka_offset"
	w.wantStream(sql, strings.Join(whole, " "))

	limits, cut := roomy, 0
	limits.Rows = len(values)
	for i, text := range whole {
		if whole[i] = formatBytes([]byte(text), false, cellBytesMax); whole[i] != text {
			cut++
		}
	}
	got, err := w.run(sql, nil, limits)
	w.must(err)
	if got.text() != strings.Join(whole, " ") || cut == 0 || got.RowGroupsRead < 2 {
		t.Errorf("a broker has other values, or the test is too weak: %d are cut, in %d row groups", cut, got.RowGroupsRead)
	}
}

func TestNestedFieldsAreColumns(t *testing.T) {
	w := newWorld(t)
	w.fields = nestedFields
	w.commit(`{"v": {"a": {"b": {"c": 1, "d": "x\n"}}, "grid": []}}`, `{"v": {"a": {"b": {"c": 2}}, "grid": [[1], null]}}`, `{"v": {"a": {}}}`, `{}`)
	w.want("SELECT v.a.b.c, v.a.b, v.grid FROM t ORDER BY kafka_offset",
		`1,{"c":1,"d":"x\n"},[] 2,{"c":2,"d":null},[[1],null] NULL,NULL,NULL NULL,NULL,NULL`)
	w.want("SELECT count(v), count(v.a), count(v.a.b), count(v.grid), sum(v.a.b.c) FROM t", "3,3,2,2,3")
	w.want("SELECT kafka_offset FROM t WHERE v.a IS NOT NULL AND v.grid IS NULL", "2")
	w.want("SELECT v.a.b.d, count(*) FROM t WHERE v.a.b.c > 1 GROUP BY 1", "NULL,1")
}

func TestNestedFieldsFollowTheirIDsThroughChanges(t *testing.T) {
	w := newWorld(t)
	w.fields = nestedFields
	w.commit(`{"v": {"a": {"b": {"c": 1}}, "items": [{"ok": true, "tags": ["x", "y"]}, null, {}]}}`, `{"v": {"items": [{"tags": ["z"]}]}}`)
	w.engine(func(tx *icetable.Transaction) error {
		return tx.UpdateSchema(true, false).RenameColumn([]string{"v", "a", "b", "c"}, "n").
			AddColumn([]string{"v", "a", "more"}, &ice.ListType{Element: ice.PrimitiveTypes.Int32}, "", false, nil).
			AddColumn([]string{"v", "items", "element", "size"}, ice.PrimitiveTypes.Int32, "", false, nil).
			DeleteColumn([]string{"v", "items", "element", "ok"}).Commit()
	})
	w.want("SELECT v.a, v.a.more, v.items FROM t ORDER BY kafka_offset",
		`{"b":{"n":1,"d":null},"more":null},NULL,[{"tags":["x","y"],"size":null},null,{"tags":null,"size":null}] NULL,NULL,[{"tags":["z"],"size":null}]`)
	// Now the file has no field of the items.
	w.engine(func(tx *icetable.Transaction) error {
		return tx.UpdateSchema(true, false).DeleteColumn([]string{"v", "items", "element", "tags"}).Commit()
	})
	w.want("SELECT v.items FROM t ORDER BY kafka_offset", `[{"size":null},null,{"size":null}] [{"size":null}]`)
}

// As text, each item of a list repeats the names of its fields. In a file it takes less than a bit.
func TestLongListTakesLittleMemoryInABroker(t *testing.T) {
	w, name := newWorld(t), strings.Repeat("n", 255)
	w.fields = `"l": {"type": "array", "items": {"type": ["object", "null"], "properties": {"` + name + `": {"type": "boolean"}}}}`
	w.commit(`{"l": [`+strings.Repeat("{},", 300_000)+`{}]}`, `{"l": [null]}`)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w.wantInBroker("SELECT l FROM t ORDER BY kafka_offset", (`[{"` + name)[:cellBytesMax]+"… [null]")
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 32<<20 {
		t.Errorf("the query allocates %d MiB", (after.TotalAlloc-before.TotalAlloc)>>20)
	}
}

func TestBrokerLimitsTheFieldsInsideColumns(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1}`)
	wide := &ice.StructType{}
	for i := range fieldsMax {
		wide.FieldList = append(wide.FieldList, ice.NestedField{ID: 1000 + i, Name: fmt.Sprint("f", i), Type: ice.PrimitiveTypes.Int32})
	}
	w.engine(func(tx *icetable.Transaction) error {
		return tx.UpdateSchema(true, false).AddColumn([]string{"wide"}, wide, "", false, nil).Commit()
	})
	w.wantRefusal("SELECT wide FROM t", roomy, "more than 2000 fields")
	w.wantStream("SELECT n, wide FROM t", "1,NULL")
	if got := w.preview("n", "wide"); got != "1" {
		t.Errorf("the preview has %s", got)
	}
}

func TestHeadingsCutLongNamesInABroker(t *testing.T) {
	name := strings.Repeat("n", 100_000)
	inner := &ice.StructType{FieldList: []ice.NestedField{{ID: 2, Name: name, Type: ice.PrimitiveTypes.Int32}}}
	p := &plan{names: []string{name}, outputs: []*expr{{valueType: typeOf(inner)}}}
	if h := p.headings(cellBytesMax)[0]; max(len(h.Name), len(h.Type)) > 2*cellBytesMax {
		t.Errorf("the name has %d bytes, and the type %d", len(h.Name), len(h.Type))
	}
	if h := p.headings(endless)[0]; h.Name != name || !strings.Contains(h.Type, name) {
		t.Error("a query without limits cuts names")
	}
}

func TestBrokerRefusesLongNamesAndSearches(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1, "s": "` + strings.Repeat("a", 200_000) + `"}`)
	for _, call := range []string{"contains(s||s, s)", "strpos(s||s, s)", "replace(s||s, s, '')", "split_part(s||s, s, 1)"} {
		w.wantRefusal("SELECT "+call+" FROM t", roomy, "too much work")
	}
	inner := &ice.StructType{FieldList: []ice.NestedField{{ID: 1, Name: strings.Repeat("n", nameBytesMax+1), Type: ice.PrimitiveTypes.Int32}}}
	w.engine(func(tx *icetable.Transaction) error {
		return tx.UpdateSchema(true, false).AddColumn([]string{"wide"}, inner, "", false, nil).Commit()
	})
	w.wantRefusal("SELECT wide.* FROM t", roomy, "a name of more than")
}

func TestBoundColumnKeepsAShortName(t *testing.T) {
	name, inner := strings.Repeat("n", nameBytesMax), ice.Type(ice.PrimitiveTypes.Int32)
	for id := range 3 {
		inner = &ice.StructType{FieldList: []ice.NestedField{{ID: id + 2, Name: name, Type: inner}}}
	}
	q, _ := Parse("SELECT s" + strings.Repeat("."+name, 3) + " FROM t")
	p, err := newBinder(q, roomy.inBroker()).statement(ice.NewSchema(0, ice.NestedField{ID: 1, Name: "s", Type: inner}))
	if err != nil {
		t.Fatal(err)
	}
	if c := p.columns[0]; c.id != 2 || len(c.name) > nameBytesMax+len("…") {
		t.Errorf("column %d has a name of %d bytes", c.id, len(c.name))
	}
}
