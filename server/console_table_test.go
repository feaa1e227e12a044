package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/test/testclient"
)

// ordersTable returns a broker with the topic t, whose table has orders with rising numbers n in
// two partitions. Order 1500 is a dead letter.
func ordersTable(t *testing.T, orders int) *node {
	n := openNode(t, newWorld(t).config())
	properties := withTable()
	properties["tidewater.iceberg.mode"] = "json"
	properties["tidewater.iceberg.json.schema"] = `{"type": "object", "properties": {"n": {"type": "integer"}, "note": {"type": "string"}},
		"required": ["note"]}`
	n.topic("t", 2, properties)
	for from := 0; from < orders; from += 200 { // so that there are many batches
		var records []*kgo.Record
		for i := from; i < from+200; i++ {
			value := fmt.Sprintf(`{"n": %d, "note": "<b>%d</b>", "rest": "%s"}`, i, i%3, strings.Repeat(rand.Text(), 2)+rand.Text()+rand.Text()+rand.Text())
			if i == 1500 {
				value = `{"n": 1500, "note": 5}`
			}
			records = append(records, &kgo.Record{Topic: "t", Partition: int32(i % 2), Key: fmt.Appendf(nil, "k%d", i), Value: []byte(value)})
		}
		if err := n.client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	newBrowser(n).Await(testclient.QueryURL("SELECT count(*) FROM t"), fmt.Sprintf("count(*) %d ", orders-1))
	return n
}

func TestConsoleQueriesTables(t *testing.T) {
	n := ordersTable(t, 1600)
	b := newBrowser(n)
	b.Want("/topics/t/table", "", http.StatusOK, "SELECT * FROM t ORDER BY", "Count by reason", "records that are dead letters: 1")
	b.Want(testclient.QueryURL("SELECT note, count(*), max(n) FROM t WHERE n < 9 GROUP BY 1 ORDER BY 1"), "", http.StatusOK,
		"<b>0</b> 3 6 <b>1</b> 3 7 <b>2</b> 3 8", "3 rows in", "ENDPOINT 'http://"+n.CatalogAddr(), "!partial")
	b.Want(testclient.QueryURL("SELECT n FROM t"), "", http.StatusOK, "partial: it has only the first 1,000 rows", "records that are dead letters: 1")
	b.Want(testclient.QueryURL("SELECT kafka_key FROM t__dlq"), "", http.StatusOK, "kafka_key k1500 ")
	b.Want(testclient.QueryURL("SELECT m FROM t"), "", http.StatusBadRequest, "There is no column m", "What the console supports",
		"USE c.topics; SET TimeZone = 'UTC'; SELECT m FROM t;")
	b.Want(testclient.QueryURL("SELECT n FROM t")+"&snapshot=7", "", http.StatusBadRequest, "no snapshot 7", "FROM t AT (VERSION => 7)")
	status, page := b.Do(testclient.QueryURL("SELECT n FROM t"), "", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document")
	if err := testclient.Shows(status, page, http.StatusForbidden, "another site", "!rows in", "!ATTACH"); err != nil {
		t.Error(err)
	}
	n.topic("a", 1, withTable()) // the first table of the list, without rows
	menu := func(sql string) string { return "/sql?topic=a&sql=" + url.QueryEscape(sql) }
	b.Want(menu("SELECT * FROM t WHERE n = 7"), "", http.StatusOK, "topics.a topics.t n long note string", "this snapshot n note ", "Download CSV")
	b.Want(menu("SELECT n, kafka_key FROM t WHERE n < 2 ORDER BY n")+"&format=csv", "", http.StatusOK, "n,kafka_key 0,k0 1,k1 ", "!Result")
	b.Want("/sql?topic=t&sql=SHOW+TABLES&format=csv", "", http.StatusOK, "name a t ")
	b.Want("/sql?topic=t&sql=SELECT+*+FROM+absent", "", http.StatusBadRequest, "No topic that you may read has this table")
	b.Want("/topics/t/table/files", "", http.StatusOK, "data/", ".parquet", " 799 ")
	b.Want("/topics/t/table/files?page=2", "", http.StatusNotFound, "first page")
}

func TestConsoleListsTheTableOfADeletedTopic(t *testing.T) {
	n := ordersTable(t, 1600)
	b := newBrowser(n)
	b.Want("/tables", "", http.StatusOK, "!Detached tables")
	b.Want("/topics/t/settings", "", http.StatusOK, "table stays")
	client, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Timeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	if err := client.DropUnlessWritten(t.Context(), tables.Ident("t", "topics")); !errors.Is(err, catalog.ErrInvalid) {
		t.Fatalf("the drop of a topic's table: %v", err)
	}
	n.delete("t")
	b.Await("/tables", "topics.t t its topic was deleted")
}

// A search finds the same messages with and without the table, and fetches less with it.
func TestConsoleSearchSkipsWhatTheTableRulesOut(t *testing.T) {
	n := ordersTable(t, 6000)
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	search := func(query string) (rows []string, pages string, bytes float64) {
		before := n.values("topic_fetch_bytes_total")["t"]
		rows, pages = b.List("/topics/t/messages?" + query)
		slices.Sort(rows)
		return rows, pages, n.values("topic_fetch_bytes_total")["t"] - before
	}
	for query, want := range map[string]int{
		"filter=" + url.QueryEscape("value.n >= 1498 && value.n < 1503"):              5,
		"from=oldest&filter=" + url.QueryEscape("key === 'k5000' || value.n == 1500"): 2,
	} {
		plain, plainPages, all := search(query + "&table=off")
		if len(plain) != want || !slices.Contains(plain, "0/750") || strings.Contains(plainPages, "ruled out") {
			t.Fatalf("%s without the table finds %v, want %d with the dead letter", query, plain, want)
		}
		until(t, "the table helps in time", func() error { // on a busy machine, a search gives up on it
			rows, pages, bytes := search(query)
			if !slices.Equal(rows, plain) {
				t.Fatalf("%s finds %v with the table, and %v without", query, rows, plain)
			}
			t.Logf("%s: %.0f of %.0f bytes", query, bytes, all)
			if !strings.Contains(pages, "The table ruled out") || bytes > all/2 {
				return fmt.Errorf("%s fetches %.0f of %.0f bytes", query, bytes, all)
			}
			return nil
		})
	}
}
