package main

import (
	"fmt"
	"strings"
	"testing"
)

// The command answers from a table and its dead letters, in each format. test/e2e/query.py tests it
// with DuckDB.
func TestSQLAnswersWithoutOtherSoftware(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.withBucket("bucket", ".9")
	bs.start(0)
	bs.whole(0, 1)
	must(t, "", "topic", "create", "shop.orders", "-p", "1", "--tiered", bs.kafka(0), "-c", "tidewater.iceberg.mode=json", "-c",
		`tidewater.iceberg.json.schema={"type": "object", "properties": {"n": {"type": "integer"}, "Note": {"type": "string"},
		"to": {"type": "object", "properties": {"city": {"type": "string"}}}}}`)
	must(t, `{"n": 1, "Note": "a\tb", "to": {"city": "Oslo"}}`+"\n{}\nno JSON\n", "produce", "shop.orders", bs.kafka(0))
	catalog := "--catalog=http://" + bs.keys[0]["catalog-addr"].(string)
	answers := func(query, format, want string) {
		t.Helper()
		until(t, query, func() error {
			out, bad, err := cli(t, query, "sql", "-", "-o", format, catalog)
			bad, _, noted := strings.Cut(bad, "note: table topics.shop_orders has records that are dead letters: 1 (")
			if err != nil || out != want || noted == strings.Contains(query, "__dlq") || bad != "1 row, answered by the built-in engine\n" {
				return fmt.Errorf("%v: %s%s", err, out, bad)
			}
			return nil
		})
	}
	const first = "select n, to, note, kafka_key from shop.orders where to.city = 'Oslo'"
	answers(first, "json", `{"n":1,"to":{"city":"Oslo"},"Note":"a\tb","kafka_key":null}`+"\n")
	answers(first, "table", "n  to               Note  kafka_key\n"+`1  {"city":"Oslo"}  a\tb  NULL`+"\n")
	answers(first, "csv", "n,to,Note,kafka_key\n"+`1,"{""city"":""Oslo""}",`+"a\tb,\n")
	for query, want := range map[string]string{"select 1": "1\n1\n", "show tables": "name\nshop_orders\nshop_orders__dlq\n"} {
		if out, _, err := cli(t, "", "sql", query, "-o", "csv", catalog); err != nil || out != want {
			t.Errorf("%s: got %q, %v", query, out, err)
		}
	}
	if _, bad, err := cli(t, "", "sql", "describe shop.orders", catalog); err != nil || strings.Contains(bad, "note:") {
		t.Errorf("describe: %v: %s", err, bad)
	}
	answers("select count(*) as dead from shop_orders__dlq", "yaml", "---\ndead: 1\n")
	refused(t, []string{"sql", "select m from shop.orders", "--engine=builtin", catalog}, "There is no column m", "\n         ^\n")
	refused(t, []string{"sql", " ", catalog}, "the query is empty")
	refused(t, []string{"sql", "select * from missing", catalog}, "topics.missing does not exist")
	must(t, "", "topic", "delete", "shop.orders", bs.kafka(0))
	until(t, "a note says that the table has no topic", func() error {
		if _, bad, err := cli(t, "", "sql", "from shop_orders", catalog); !strings.Contains(bad, "is not being written: its topic was deleted") {
			return fmt.Errorf("%v: %s", err, bad)
		}
		return nil
	})
}

func TestOutputOfDuckDBControlsNoTerminal(t *testing.T) {
	var out strings.Builder
	lines := &plainLines{to: &out}
	for _, b := range []byte("é\x1b]0;\a\n\n\u009b") {
		_, _ = lines.Write([]byte{b})
	}
	if err := lines.flush(); err != nil || out.String() != `é\x1b]0;\a`+"\n\n"+`\u009b`+"\n" {
		t.Errorf("got %q, %v", &out, err)
	}
}

func TestNamesInAQuery(t *testing.T) {
	names, namespaces := namesIn(`select 'text', 1.5 from Orders join eu."a-b" -- comment`)
	if !names["orders"] || !names["a-b"] || names["text"] || names["comment"] || fmt.Sprint(namespaces) != "[topics eu]" {
		t.Errorf("got %v and %v", names, namespaces)
	}
}
