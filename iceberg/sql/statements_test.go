package sql

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"tidewater/internal/testalloc"
	"tidewater/internal/testrace"
)

func TestStatementsWithoutATable(t *testing.T) {
	for text, want := range map[string]string{"SELECT 1 + 1, count(*)": "0 2,1", "show tables;": "1 a b", "DESCRIBE SELECT 1.5 x": "2 x,DECIMAL(2,1)"} {
		q, err := Parse(text, "b", "a")
		if err != nil {
			t.Fatal(err)
		}
		if r, err := q.Run(t.Context(), nil, nil, roomy); err != nil || q.Table() != "" || fmt.Sprint(q.Kind(), " ", r.text()) != want {
			t.Errorf("%s: got %+v, %v", text, r, err)
		}
	}
}

func TestClausesWorkWithEachReader(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1, "s": "a,b"}`, `{"n": 2, "s": "b"}`, `{"n": 3}`)
	first := w.table().Metadata.CurrentSnapshot().SnapshotID
	w.want("DESCRIBE t", "n,BIGINT x,DOUBLE s,VARCHAR ok,BOOLEAN at,STRUCT(city VARCHAR) kafka_partition,INTEGER kafka_offset,BIGINT "+
		"kafka_timestamp,TIMESTAMPTZ kafka_key,BLOB kafka_headers,STRUCT(key VARCHAR, value BLOB)[]")
	w.want("SELECT n FROM t LIMIT 1 OFFSET 1", "2")
	w.want("SELECT n FROM t ORDER BY n DESC OFFSET 2", "1")
	w.want("SELECT DISTINCT n > 1 FROM t OFFSET 1", "true")
	w.wantRefusal("SELECT corr(1 + n * 1e-15, n) FROM t", roomy, "only by rounding")
	w.wantRefusal("SELECT at.city, count(*) FROM t GROUP BY ALL HAVING at.city > 'a'", roomy, "list the keys")
	w.want("SELECT 7 FROM t LIMIT 2", "7 7")
	w.want("SELECT p, sum(n) FROM t, unnest(split(s, ',')) u(p) GROUP BY ALL ORDER BY ALL", "a,1 b,3")
	w.commit(`{"n": 4, "s": "0"}`)
	w.want("SELECT n FROM t ORDER BY s NULLS FIRST LIMIT 1", "3")
	q, _ := Parse("SELECT max(u.n) FROM t u WHERE n > 0")
	w.want(q.AtSnapshot(first), "3")
	w.want("SELECT max(n) FROM t AT (TIMESTAMP => now() + interval 1 minute)", "4")
	w.wantRefusal("FROM t AT (TIMESTAMP => '2001-01-01')", roomy, "no snapshot")
}

// A broker shows only the start of a list, but computes with all of it.
func TestFunctionsSeeAllOfALongList(t *testing.T) {
	w := newWorld(t)
	w.fields = `"l": {"type": "array", "items": {"type": "integer"}}`
	long := `{"l": [` + strings.Repeat("1000000000,", 50_000)
	w.commit(long+"1]}", long+"2]}")
	w.want("SELECT max(len(l)), sum(l[-1]) FROM t", "50001,3")
	w.want("SELECT count(DISTINCT l) FROM t", "2")
	w.want("SELECT count(*) FROM t GROUP BY l", "1 1")
	limits := roomy
	limits.MemoryBytes = 2 << 20
	w.wantRefusal("SELECT len(l) FROM t", limits, "too large for the console")
}

func nest(before, inner, after string, n int) string {
	return strings.Repeat(before, n) + inner + strings.Repeat(after, n)
}

func TestCostlyQueriesAreRefusedEarly(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1, "s": "` + strings.Repeat("a", 200_000) + `"}`)
	doubling := func(first, op string) string {
		for i := range 60 {
			first += fmt.Sprintf(" a%d, a%[1]d %s a%[1]d", i, op)
		}
		return first
	}
	limits := roomy
	limits.MemoryBytes = 4 << 20
	for _, c := range [][2]string{
		{nest("(", "n", ")", 1000), "levels deep"},
		{nest("", "n", "+1", 1000), "levels deep"},
		{doubling("n", "+"), "too large"},
		{doubling("'a'", "||"), "memory"},
		{nest("(", "ok", " in (ok, ok))", 60), "too large"},
		{nest("nullif(", "n", ", 1)", 60), "too large"},
		{nest("case ", "n", " when 1 then 1 when 2 then 2 end", 60), "too large"},
		{"replace(s, 'a', s)", "memory"},
		{"concat(" + nest("s,", "s", "", 1500) + ")", "memory"},
		{"[" + nest("s,", "s", "", 1500) + "]", "memory"},
		{nest("["+strings.Repeat("s,", 18), "s", "][1]", 90), "memory"},
		{"regexp_replace(s, '.+', '" + strings.Repeat(`\0`, 500) + "')", "memory"},
		{"s ~ '(" + strings.Repeat("a", 1000) + "){1000}'", "too large"},
		{"s ~ '(a?){900}b'", "too much work"},
		{"regexp_replace(s, 'a*b|a', '', 'g')", "too much work"},
		{`regexp_matches(s, '[B-\x{1e942}B-\x{1e942}]', 'i')`, "too wide"},
		{"regexp_extract(s, '" + strings.Repeat("(a)", 10) + "', 10)", "regexp_extract"}, // DuckDB refuses it, too
		{"string_agg(s)", "memory"},
		{"list(s)", "memory"},
		{"first(c ORDER BY n)", "memory"},
		{"median(n), median(n + 1), median(n + 2)", "memory"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		w.wantRefusal("SELECT "+c[0]+" FROM t, unnest(split(s, '')) u(c)", limits, c[1])
		// A build for the race detector allocates more.
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 64<<20 && !testrace.Enabled {
			t.Errorf("%.50s allocates %d MiB", c[0], (after.TotalAlloc-before.TotalAlloc)>>20)
		}
	}
	// Uncancelled, this one row takes 4e10 steps.
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	q, _ := Parse("SELECT max(upper(s)) FROM t, unnest(split(s, ''))")
	if _, err := q.Run(ctx, w.table(), nil, roomy); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("after its deadline, a query returns %v", err)
	}
}

// For a pattern that begins with ^, Go can build a second program with many copies of a class.
func TestAnchoredPatternTakesLittleMemory(t *testing.T) {
	q, err := Parse(`SELECT regexp_matches('a', '(?:` + strings.Repeat("^", 20) + `){49}[\p{Ll}\p{Cn}\p{Mn}\p{Po}\p{Ps}]')`)
	if err != nil {
		t.Fatal(err)
	}
	if bytes := testalloc.Allocated(func() { _, err = q.Run(t.Context(), nil, nil, roomy) }); err != nil || bytes > 4<<20 {
		t.Errorf("the query allocates %d bytes: %v", bytes, err)
	}
}

func TestQuote(t *testing.T) {
	for name, want := range map[string]string{"größe_1": "größe_1", "select": `"select"`, "1a": `"1a"`, `a"/*`: `"a""/*"`, "": `""`} {
		if got := Quote(name); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if n := testing.AllocsPerRun(1, func() { Quote(strings.Repeat("/*a", 300)) }); n > 10 {
		t.Errorf("a name that is no word is parsed, with %v allocations", n)
	}
}

func TestCancelledRowComparesNothing(t *testing.T) {
	var r row
	r.cancelled.Store(true)
	(&expr{slot: -1, lazy: func(*row, []*expr) value { t.Error("a function still runs"); return value{} }}).eval(&r)
}

// Each function of the docs takes some arguments, and refuses all others without a panic.
func TestFunctionsCheckTheirArguments(t *testing.T) {
	w := newWorld(t)
	w.commit(`{}`)
	sc, lists := w.table().Metadata.CurrentSchema(), []string{""}
	for i := 0; strings.Count(lists[i], ",") < 3; i++ {
		for _, arg := range []string{"1", "'day'", "null", "now()", "[1]"} {
			lists = append(lists, lists[i]+arg+",")
		}
	}
	lists = append(lists, "at", "at, 'city'", "interval 1 day, now()", "s, 'a'", "ok ORDER BY n")
	_, page, _ := strings.Cut(strings.Join(w.lines("../../../docs/sql.md"), "\n"), "| aggregates |")
	page, _, _ = strings.Cut(page, "\nThe answers")
	names := regexp.MustCompile("`([a-z_0-9]+)`").FindAllStringSubmatch(page, -1)
	if len(names) < 50 {
		t.Fatalf("the docs name %d functions", len(names))
	}
	for _, name := range names {
		works := false
		for _, args := range lists {
			if q, err := Parse("SELECT " + name[1] + "(" + args + ") FROM t"); err == nil {
				_, err = newBinder(q, roomy.inBroker()).statement(sc)
				works = works || err == nil
			}
		}
		if !works {
			t.Errorf("%s takes no arguments at all", name[1])
		}
	}
}
