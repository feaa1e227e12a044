package server

import (
	"net/http"
	"net/url"
	"testing"
)

// The pages say what a table needs, and what is wrong with a record or a query.
func TestConsoleAdvisesOnRecordsThatDoNotFit(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	properties := withTable()
	properties["tidewater.iceberg.mode"] = "json"
	properties["tidewater.iceberg.json.schema"] = `{"type": "object", "properties": {"id": {"type": "integer"}}, "required": ["id"]}`
	n.topic("order", 1, properties)
	n.topic("raw", 1, withTable())
	b := newBrowser(n)
	for _, tab := range []string{"table", "messages"} {
		b.await("/topics/order/"+tab, "Its fields: id (required).", "!hello")
		b.await("/topics/raw/"+tab, "hello", "!To fit the table")
	}

	b.want("/topics/order/messages/new", "", http.StatusOK)
	b.want("/topics/raw/messages/new", "value="+url.QueryEscape(`{"id":3}`), http.StatusOK, "was produced", "!not valid JSON")
	b.want("/topics/order/messages/new", "value="+url.QueryEscape(`{"id":3,`), http.StatusOK, "was produced", "not valid JSON")
	for _, path := range []string{"/topics/order/table", "/tables"} {
		b.await(path, "topics.order is up to date. It has dead letters")
	}
	b.await("/topics/raw/table", "up to date", "!dead letters")

	b.want("/topics/order/table/query?sql=SELECT+*+FROM+order", "", http.StatusBadRequest, `write FROM "order" or FROM order__dlq.`, "!For a column")
	b.want("/topics/raw/table/query?sql=SELECT+*+FROM+order", "", http.StatusBadRequest, "write FROM raw.")
}
