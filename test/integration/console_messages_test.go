package integration

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/testwait"
	"tidewater/test/testclient"
)

// A filter that reaches a limit ends only its own process, and the search can continue after it.
// Package filter tests the other limits.
func TestConsoleSurvivesHostileFilters(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	n.Fill("t", 0, 0, 3)
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	b.WantList("/topics/t/messages?filter="+url.QueryEscape("offset != 1 || 'x'.repeat(2**40)"), "0/2 0/0", "offset 1: the filter needed more")
	n.Fill("t", 0, 3, 6)
	n.MustHold("t", 0, 6)
}

func TestConsoleShowsTransactions(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	client, _ := testclient.Open(t, n.KafkaAddr(), kgo.TransactionalID("x"), kgo.TransactionTimeout(testwait.Max))
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		if err := testclient.Transact(t.Context(), client, "t", 1, "v", end); err != nil {
			t.Fatal(err)
		}
	}
	if err := client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	b.WantList("/topics/t/messages", "0/2", "An open transaction holds back the last 1 offset")
	b.WantList("/topics/t/messages?uncommitted=1", "0/4 0/2 0/0", ">undecided<", ">aborted<", ">tombstone<")
	b.Load("/topics/t/messages/0/1", nil, http.StatusNotFound, "marker")
}

func TestConsoleProducesDecodesAndEscapes(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	(&testclient.API{T: t, Client: http.DefaultClient}).Want("http://"+n.RegistryAddr()+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	const evil = `</textarea></pre>"><script>`
	b.Load("/topics/t/messages/new", url.Values{"key": {evil}, "value": {evil + "\r\n2"}, "headers": {evil + ": " + evil}}, 200, "was produced")
	b.Load("/topics/t/messages/new", url.Values{"value": {"00 00000001 54"}, "value-as": {"hex"}}, 200, "Avro with schema 1", ">42<")
	b.Load("/topics/t/messages/new", url.Values{"value": {"xyz"}, "value-as": {"hex"}}, 400, "is not hex", "xyz</textarea>")
	b.Load("/topics/t/messages/new", url.Values{"value": {strings.Repeat("x", 1_100_000)}}, 400, "messages of up to")
	for _, path := range []string{"", "/0/0", "/new?partition=0&offset=0", "?from=oldest&filter=" + url.QueryEscape("throw key; return")} {
		if page := b.Load("/topics/t/messages"+path, nil, 200, evil); strings.Contains(page, "<script>") {
			t.Errorf("%s does not escape the record: %s", path, page)
		}
	}
	if got := b.Load("/topics/t/messages/0/0/value", nil, 200); got != evil+"\n2" {
		t.Errorf("the download is %q", got)
	}
	b.Load("/topics/t/messages/0/1/json", nil, 200, `"key":null,"value":42}`)
	b.Load("/topics/t/messages/new?partition=0&offset=1", nil, 200, "000000000154</textarea>")
	b.WantList("/topics/t/messages?filter=value+%3D%3D%3D+42", "0/1")
	// A search sees a key such as 123 as a text, and escaped characters as they are meant.
	b.Load("/topics/t/messages/new", url.Values{"key": {"123"}, "value": {`{"city": "Z\u00fcrich"}`}}, 200, "was produced")
	b.WantList("/topics/t/messages?filter="+url.QueryEscape("key === '123'"), "0/2")
	b.WantList("/topics/t/messages?text="+url.QueryEscape("Zürich"), "0/2")
	// With this schema, 37 bytes stand for 3 MB of text. A page decodes only some of such values.
	symbols := `{"type":"array","items":{"type":"enum","name":"E","symbols":["` + strings.Repeat("n", 100_000) + `"]}}`
	(&testclient.API{T: t, Client: http.DefaultClient}).Want("http://"+n.RegistryAddr()+"/subjects/long/versions",
		fmt.Sprintf(`{"schema":%q}`, symbols), `200 {"id":2}`)
	for range 7 {
		n.produce("t", 0, testclient.BatchOf(t, nil, []byte("\x00\x00\x00\x00\x02\x3c"+strings.Repeat("\x00", 31))))
	}
	b.WantList("/topics/t/messages", "0/9 0/8 0/7 0/6 0/5 0/4 0/3 0/2 0/1 0/0", "open the message to decode it")
	b.Load("/topics/_schemas/messages/new", nil, 400, "internal topics")
}

func TestConsoleEncodesWithTheSchemaOfTheTopic(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	b.Load("/topics/t/messages/new", url.Values{"value": {"42"}, "value-as": {"schema"}}, 400, "t-value has no schema")
	(&testclient.API{T: t, Client: http.DefaultClient}).Want("http://"+n.RegistryAddr()+"/subjects/t-value/versions", testclient.IntSchema, `200 {"id":1}`)
	b.Load("/topics/t/messages/new", nil, 200, `value="schema" selected`)
	b.Load("/topics/t/messages/new", url.Values{"value": {"42"}, "value-as": {"schema"}}, 200, "Avro with schema 1", ">42<")
	b.Load("/topics/t/messages/new", url.Values{"value": {"true"}, "value-as": {"schema"}}, 400, "want a value of type int")
}
