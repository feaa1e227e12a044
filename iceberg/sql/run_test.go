package sql

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/internal/testalloc"
)

// test/e2e/query.py compares many more queries, on all types, with DuckDB.
func TestAnswersFollowSQL(t *testing.T) {
	w := newWorld(t)
	w.commit()
	w.want("SELECT count(*), sum(n), max(s) FROM t", "0,NULL,NULL")
	w.commit(`{"n": 1, "x": 0.5, "s": "ab", "ok": true, "at": {"city": "Oslo"}}`, `{"n": 2, "x": -0.0, "s": "", "at": {}}`)
	w.commit(`{"x": 0, "s": "é_"}`, `{"n": 9223372036854775807, "ok": false}`, `{"n": 9223372036854775807, "s": "it's", "at": {"city": "Oslo"}}`)
	for where, offsets := range map[string]string{
		"n > 1": "1 3 4", "NOT n > 1": "0", "n <> 1": "1 3 4", "n IS NULL": "2", "NOT (n IS NOT NULL)": "2",
		"n < 1.5": "0", "n = 1.5": "", "n >= 1.5 AND n <= 2e0": "1", "n > -0.5 AND n < 2": "0", "n < 9223372036854775808": "0 1 3 4",
		"n = 9223372036854775806": "", "n NOT IN (1, 2)": "3 4", "n NOT BETWEEN 2 AND 3": "0 3 4", "x = 0": "1 2",
		"NOT (n = 1 OR ok = TRUE)": "3", "NOT (n = 1 AND ok = true)": "1 3 4", "n = 1 OR n = 2 AND s = 'x'": "0",
		"s = ''": "1", "s = 'it''s'": "4", "s LIKE '__'": "0 2", "s NOT LIKE '%b'": "1 2 4", `AT."city" = 'Oslo'`: "0 4", "at.city IS NULL": "1 2 3",
		"kafka_timestamp = '1970-01-01T01:00:01+01:00' AND n = 1": "0",
	} {
		w.want("select kafka_offset from topics.t where "+where+" order by 1", offsets)
	}
	w.want("SELECT count(*), count(n), sum(n), min(s), max(s), avg(x) FROM t;", "5,4,18446744073709551617,,é_,0.16666666666666666")
	w.want("SELECT at.city AS c, count(*) FROM t GROUP BY c ORDER BY c DESC", "Oslo,2 NULL,3")
	w.want("SELECT count(*) FROM t GROUP BY x ORDER BY x", "2 1 2")
	w.want("SELECT s FROM t WHERE n = 7 GROUP BY s", "")
	w.want("SELECT s AS n FROM t ORDER BY n DESC LIMIT 2", "é_ it's")
	w.want("SELECT count(*) FROM t LIMIT 0", "")
	w.want("SELECT * FROM t WHERE n = 1 -- the first", `1,0.5,ab,true,{"city":"Oslo"},0,0,1970-01-01 00:00:01+00,NULL,[]`)
}

// coalesce works wherever a column does, also on files that lack values for its first argument.
func TestCoalesceTakesTheFirstValue(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": -1, "s": "a"}`, `{"n": 2, "at": {"city": "Oslo"}}`)
	w.commit(`{"x": 0.5, "n": 7}`, `{}`)
	w.want("SELECT coalesce(x, n), COALESCE(s, at.city, 'none'), coalesce(ok, TRUE) FROM t ORDER BY kafka_offset",
		"-1,a,true 2,Oslo,true 0.5,none,true NULL,none,true")
	w.want("SELECT sum(coalesce(x, n)), count(coalesce(x, n)), min(coalesce(n, kafka_partition)) FROM t", "1.5,3,-1")
	w.want("SELECT kafka_offset FROM t WHERE coalesce(x, n) > 1 OR coalesce(x, coalesce(n, -5)) = -5 ORDER BY 1", "1 3")
	w.want("SELECT coalesce(s, 'none') AS name, count(*) FROM t GROUP BY coalesce(s, 'none') ORDER BY name", "a,1 none,3")
	w.want("SELECT n FROM t ORDER BY coalesce(x, n) DESC LIMIT 1", "2")
	w.want("SELECT count(*) FROM t WHERE coalesce(x, n) IS NULL", "1")
	w.want("SELECT coalesce(s::text, n::text) FROM t ORDER BY kafka_offset", "a 2 7 NULL") // the advice for a split column
}

// The part at fault is in «».
var faultyQueries = map[string]string{
	"«DELETE» FROM t":                              "begins with SELECT",
	"SELECT n FROM t «JOIN» u":                     "A join needs DuckDB",
	`SELECT n FROM t WHERE s = «"a"»`:              "no column a",
	"SELECT n FROM t WHERE s = «'»a":               "Close this quote",
	"SELECT n FROM t WHERE (n = 1«»":               "ends too early",
	"SELECT n, «order» FROM t":                     `write "order"`,
	"SELECT sum(n) «OVER» () FROM t":               "A window function needs",
	"FROM t WHERE n IN («SELECT» 1)":               "A subquery needs",
	"FROM t, «u»":                                  "A join needs",
	"«with» m AS (FROM t) FROM m":                  "WITH needs",
	"FROM t «QUALIFY» rank() OVER () = 1":          "QUALIFY needs",
	"SELECT n % 2 k FROM t GROUP BY 1, «k»":        "already",
	"SELECT -n k FROM t GROUP BY ALL HAVING «k»":   "list the keys",
	"SELECT «[s->'a']» FROM t":                     "does not take",
	"SELECT «try_cast('é' AS blob)»":               "cannot convert",
	"SELECT «1_e2»":                                "Write a number",
	"«PIVOT» t ON s":                               "PIVOT needs",
	"FROM t «PIVOT» (sum(n) FOR s IN ('a'))":       "PIVOT needs",
	"FROM «(»SELECT unnest(l) FROM t)":             "FROM t, unnest(list)",
	"SELECT at.city FROM t ORDER BY «city»":        "no column city",
	"SELECT n FROM t ORDER BY «-(-1)»":             "position",
	"SELECT n AS é FROM t ORDER BY «É»":            "no column",
	"SELECT n rowid FROM t WHERE «rowid» = 1":      "another alias",
	"SELECT max(s) user FROM t HAVING «user»":      "another alias",
	"SELECT s = «s->>'a'» FROM t":                  "brackets",
	"SELECT «2147483647 + 1»":                      "does not fit",
	"SELECT «interval '1.5' hour»":                 "does not take",
	"SELECT DISTINCT s FROM t ORDER BY «n»":        "only selected",
	"SELECT n FROM «other»":                        "only t",
	"SELECT n, -- a note\n «at.town» FROM t":       "Choose from at.city",
	"SELECT «min(at)» FROM t":                      "is a struct",
	"SELECT n FROM t WHERE «at» = 1":               "is a struct",
	"SELECT n FROM my«-»topic":                     "double quotes",
	"SELECT «kafka_headers.key» FROM t":            "only a struct",
	"SELECT n FROM t ORDER BY «kafka_headers»":     "type list",
	"SELECT «entropy(n)» FROM t":                   "no function",
	"SELECT coalesce(n, «s») FROM t":               "one type",
	"SELECT coalesce(s, «0») FROM t":               "one type",
	"SELECT coalesce(at, «s») FROM t":              "one type",
	"SELECT n FROM t WHERE «sum(n) > 1»":           "use HAVING",
	"SELECT «sum(n, x)» FROM t":                    "does not take",
	"SELECT «sum(s)» FROM t":                       "does not take (VARCHAR)",
	"SELECT «s», count(*) FROM t":                  "Add it to GROUP BY",
	"SELECT s FROM t GROUP BY s ORDER BY «n»":      "Add it to GROUP BY",
	"SELECT count(*) FROM t GROUP BY «1»":          "aggregate",
	"SELECT n FROM t ORDER BY «2»":                 "from 1 to 1",
	"SELECT n AS a, s AS a FROM t ORDER BY «a»":    "Several",
	"SELECT n FROM t WHERE n < «1e999»":            "38 digits",
	"SELECT n FROM t WHERE «n LIKE '1'»":           "does not take (BIGINT, VARCHAR)",
	"SELECT n FROM t WHERE kafka_timestamp > «17»": "such as '2026",
	"SELECT n FROM t LIMIT «-1»":                   "whole number",
}

var marks = strings.NewReplacer("«", "", "»", "")

func TestErrorsPointAtTheFault(t *testing.T) {
	w := newWorld(t)
	w.commit(`{}`)
	for marked, words := range faultyQueries {
		sql := marks.Replace(marked)
		var e *Error
		if _, err := w.run(sql, nil, roomy); !errors.As(err, &e) || e.From < 0 {
			t.Errorf("%s: got %v", marked, err)
		} else if got := sql[:e.From] + "«" + sql[e.From:e.To] + "»" + sql[e.To:]; got != marked || !strings.Contains(e.Text, words) {
			t.Errorf("got %s: %s\nwant %s: %s", got, e.Text, marked, words)
		}
	}
}

// Any text is a plan, or an error whose place is inside the text.
func FuzzParse(f *testing.F) {
	for marked := range faultyQueries {
		f.Add(marks.Replace(marked))
	}
	f.Add(`SELECT *, at."city" AS c FROM t WHERE NOT (n IN (1, -2.5e3) OR kafka_key = '\xFF\') AND s LIKE '%_' ORDER BY c DESC, 1 LIMIT 3;`)
	f.Add("SELECT s, avg(x) FROM t WHERE kafka_timestamp BETWEEN '2026-01-01' AND '2026-01-01 10:00' GROUP BY 1")
	f.Add("SELECT n FROM t WHERE " + strings.Repeat("(", 2000) + "n=1" + strings.Repeat(")", 2000))
	f.Add("SELECT n FROM t WHERE " + strings.Repeat("(", 4000))
	f.Add("\x00\xff")
	f.Add("")
	for _, question := range (&world{t: f}).lines("questions.sql") {
		f.Add(question)
	}
	value, err := columns.Compile(`{"type": "object", "properties": {` + fields + `}}`)
	if err != nil {
		f.Fatal(err)
	}
	sc := columns.TableSchema(value)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, sql string) {
		q, err := Parse(sql)
		if err == nil {
			q.AtSnapshot(1)
			_, err = newBinder(q, roomy.inBroker()).statement(sc)
		}
		if e := (*Error)(nil); err != nil && (!errors.As(err, &e) || e.From < -1 || e.From > e.To || e.To > len(sql)) {
			t.Fatalf("got %#v", err)
		}
	}))
}

// fill writes three files of 300 rows, with several row groups each and a wide column s.
func (w *world) fill() {
	w.rowGroupBytes = 64 << 10
	for file := range 3 {
		var values []string
		for n := file * 300; n < file*300+300; n++ {
			var wide strings.Builder
			for range 40 {
				wide.WriteString(rand.Text())
			}
			values = append(values, fmt.Sprintf(`{"n": %d, "x": %d.5, "s": "%04d%s"}`, n, n, n, &wide))
		}
		w.commit(values...)
	}
}

func TestQueryReadsOnlyWhatItNeeds(t *testing.T) {
	w := newWorld(t)
	w.fill()
	all := w.want("SELECT count(s) FROM t", "900")
	if narrow := w.want("SELECT count(n) FROM t", "900"); all.RowGroupsRead < 9 || narrow.BytesRead > all.BytesRead/2 {
		t.Errorf("a narrow column takes %d bytes, and a wide one %d in %d row groups", narrow.BytesRead, all.BytesRead, all.RowGroupsRead)
	}
	for sql, rows := range map[string]string{
		"SELECT n FROM t WHERE n = 400": "400", "SELECT n FROM t WHERE x > 899": "899", "SELECT n FROM t WHERE s BETWEEN '0400' AND '0401'": "400",
		"SELECT n + 1 FROM t u WHERE 2 * 200.0 = u.n AND len(s) > 1": "401", "SELECT n FROM t WHERE n IN (4e2, 400.5)": "400",
		"SELECT n FROM t ORDER BY n DESC LIMIT 2": "899 898", "SELECT count(*) FROM t WHERE NOT n >= 3 OR x IS NULL": "3", "SELECT ok FROM t LIMIT 1": "NULL",
	} {
		if r := w.want(sql, rows); r.Files != 3 || r.FilesRead != 1 || r.RowGroupsRead != 1 {
			t.Errorf("%s reads %d of %d files, and %d row groups", sql, r.FilesRead, r.Files, r.RowGroupsRead)
		}
	}
	if r := w.want("SELECT count(*) FROM t", "900"); r.FilesRead != 0 {
		t.Errorf("count(*) reads %d files", r.FilesRead)
	}
	if r := w.want("SELECT count(1) FROM t WHERE kafka_timestamp > now() - interval 1 hour", "0"); r.FilesRead != 0 {
		t.Errorf("the last hour reads %d old files", r.FilesRead)
	}
	w.want("SELECT n FROM t ORDER BY x LIMIT 3", "0 1 2")
}

// Parquet leaves out a bound that is too long, and can keep the other one.
func TestTextWithoutAnUpperBoundIsFound(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1, "s": "a"}`, `{"n": 2, "s": "`+strings.Repeat("z", 5000)+`"}`)
	w.wantInBroker("SELECT n, s FROM t WHERE s > 'b'", "2,"+strings.Repeat("z", cellBytesMax)+"…")
	w.wantStream("SELECT n, s FROM t WHERE s > 'b'", "2,"+strings.Repeat("z", 5000))
}

func TestLimitsRefuseAndNeverShortenSilently(t *testing.T) {
	w := newWorld(t)
	w.fill()
	with := func(change func(*Limits)) Limits { l := roomy; change(&l); return l }
	w.wantRefusal("SELECT n FROM t GROUP BY n LIMIT 1", with(func(l *Limits) { l.Groups = 899 }), "more than 899 groups")
	w.wantRefusal("SELECT max(s) FROM t", with(func(l *Limits) { l.ReadBytes = 300 << 10 }), "would read more")
	w.wantRefusal("SELECT count(*) FROM t", with(func(l *Limits) { l.ReadBytes = 1 }), "would read more")
	w.wantRefusal("SELECT count(s) FROM t", with(func(l *Limits) { l.MemoryBytes = 50 << 10 }), "memory to read a file")
	w.wantRefusal("SELECT s FROM t GROUP BY s", with(func(l *Limits) { l.MemoryBytes = 512 << 10 }), "narrow it")
	w.wantRefusal("SELECT n FROM t ORDER BY s", with(func(l *Limits) { l.MemoryBytes = 512 << 10 }), "narrow it")
	w.wantRefusal("SELECT "+strings.Repeat("*, ", 30)+"n FROM t", roomy, "more than 200 columns")
	for limit, more := range map[string]bool{"": true, "LIMIT 6": true, "LIMIT 5": false} {
		r, err := w.run("SELECT n FROM t ORDER BY n "+limit, nil, with(func(l *Limits) { l.Rows = 5 }))
		if err != nil || r.More != more || r.text() != "0 1 2 3 4" {
			t.Errorf("%q: got %+v, %v", limit, r, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	q, _ := Parse("SELECT max(n) FROM t")
	if r, err := q.Run(ctx, w.table(), nil, roomy); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled query returns %+v, %v", r, err)
	}
}

// Uncancelled, this match takes 4e10 steps.
func TestCancelledLikeEndsWithinOneValue(t *testing.T) {
	var cancelled atomic.Bool
	cancelled.Store(true)
	if matches([]byte(strings.Repeat("a", 10<<20)+"b"), []byte("%"+strings.Repeat("a", 4000)+"b"), &cancelled) {
		t.Error("the match ran to its end")
	}
}

func TestCancelledSortMovesNoRow(t *testing.T) {
	e := newExecution(&source{bounds: roomy.inBroker()}, &plan{orderBy: []sortKey{{}}, limit: 2})
	e.top.rows = [][]value{{exactValue(2)}, {exactValue(1)}}
	e.row.cancelled.Store(true)
	if e.top.sorted()[0][0].int() != 2 {
		t.Error("the sort ran to its end")
	}
}

func TestSumThatOverflowsIsRefused(t *testing.T) {
	for _, n := range []decimal128.Num{exactMax, exactMax.Negate()} {
		var r row
		s := state{value: value{exact: n}}
		if addToSum(&r, &s, []value{{exact: n, set: true}}); r.err == nil {
			t.Errorf("twice %v is %v", n, s.value.exact)
		}
	}
}

func TestColumnsFollowTheirIDsThroughChanges(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1, "s": "old"}`)
	first := w.table().Metadata.CurrentSnapshot().SnapshotID
	w.engine(func(tx *icetable.Transaction) error {
		return tx.UpdateSchema(true, false).RenameColumn([]string{"n"}, "m").DeleteColumn([]string{"s"}).Commit()
	})
	w.commit(`{"n": 2, "s": "new"}`) // the table gets new columns n and s
	w.want("SELECT m, n, s FROM t ORDER BY kafka_offset", "1,NULL,NULL NULL,2,new")
	w.want("SELECT m FROM t WHERE s IS NULL", "1")
	if r, err := w.run("SELECT n, s FROM t", &first, roomy); err != nil || r.text() != "1,old" || *r.Snapshot != first {
		t.Errorf("the first snapshot has %+v, %v", r, err)
	}
	if _, err := w.run("SELECT n FROM t", new(int64(7)), roomy); err == nil || !strings.Contains(err.Error(), "no snapshot 7") {
		t.Errorf("an unknown snapshot: %v", err)
	}
}

// Whoever may commit to a table can list another table's manifests in it.
func TestFilesOfAnotherTableRevealNothing(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1}`)
	mine := scan.At(w.fs, ident, movedTable{w.table().Metadata})
	for _, sql := range []string{"SELECT n FROM t", "SELECT count(*) FROM t", "SELECT n FROM t WHERE n > 5"} {
		q, _ := Parse(sql)
		r, err := q.Run(t.Context(), mine, nil, roomy)
		if err == nil || !strings.Contains(err.Error(), "outside") || strings.Contains(err.Error(), ".parquet") {
			t.Errorf("%s: got %+v, %v", sql, r, err)
		}
	}
	if files, _, err := List(t.Context(), mine, nil, 0, 10); err != nil || len(files) != 1 || files[0] != (File{}) {
		t.Errorf("the files are %+v, %v", files, err)
	}
}

func TestDamagedFileIsAnError(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1}`, `{"n": 2}`)
	files, _, err := List(t.Context(), w.table(), nil, 0, 1)
	w.must(err)
	key, _ := w.fs.Key(w.table().Metadata.Location() + "/" + files[0].Path)
	body, err := w.fs.Store.Get(t.Context(), key, 0, -1)
	w.must(err)
	for _, damaged := range [][]byte{body[:len(body)-1], append(make([]byte, 100), body[100:]...)} {
		w.must(w.fs.Store.Put(t.Context(), key, damaged))
		if r, err := w.run("SELECT * FROM t", nil, roomy); err == nil {
			t.Errorf("a damaged file has the rows %s", r.text())
		}
	}
}

func TestPagesOfTheListHaveEveryFileOnce(t *testing.T) {
	w := newWorld(t)
	for range 11 { // the committer merges some of the manifests
		w.commit(`{}`, `{}`)
	}
	seen := map[Range]bool{}
	for skip := int64(0); skip < 15; skip += 3 {
		files, total, err := List(t.Context(), w.table(), nil, skip, 3)
		if err != nil || total != 11 || int64(len(files)) != max(min(3, 11-skip), 0) {
			t.Fatalf("after %d: %d of %d files, %v", skip, len(files), total, err)
		}
		for _, f := range files {
			if seen[f.Offsets] || f.Rows != 2 || f.Bytes == 0 || f.Offsets.Last != f.Offsets.First+1 || f.Newest.Unix() != 1 {
				t.Errorf("the list has %+v", f)
			}
			seen[f.Offsets] = true
		}
	}
}

// A query reaches the fields in kafka_overflow, and the error for an unknown column says how.
func TestExtractReachesTheOverflow(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1}`, `{"n": "\u006fne"}`, `{"n": [null, {"a b": 2}]}`)
	for path, want := range map[string]string{
		"$.n": `NULL one [null,{"a b":2}]`, `$.n[1]."a b"`: "NULL NULL 2", "$.n[0]": "NULL NULL NULL", "$[0]": "NULL NULL NULL",
	} {
		w.want("SELECT json_extract_string(kafka_overflow, '"+path+"') FROM t ORDER BY kafka_offset", want)
	}
	w.want("SELECT kafka_offset FROM t WHERE json_extract_string(kafka_overflow, '$.n') = 'one'", "1")
	for item, want := range map[string]string{
		"at.zip": "(kafka_overflow, '$.at.zip')", "json_extract_string('text', '$.a')": "not JSON",
		"json_extract_string(kafka_overflow, '$.*')": "Write a path", "json_extract_string(*)": "Name a column",
	} {
		if _, err := w.run("SELECT "+item+" FROM t", nil, roomy); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s gives %v, want %q", item, err, want)
		}
	}
}

// Each spelling of a path gets its own copy of a text with an escape.
func TestExtractedTextsCountAsMemory(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": [["\n` + strings.Repeat("a", 100<<10) + `"]]}`)
	var calls []string
	for i := range 49 {
		calls = append(calls, fmt.Sprintf("count(json_extract_string(kafka_overflow, '$.n[%0*d][%0*d]'))", 1+i/7, 0, 1+i%7, 0))
	}
	limits := roomy
	limits.MemoryBytes = 4 << 20
	_, err := w.run("SELECT "+calls[0]+" FROM t", nil, limits)
	w.must(err)
	w.wantRefusal("SELECT "+strings.Join(calls, ",")+" FROM t", limits, "4 MiB of memory.")
}

// Each column has about 100 kB of pages, and a dictionary that counts as 240 kB.
func TestDictionariesOfAllColumnsShareTheMemory(t *testing.T) {
	w := newWorld(t)
	w.fields = `"a": {"type": "string"}, "b": {"type": "string"}, "c": {"type": "string"}`
	values := make([]string, 15_000)
	for i := range values {
		values[i] = fmt.Sprintf(`{"a": "%d", "b": "%[1]d", "c": "%[1]d"}`, i/3)
	}
	w.commit(values...)
	limits := roomy
	limits.MemoryBytes = 640 << 10
	_, err := w.run("SELECT count(a) FROM t", nil, limits)
	w.must(err)
	w.wantRefusal("SELECT count(a), count(b), count(c) FROM t", limits, "memory to read a file")
}
