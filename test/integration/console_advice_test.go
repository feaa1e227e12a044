package integration

import (
	"net/http"
	"net/url"
	"testing"

	"tidewater/test/testclient"
)

// The pages say what a table needs, and what is wrong with a record or a query.
func TestConsoleAdvisesOnRecordsThatDoNotFit(t *testing.T) {
	t.Parallel()
	n := startWithBucket(t)
	properties := testclient.WithTable()
	properties["tidewater.iceberg.mode"] = "json"
	properties["tidewater.iceberg.json.schema"] = `{"type": "object", "properties": {"id": {"type": "integer"}}, "required": ["id"]}`
	n.topic("order", 1, properties)
	n.topic("raw", 1, testclient.WithTable())
	b := n.browser()
	for _, tab := range []string{"table", "messages"} {
		b.Await("/topics/order/"+tab, "Its fields: id (required).", "!hello")
		b.Await("/topics/raw/"+tab, "hello", "!To fit the table")
	}

	b.Want("/topics/order/messages/new", "", http.StatusOK)
	b.Want("/topics/raw/messages/new", "value="+url.QueryEscape(`{"id":3}`), http.StatusOK, "was produced", "!not valid JSON")
	b.Want("/topics/order/messages/new", "value="+url.QueryEscape(`{"id":3,`), http.StatusOK, "was produced", "not valid JSON")
	for _, path := range []string{"/topics/order/table", "/tables"} {
		b.Await(path, "topics.order is up to date. It has dead letters")
	}
	b.Await("/topics/raw/table", "up to date", "!dead letters")

	b.Want("/topics/order/table/query?sql=SELECT+*+FROM+order", "", http.StatusBadRequest, `write FROM "order" or FROM order__dlq.`, "!For a column")
	b.Want("/topics/raw/table/query?sql=SELECT+*+FROM+order", "", http.StatusBadRequest, "write FROM raw.")
}
