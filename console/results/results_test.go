package results

import (
	"strings"
	"testing"

	"tidewater/iceberg/sql"
)

// result takes lines that end with ";", and fields that end with "|". The column n has numbers.
func result(text string) *sql.Result {
	r, lines := new(sql.Result), strings.Split(text, ";")
	for name := range strings.SplitSeq(lines[0], "|") {
		r.Columns = append(r.Columns, sql.Heading{Name: name, Number: name == "n"})
	}
	for _, line := range lines[1:] {
		row := make([]*string, len(r.Columns))
		for i, cell := range strings.Split(line, "|") {
			if cell != "" {
				row[i] = &cell
			}
		}
		r.Rows = append(r.Rows, row)
	}
	return r
}

func TestCSVHasEachRowAndNoFormula(t *testing.T) {
	for in, want := range map[string]string{
		"s|n|kafka_key;=1+1|-2|k;a,b||": "s,n,kafka_key\n'=1+1,-2,k\n\"a,b\",,\n",
		"s;;a":                          "s\n\"\"\na\n",
	} {
		r := result(in)
		var out strings.Builder
		if err := CSV(&out, r); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); got != want || Partial(r) {
			t.Errorf("%s: got %q, want %q; partial: %v", in, got, want, Partial(r))
		}
	}
	if !Partial(result("s;" + strings.Repeat("x", 256) + "…")) {
		t.Error("a value that is cut off counts as whole")
	}
}

func TestOnlyResultsOverTimeGetAChart(t *testing.T) {
	for in, want := range map[string]string{
		"t|n;1970-01-02|-2;1970-01-01|1;|7":             `"at":[0,86400],"lines":[{"label":"n","colour":"accent","values":[1,-2]}]`,
		"t|n;1970-01-01 00:00:01.5+00|nan;1970-01-02|1": `"at":[1.5,86400],"lines":[{"label":"n","colour":"accent","values":[null,1]}]`,
		"s|t|n;a|1970-01-01|1;b|1970-01-02|2":           `{"label":"b: n","colour":"memory","values":[null,2]}`,
		"t|n;1970-01-01|1;1970-01-01|2;1970-01-02|3":    "",
		"s|n;a|1;b|2": "",
		"t|n":         "",
	} {
		if got := Chart(result(in)); (got == nil) != (want == "") || got != nil && !strings.Contains(got.Data, want) {
			t.Errorf("%s: got %+v, want %s", in, got, want)
		}
	}
}

func TestChartShortensTheNamesOfColumns(t *testing.T) {
	r := result("s|t|n;a|1970-01-01|1;b|1970-01-02|2")
	r.Columns[2].Name = strings.Repeat("n", 1<<20)
	if got := len(Chart(r).Data); got > 1000 {
		t.Errorf("the chart has %d bytes", got)
	}
}
