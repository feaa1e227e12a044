package verify

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"

	"tidewater/catalog"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/testrace"
	"tidewater/internal/topicconfig"
)

// autoTable is a topic in mode auto with its table.
type autoTable struct {
	*world
	log    *icebergtest.Partition
	writer *commit.Committer
	values []string
}

func newAutoTable(t *testing.T, fixed string) *autoTable {
	a := &autoTable{world: newWorld(t, false), log: icebergtest.NewPartition(topicID, 0)}
	a.setMode(topicconfig.ModeAuto, fixed)
	return a
}

// setMode starts a new committer with these settings.
func (a *autoTable) setMode(name topicconfig.Mode, schema string) {
	var err error
	if a.mode, err = mode.New(&topicconfig.Iceberg{Mode: name, JSONSchema: schema}, nil); err != nil {
		a.t.Fatal(err)
	}
	a.writer = a.committer(a.log, commit.Topic{Mode: a.mode, DeadOnDemand: true})
}

// add appends values, and commits them.
func (a *autoTable) add(values ...string) {
	a.t.Helper()
	a.log.AppendValues(values...)
	a.values = append(a.values, values...)
	for round := 0; a.writer.Offsets().Marks[0].End < a.log.End(); round++ {
		if _, err := a.writer.RunOnce(a.t.Context()); err != nil || round > len(values)+5 {
			a.t.Fatalf("round %d: %v", round, err)
		}
	}
}

// wantAll checks that verify finds no difference, and that each value can be rebuilt from its row.
func (a *autoTable) wantAll() {
	a.t.Helper()
	table, err := scan.Open(a.t.Context(), a.catalog, a.fs, ident())
	if err != nil {
		a.t.Fatal(err)
	}
	rows := icebergtest.RowLeaves{}
	err = table.Batches(a.t.Context(), nil, nil, func(_ string, b arrow.RecordBatch) error { return rows.Add(table.Metadata.CurrentSchema(), b) })
	if err != nil || len(rows) != len(a.values) {
		a.t.Fatalf("%d rows of %d values: %v", len(rows), len(a.values), err)
	}
	for offset, value := range a.values {
		want, err := icebergtest.Leaves(value)
		if got := rows[fmt.Sprint("0/", offset)]; err != nil || !slices.Equal(got, want) {
			a.t.Fatalf("the row of %s has\n%v, want\n%v (%v)", value, got, want, err)
		}
	}
	if r := a.verify(a.log); !r.OK() {
		a.t.Fatalf("%v\nthe first value is %s", r.Differences, a.values[r.Differences[0].Offset])
	}
}

// Whatever objects producers send, and wherever rounds end, no value is lost or changed.
func TestRandomJSONIsKeptExactly(t *testing.T) {
	testrace.SkipSlow(t)
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, a := rand.New(rand.NewPCG(seed, 0)), newAutoTable(t, "")
			for range 8 {
				values := make([]string, 1+r.IntN(8))
				for i := range values {
					values[i] = icebergtest.RandomJSON(r)
				}
				if a.add(values...); r.IntN(3) == 0 {
					a.setMode(topicconfig.ModeAuto, "")
				}
				if _, err := a.writer.MergeSmallFiles(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			a.wantAll()
		})
	}
}

// Past each limit, the rest of a value is JSON text, and the table stops growing.
func TestJSONBeyondTheLimitsIsKept(t *testing.T) {
	many := func(n int, format string) (values []string) {
		for i := range n {
			values = append(values, fmt.Sprintf(format, i, i))
		}
		return values
	}
	for name, c := range map[string]struct {
		values     []string
		columnsMax int
	}{
		"ids as names":             {many(650, `{"user%d": 1, "shop%d": 2}`), 1200},
		"ids in an object":         {many(300, `{"by": {"user%d": %d}}`), 3},
		"many fields of two types": {many(150, `{"by": {"n%d": 1, "s%d": "x"}}`), 201},
		"objects with ids":         {many(700, `{"user%d": {"n": [%d]}}`), 1203},
		"one wide value":           {[]string{"{" + strings.Join(many(5000, `"f%d": %d`), ",") + "}"}, 1200},
		"deep":                     {[]string{strings.Repeat(`{"a": 1, "b": `, 40) + "2" + strings.Repeat("}", 40)}, 34},
		"deep arrays":              {[]string{`{"a": ` + strings.Repeat("[", 40) + "2" + strings.Repeat("]", 40) + "}"}, 0},
		"a name of 300 bytes":      {[]string{`{"` + strings.Repeat("n", 300) + `": 1}`}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAutoTable(t, "")
			a.add(c.values...)
			a.wantAll()
			table, err := a.catalog.LoadTable(t.Context(), ident())
			if err != nil {
				t.Fatal(err)
			}
			const own = 9 // with the parts of kafka_headers
			if n, schemas := table.Metadata.LastColumnID()-own, len(table.Metadata.Schemas()); n > c.columnsMax || schemas > 2 {
				t.Errorf("the table has %d columns for values, and had %d schemas", n, schemas)
			}
		})
	}
}

// verify finds a changed value in a column, in the text of the rest, and in a new field.
func TestChangedJSONIsFound(t *testing.T) {
	const stored = `{"id": 1, "mixed": [1, "a"], "place": {"lat": 1.5}}`
	a := newAutoTable(t, "")
	a.add(stored)
	for _, c := range [][3]string{{"1.5", "1.25", "place"}, {`"a"`, `"b"`, "kafka_overflow"}, {`"id": 1`, `"id": 1, "more": 2`, "kafka_overflow"},
		{`"id": 1`, `"id": null`, "id"}, {`"mixed": [1, "a"], `, "", "kafka_overflow"}} {
		other := icebergtest.NewPartition(topicID, 0)
		other.AppendValues(strings.Replace(stored, c[0], c[1], 1))
		first(t, a.verify(other), Altered, 0, "column "+c[2])
	}
}

// A table keeps its columns and rows when its topic changes to mode auto, or its fixed types.
func TestChangeToModeAutoAgrees(t *testing.T) {
	const asText = `{"type": "object", "properties": {"at": {"type": "string"}}}`
	const value = `{"at": "2026-01-02T03:04:05Z", "n": 1}`
	for _, before := range []struct {
		mode   topicconfig.Mode
		schema string
	}{{topicconfig.ModeKeyValue, ""}, {topicconfig.ModeJSON, asText}, {topicconfig.ModeAuto, ""}} {
		for _, fixed := range []string{"", asText} {
			a := &autoTable{world: newWorld(t, false), log: icebergtest.NewPartition(topicID, 0)}
			a.setMode(before.mode, before.schema)
			a.add(value)
			a.setMode(topicconfig.ModeAuto, fixed)
			a.add(value, `{"n": 1.5}`)
			for rows := int64(3); rows <= 4; rows++ {
				if r := a.verify(a.log); !r.OK() || r.Partitions[0].Rows != rows {
					t.Errorf("from mode %s to %q: %s %v", before.mode, fixed, r, r.Differences)
				}
				a.setMode(topicconfig.ModeAuto, "")
				a.add(value)
			}
		}
	}
}

// Rows from earlier settings raise no alarm: those of a time in mode json, which ignores unknown
// fields, and those with a nested type that is no longer fixed. Later rows are compared in full.
func TestRowsOfEarlierSettingsAgree(t *testing.T) {
	const nested = `{"type": "object", "properties": {"place": {"type": "object", "properties": {"at": {"type": "string"}}}}}`
	const value = `{"id": 1, "more": 2, "place": {"at": "2026-01-02T03:04:05Z"}}`
	for name, between := range map[topicconfig.Mode]string{
		topicconfig.ModeJSON: `{"type": "object", "properties": {"id": {"type": "integer"}}}`, topicconfig.ModeAuto: nested,
	} {
		a := newAutoTable(t, "")
		a.add(value)
		a.setMode(name, between)
		a.add(value)
		a.setMode(topicconfig.ModeAuto, "")
		for range 2 { // before and after the first commit with the new settings
			if r := a.verify(a.log); !r.OK() || r.Partitions[0].Unchecked != 1 {
				t.Errorf("after mode %s: %s %v", name, r, r.Differences)
			}
			a.add(value)
		}
		for offset, change := range map[int][3]string{1: {`"id": 1`, `"id": 2`, "id"}, 2: {`"id": 1`, `"id": 1, "new": 1`, "kafka_overflow"}} {
			values, other := slices.Clone(a.values), icebergtest.NewPartition(topicID, 0)
			values[offset] = strings.Replace(value, change[0], change[1], 1)
			other.AppendValues(values...)
			first(t, a.verify(other), Altered, int64(offset), "column "+change[2])
		}
	}
}

// Random keys get columns next to random values, also if the topic asks for them only for a while.
func TestFieldsOfKeysAgree(t *testing.T) {
	for seed := range uint64(5) {
		r, a := rand.New(rand.NewPCG(seed, 1)), newAutoTable(t, "")
		for _, keys := range []bool{false, true, true, false, true} {
			a.mode, _ = mode.New(&topicconfig.Iceberg{Mode: topicconfig.ModeAuto, KeyFields: keys}, nil)
			a.writer = a.committer(a.log, commit.Topic{Mode: a.mode})
			for range 8 {
				a.log.Append(icebergtest.Rec{Key: []byte(icebergtest.RandomJSON(r)), Value: []byte(icebergtest.RandomJSON(r))})
			}
			a.add("{}")
			if report := a.verify(a.log); !report.OK() {
				t.Fatalf("seed %d: %v", seed, report.Differences)
			}
		}
	}
}

// A record that is in no table is missing, also if the table for dead letters does not exist.
func TestLetterWithoutItsTableIsMissing(t *testing.T) {
	a := newAutoTable(t, "")
	a.add(`{"a": 1}`, "junk")
	letters := catalog.Ident{Namespace: ident().Namespace, Name: ident().Name + snapshot.DeadSuffix}
	if err := a.catalog.DropTable(t.Context(), letters, false); err != nil {
		t.Fatal(err)
	}
	first(t, a.verify(a.log), Missing, 1, "not in the dead-letter table")
}

// In mode json, verify compares the overflow of the rows that have the present schema.
func TestOverflowInModeJSONIsCompared(t *testing.T) {
	a := &autoTable{world: newWorld(t, false), log: icebergtest.NewPartition(topicID, 0)}
	for _, typ := range []string{"string", "integer"} {
		a.setMode(topicconfig.ModeJSON, `{"properties": {"m": {"type": "integer"}, "n": {"type": "`+typ+`"}}}`)
		a.add(`{"m": 1}`, `{"m": 1.2, "n": "x"}`)
		a.wantAll()
	}
	for _, c := range []struct {
		offset int
		value  string
	}{{2, `{"m": 1.1}`}, {3, `{"m": 1}`}, {3, `{"m": 1.2, "n": "y"}`}} {
		values, other := slices.Clone(a.values), icebergtest.NewPartition(topicID, 0)
		values[c.offset] = c.value
		other.AppendValues(values...)
		first(t, a.verify(other), Altered, int64(c.offset), "column kafka_overflow")
	}
}

// A row stays right when its field later gets a map, a time or a double.
func TestLaterColumnsChangeNoRow(t *testing.T) {
	a := newAutoTable(t, "")
	a.add(`{"by": {"1": null, "2": [1, "a"], "3": {}}, "at": [], "n": 1}`)
	a.add(`{"by": {"4": "x"}, "at": "2026-01-02T03:04:05Z", "n": 18446744073709551615}`)
	a.add(`{"at": 5, "n": 0.5}`)
	a.wantAll()
}
