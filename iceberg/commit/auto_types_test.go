package commit

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// The values of the first round choose the type of a field. Later ones keep that one column.
func TestInferredTypes(t *testing.T) {
	const utc, local, date = `"2026-03-05T10:15:00Z"`, `"2026-03-05T10:15:00"`, `"2026-03-05"`
	const midnight = `"2026-03-05T00:00:00Z"`
	for _, c := range []struct {
		first, later   string // values, separated by |
		column, values string
		overflows      int
	}{
		{utc, `"2026-03-05 11:15:00.000000001+01"|` + local, "timestamptz", utc + "," + utc + "," + utc, 0},
		{utc, `"soon"|5|{"a": 1}`, "timestamptz", utc + ",null,null,null", 3},
		{`"soon"|""|""|` + utc, "null", "timestamptz", "null,null,null," + utc + ",null", 3},
		{utc + "|5", "null", "timestamptz", utc + ",null,null", 1},
		{date + `|"a"|"b"`, utc, "string", date + `,"a","b",` + utc, 0},
		{date, utc + "|" + date, "timestamptz", midnight + "," + utc + "," + midnight, 0},
		{date, local + "|" + utc, "timestamptz", midnight + "," + utc + "," + utc, 0},
		{date, local, "timestamp", `"2026-03-05T00:00:00",` + local, 0},
		{date, `"soon"|[` + utc + "]", "date", date + ",null,null", 2},
		{"[" + date + "]", "[" + utc + `,"x"]`, "[timestamptz]", "[" + midnight + "],[" + utc + ",null]", 1},
		{date + "|" + local, utc, "timestamp", `"2026-03-05T00:00:00",` + local + "," + local, 1},
		{"[" + date + "]", `["x",` + date + "]", "[date]", "[" + date + "],[null," + date + "]", 1},
		{`"Up"|1776`, `-1.50|true|"300"`, "string", `"Up","1776","-1.50","true","300"`, 3},
		{"1.5", "4094.1111111111111115", "double", "1.5,4094.1111111111113", 1},
		{"1", "33.3333333333333333", "double", "1,33.333333333333336", 1},
		{"1|18446744073709551615", "2", "decimal(38, 0)", `"1","18446744073709551615","2"`, 0},
		{`{"17": 1}`, `{"x": 0.5, "y": null}`, "map<string, double>", `[{"key":"17","value":1}],[{"key":"x","value":0.5}]`, 0},
		{`{` + date + `: {"n":1}}`, `{"x": [1, "a"]}`, "map<string, string>", `[{"key":` + date + `,"value":"{\"n\":1}"}],[]`, 1},
	} {
		w := newWorld(t, 1, false).auto("")
		for _, round := range []string{c.first, c.later} {
			for value := range strings.SplitSeq(round, "|") {
				w.parts[0].AppendValues(`{"v": ` + value + "}")
			}
			w.drain(w.committer())
		}
		w.wantColumns("v " + c.column)
		if got, overflow := w.inLogOrder("v"), w.column(ident(), "kafka_overflow"); got != c.values || strings.Count(overflow, `"{`) != c.overflows {
			t.Errorf("%s and then %s give %s, and the overflow %s", c.first, c.later, got, overflow)
		}
	}
}

// A column of dates that partitions the table cannot be replaced. It still gets each date.
func TestRebuildJoinsDatesAndTimestamps(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.real, w.topic.PartitionSpec = true, "v"
	c := w.committer()
	for _, v := range []string{"2026-03-04", "2026-03-05T10:15:00Z"} {
		w.parts[0].AppendValues(`{"v": "` + v + `"}`)
		w.drain(c)
	}
	if got := w.inLogOrder("v") + " " + w.inLogOrder("v__timestamptz"); got != `"2026-03-04","2026-03-05" null,"2026-03-05T10:15:00Z"` {
		t.Errorf("the two columns have %s", got)
	}
	w.askRebuild(c, startRebuild)
	w.runRebuild(c)
	w.wantColumns("v timestamptz")
}

// A field that is a number first has two columns, until it is declared as text and rebuilt.
func TestRebuildJoinsNumbersAndText(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.real = true
	w.commitEach(w.committer(), `{"v": 300}`, `{"v": "Up"}`, `{"v": 0.5}`)
	w.wantColumns("v double, v__string string")
	c := w.auto(`{"properties": {"v": {"type": "string"}}}`).committer()
	w.askRebuild(c, startRebuild)
	if losses := w.runRebuild(c); losses != "" {
		t.Fatal(losses)
	}
	w.wantColumns("v string")
	w.wantValues()
	if got := w.inLogOrder("v"); got != `"300","Up","0.5"` {
		t.Errorf("the column has %s", got)
	}
}

// inLogOrder is like column, for a table that has a row for each offset of one partition.
func (w *world) inLogOrder(name string) string {
	var offsets []int
	var values []json.RawMessage
	for column, into := range map[string]any{"kafka_offset": &offsets, name: &values} {
		if err := json.Unmarshal([]byte("["+w.column(ident(), column)+"]"), into); err != nil {
			w.t.Fatal(err)
		}
	}
	sorted := make([]string, w.parts[0].End())
	for i, offset := range offsets {
		sorted[offset] = string(values[i])
	}
	return strings.Join(sorted, ",")
}

// A transform of time in the partition spec declares a time, whatever the first string is. A value
// with a schema keeps its own type.
func TestPartitionSpecDeclaresATime(t *testing.T) {
	for _, c := range []struct{ spec, value, columns string }{
		{"day(at)", `{"at": "2026-01-02T03:04:05Z"}`, "at timestamptz"},
		{"day(at)", `{"at": "2026-01-02 03:04:05"}`, "at timestamp"},
		{"month(e.at)", `{"e": {"at": "unknown"}, "at": "x"}`, "e {at timestamptz}, at string"},
		{"hour(at)", `{"at": "2026-01-02"}`, "at timestamptz"},
		{"day(at)", `{"schema":{"type":"struct","fields":[{"field":"at","type":"int32","name":"io.debezium.time.Date"}]},"payload":{"at":1}}`, "at date"},
	} {
		w := newWorld(t, 1, false).auto("")
		w.topic.PartitionSpec = c.spec
		w.commitEach(w.committer(), c.value)
		w.wantColumns(c.columns)
		w.equal("rows", w.rows(ident()), want(0, 0))
	}
}

// Rare deep fields leave room for a frequent one of the same round, and for later ones at the top.
func TestWideEventsLeaveRoom(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	var members []string
	for i := range 100 {
		members = append(members, fmt.Sprintf(`"f%d": 1`, i))
	}
	for kind := range 15 {
		w.parts[0].AppendValues(fmt.Sprintf(`{"k%d": {"body": {%s}}}`, kind, strings.Join(members, ",")))
	}
	w.parts[0].AppendValues(`{"by": {"user": {"id": 1, "name": "a"}}}`, `{"by": {"user": {"id": 2, "name": "b"}}}`)
	w.drain(w.committer())
	w.commitEach(w.committer(), `{"ref": "main", "issue": {"number": 1, "title": "t"}}`)
	meta := w.load(ident())
	for _, name := range []string{"k14", "by.user.name", "ref", "issue.title"} {
		if _, ok := meta.CurrentSchema().FindFieldByName(name); !ok || len(meta.Schemas()) != 3 {
			t.Errorf("after %d schemas, the column %s exists: %v", len(meta.Schemas()), name, ok)
		}
	}
	w.wantValues()
}

func TestChangedSpecDeclaresALaterFieldATime(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	w.commitEach(w.committer(), `{"n": 1}`)
	w.topic.PartitionSpec = "day(at)"
	w.commitEach(w.committer(), `{"at": "unknown"}`)
	w.wantColumns("n long, at timestamptz")
}
