package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/schema"
	"tidewater/test/testclient"
)

// Requests that a second reader would understand in another way than their handlers. Each event
// says what was done.
func TestAuditEventsSayWhatHandlersDid(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.config("")
	cfg.CatalogAddr, cfg.RegistryAddr = "127.0.0.1:0", "127.0.0.1:0"
	n := w.source(cfg)
	b := newBrowser(n)
	send := func(method, url, body string) {
		t.Helper()
		r, _ := http.NewRequestWithContext(t.Context(), method, "http://"+url, strings.NewReader(body))
		r.SetBasicAuth("admin", "admin's")
		response, err := b.Client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode >= 300 {
			t.Errorf("%s %s: %s", method, url, response.Status)
		}
	}
	catalog := n.CatalogAddr() + "/v1/"
	send("POST", catalog+"namespaces", `{"namespace":["a b"]}`)
	for _, name := range []string{"one", "two"} {
		send("POST", catalog+"namespaces/a+b/tables",
			fmt.Sprintf(`{"name":%q,"schema":{"type":"struct","fields":[{"id":1,"name":"x","type":"long","required":false}]}}`, name))
	}
	change := func(name string) string {
		return fmt.Sprintf(`{"identifier":{"namespace":["a b"],"name":%q},"requirements":[],`+
			`"updates":[{"action":"set-properties","updates":{"owner":"v"}}]}`, name)
	}
	// encoding/json merges the two lists.
	send("POST", catalog+"transactions/commit", fmt.Sprintf(`{"table-changes":[%s,%s],"table-changes":[{},%[2]s]}`, change("one"), change("two")))
	send("DELETE", catalog+"namespaces/a+b/tables/two?purgeRequested=1", "")
	send("POST", catalog+"namespaces/a+b/views", newView("v", "select 1"))
	send("POST", catalog+"namespaces/a+b/views/v", `{"updates":[{"action":"set-properties","updates":{"k":"v"}}]}`)
	send("POST", catalog+"views/rename", `{"source":{"namespace":["a b"],"name":"v"},"destination":{"namespace":["a b"],"name":"w"}}`)
	send("DELETE", catalog+"namespaces/a+b/views/w", "")

	send("POST", n.RegistryAddr()+"/subjects/s/versions", `{"schema":"\"string\""}`)
	send("DELETE", n.RegistryAddr()+"/subjects/s/versions/latest?permanent=1", "")
	if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: schema.Topic, Key: []byte(`{"keytype":"NOOP"}`)}).FirstErr(); err != nil {
		t.Fatal(err)
	}

	b.LogIn("billing", "letmein")
	b.Want("/group/reset", "id=theirs&target=hidden+0+0", http.StatusForbidden)

	testclient.AwaitEvents(t, n.client, "User:admin catalog table.create table a b.one success",
		`User:admin catalog table.commit table a b.one success together=2 updates.action=["set-properties"]`,
		"User:admin catalog table.commit table a b.two success",
		"User:admin catalog table.delete table a b.two success purgeRequested=true",
		"User:admin catalog view.create view a b.v success",
		`User:admin catalog view.commit view a b.v success updates.action=["set-properties"]`,
		"User:admin catalog view.rename view a b.v success destination.name=w",
		"User:admin catalog view.delete view a b.w success",
		"User:admin schema-registry subject.delete-version subject s success permanent=false version=1",
		"User:admin kafka topic.produce topic _schemas success offset=", "User:billing console group.set-offsets group theirs denied")
}
