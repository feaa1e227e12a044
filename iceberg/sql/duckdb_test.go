package sql

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	python      = flag.String("python", "../../.venv/bin/python", "a Python with the package duckdb")
	querySeed   = flag.Uint64("seed", 1, "of the random rows and queries")
	queryCount  = flag.Int("queries", 1000, "how many random queries to compare with DuckDB")
	placeholder = regexp.MustCompile(`<[a-z]+>`)
)

const ordinaryRows, allRows = 60, 120

// samples has the schema of each column, ordinary values, and awkward ones.
var samples = [][4]string{
	{"n", `"integer"`, `0,1,2,-7,15,250,86400`, `2147483647,-2147483648,9007199254740993,9223372036854775807,-9223372036854775808,1772700000123`},
	{"m", `"integer"`, `0,1,2,3,5,-1,-4`, `12`},
	{"x", `"number"`, `0,0.5,1.5,2.5,-2.5,0.1,2.675,45.55,1234.5678`, `-0.0,1e300,-1e-7,1e15,1e16,0.49999999999999994,2147483647.5,16777217`},
	{"s", `"string"`, `"a","ab","Oslo, Norway","b a,c","café","CAFÉ 42",""`, `"ßİǆ","日本,語","e\u0301a","\u00a0a\t","a\nb","%_\\","\"a\"","😀a","null"`},
	{"num", `"string"`, `"1","-12","2.5","0.125","N/A"," 7 ",""`, `"nan","-inf","1e3","0x1F","1_0","+.5","-","1.2.3","99999999999999999999","1,5","T","5 6"`},
	{"stamp", `"string"`, `"2026-03-05T10:15:00Z","2026-03-05","2026-03-05 23:15:00.25-05:30","Jun 12 1998","soon"`,
		`"2026-02-30","2026/3/5","epoch","2026-03-05 24:00:00","20260305","2026-03-05 10:15","2026-03-05 10:15:00.1234567","jun  2 1998 "`},
	{"j", `"string"`, `"{\"a\": \"x\", \"o\": {\"a\": 5}}","{\"a\": null, \"l\": [1, 2.50, true]}","[\"\\u00e9\\n\"]"`,
		`"{\"a\":1,\"a\":2}","{\"l\":[-0,1e2,1e21,1e-7,-0.0,123456789012345678901234]}","no","null"," 5 ","{\"o\":[\"\\u001f\\/\"]}"`},
	{"ok", `"boolean"`, `true,false`, `true`},
	{"ts", `"string", "format": "date-time"`, `"2026-01-31T10:20:30.5Z","2026-03-08T07:00:00Z","2024-02-29T23:59:59Z","2021-01-03T00:00:00+01:00"`,
		`"1969-12-31T23:59:59.9994Z","1900-03-01T12:00:00Z","1999-12-31T23:59:59.999999Z","2100-07-01T00:00:00Z",` +
			`"1969-12-31T23:59:59.5Z","1970-01-01T00:00:00Z"`},
	{"d", `"string", "format": "date"`, `"2026-01-31","2026-02-01","1998-06-12","2024-12-30"`, `"1969-12-31","1582-10-10","1915-02-08"`},
	{"tags", `"array", "items": {"type": ["string", "null"]}`, `[],["a"],["Drama","a","é"]`, `[null],["",null,"null","a\"\n"]`},
	{"nums", `"array", "items": {"type": ["integer", "null"]}`, `[],[1,2,3],[7]`, `[null,9223372036854775807]`},
	{"o", `"object", "properties": {"k": {"type": "integer"}, "name": {"type": "string"}, "id": {"type": "integer"}}`,
		`{"k":1,"name":"ann","id":9},{"k":4,"name":"Bob","id":2},{}`, `{"k":-1}`},
	{"items", `"array", "items": {"type": "object", "properties": {"qty": {"type": "integer"}, "sku": {"type": "string"}}}`,
		`[],[{"qty":2,"sku":"a"},{"qty":1,"sku":"b"}]`, `[{}]`},
}

func (w *world) commitSamples(r *rand.Rand) {
	w.fields = `"id": {"type": "integer"}`
	for _, s := range samples {
		w.fields += fmt.Sprintf(`, %q: {"type": %s}`, s[0], s[1])
	}
	for id := range allRows {
		text := fmt.Sprint(`{"id":`, id)
		for _, s := range samples {
			var choices []json.RawMessage
			w.must(json.Unmarshal([]byte("["+s[2+r.IntN(1+id/ordinaryRows)]+"]"), &choices))
			if r.IntN(8) > 0 {
				text += fmt.Sprintf(",%q:%s", s[0], choices[r.IntN(len(choices))])
			}
		}
		if w.parts[0].AppendValues(text + "}"); id == 2 || id%ordinaryRows == ordinaryRows-1 {
			w.commit()
		}
	}
}

func (w *world) lines(file string) []string {
	text, err := os.ReadFile(filepath.Join("testdata", file))
	w.must(err)
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" || line[0] == '#' || line[0] == '-' })
}

// randomQueries returns queries on all ordinary rows, or on a few awkward ones: one overflow
// hides the answers for all other rows.
func (w *world) randomQueries(r *rand.Rand, grammar string) (queries []string) {
	rules := map[string][][]string{}
	for _, line := range w.lines(grammar) {
		name, choices, _ := strings.Cut(line, " ")
		rules["<"+name+">"] = append(rules["<"+name+">"], strings.Split(choices, " ¦ "))
	}
	var expand func(name string, depth int) string
	expand = func(name string, depth int) string {
		choices := rules[name][0]
		if depth > 0 {
			choices = rules[name][r.IntN(len(rules[name]))]
		}
		return placeholder.ReplaceAllStringFunc(choices[r.IntN(len(choices))], func(inner string) string { return expand(inner, depth-1) })
	}
	for range *queryCount {
		from := ordinaryRows + r.IntN(allRows-ordinaryRows)
		rules["<rows>"] = [][]string{{fmt.Sprint("t u where id < ", ordinaryRows), fmt.Sprintf("t u where id between %d and %d", from, from+5)}}
		queries = append(queries, expand("<query>", 3+r.IntN(3)))
	}
	return queries
}

type duckAnswer struct {
	Error string
	Types []string
	Rows  [][]*string
}

func (w *world) askDuckDB(queries []string) (answers []duckAnswer) {
	dir := w.t.TempDir()
	files, _, err := List(w.t.Context(), w.table(), nil, 0, 100)
	w.must(err)
	for i, f := range files {
		key, _ := w.fs.Key(w.table().Metadata.Location() + "/" + f.Path)
		body, err := w.fs.Store.Get(w.t.Context(), key, 0, -1)
		w.must(errors.Join(err, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), body, 0o600)))
	}
	in, _ := json.Marshal(queries)
	c := exec.CommandContext(w.t.Context(), *python, "testdata/answer.py", dir)
	c.Stdin, c.Stderr = bytes.NewReader(in), os.Stderr
	out, err := c.Output()
	w.must(errors.Join(err, json.Unmarshal(out, &answers)))
	return answers
}

// difference returns "" if a result has DuckDB's types and values. Only floats may differ in their
// last digits, because the order of a sum and the library of functions decide those.
func (a duckAnswer) difference(r *Result) string {
	if len(r.Rows) != len(a.Rows) || len(r.Columns) != len(a.Types) {
		return fmt.Sprintf("%d rows of %d columns, want %d of %d", len(r.Rows), len(r.Columns), len(a.Rows), len(a.Types))
	}
	for i, c := range r.Columns {
		for n, row := range r.Rows {
			got, want := row[i], a.Rows[n][i]
			if (got == nil) != (want == nil) || got != nil && (strings.ReplaceAll(a.Types[i], `"`, "") != c.Type || !sameCell(c, *got, *want)) {
				return fmt.Sprintf("row %d has the %s %q, want the %s %q", n, c.Type, (&Result{Rows: [][]*string{{got}}}).text(),
					a.Types[i], (&Result{Rows: [][]*string{{want}}}).text())
			}
		}
	}
	return ""
}

func sameCell(c Heading, got, want string) bool {
	switch {
	case got == formatBytes([]byte(want), false, cellBytesMax):
		return true
	case c.Type == "DOUBLE" || c.Type == "FLOAT":
		bits := map[string]int{"DOUBLE": 64, "FLOAT": 32}[c.Type]
		x, _ := strconv.ParseFloat(got, bits)
		y, err := strconv.ParseFloat(strings.Replace(want, "-nan", "nan", 1), bits)
		return err == nil && (x == y || math.IsNaN(x) && math.IsNaN(y) || math.Abs(x/y-1) < 1e-12)
	}
	return false
}

func sampleWorld(t *testing.T) (*world, *rand.Rand) {
	if _, err := os.Stat(*python); err != nil && *python == flag.Lookup("python").DefValue {
		t.Skip("make e2e installs DuckDB, and runs this test")
	}
	w, r := newWorld(t), rand.New(rand.NewPCG(*querySeed, 0))
	w.commitSamples(r)
	return w, r
}

// The names in these queries collide on purpose, so both engines refuse many.
func TestAnswersAreThoseOfDuckDBWhenNamesCollide(t *testing.T) {
	w, r := sampleWorld(t)
	queries, answered, onlyHere := w.randomQueries(r, "names.txt")[:*queryCount/4], 0, 0
	for i, want := range w.askDuckDB(queries) {
		got, err := w.run(queries[i], nil, roomy)
		switch _, isRefusal := errors.AsType[*Error](err); {
		case isRefusal:
		case err != nil:
			t.Errorf("%s: %v", queries[i], err)
		case want.Error != "":
			onlyHere++
			t.Logf("only DuckDB fails: %.110s: %s", want.Error, queries[i])
		default:
			if answered++; want.difference(got) != "" {
				t.Errorf("differs: %s: %s", queries[i], want.difference(got))
			}
		}
	}
	if t.Logf("of %d queries, both answer %d, and only this engine %d", len(queries), answered, onlyHere); answered < len(queries)/4 || onlyHere > answered/25 {
		t.Error("too few queries have the same outcome")
	}
}

// A query has DuckDB's answer or is refused, and refusals are rare. Planted faults show that the
// comparison can fail.
func TestAnswersAreThoseOfDuckDB(t *testing.T) {
	w, r := sampleWorld(t)
	questions := w.lines("questions.sql")
	queries := slices.Concat(questions, w.randomQueries(r, "grammar.txt"))
	answers, answered, refused, onlyHere := w.askDuckDB(queries), 0, 0, 0
	for i, want := range answers {
		got, err := w.run(queries[i], nil, roomy)
		switch _, isRefusal := errors.AsType[*Error](err); {
		case err != nil && !isRefusal || i < len(questions) && (err != nil || want.Error != ""):
			t.Errorf("%s: got %v; DuckDB: %s", queries[i], err, want.Error)
		case want.Error != "" && err == nil: // for example, DuckDB overflows in a value that the result does not need
			onlyHere++
			t.Logf("only DuckDB fails: %.110s: %s", want.Error, queries[i])
		case want.Error != "":
		case err != nil:
			refused++
			t.Logf("refused: %v: %s", err, queries[i])
		default:
			if answered++; want.difference(got) != "" {
				t.Errorf("differs: %s: %s", queries[i], want.difference(got))
			}
		}
	}
	if t.Logf("of %d queries, both answer %d, only DuckDB %d, and only this engine %d", len(queries), answered, refused, onlyHere); refused > answered/25 ||
		onlyHere > answered/100 || answered < len(queries)*9/10 {
		t.Error("too few queries have the same outcome")
	}
	// An engine with one of these faults answers as this one does for the changed query.
	for right, wrong := range map[string]string{" / ": " // ", "length(": "strlen(", "ceil(": "round(", "nulls first": "", ", null))": "))", "-02:00": "Z"} {
		found := false
		for i := len(questions); i < len(queries) && !found; i++ {
			if strings.Contains(queries[i], right) && answers[i].Error == "" {
				got, err := w.run(strings.ReplaceAll(queries[i], right, wrong), nil, roomy)
				found = err == nil && answers[i].difference(got) != ""
			}
		}
		if !found {
			t.Errorf("no random query tells %q from %q", right, wrong)
		}
	}
}
