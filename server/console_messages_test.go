package server

import (
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// messageBrowser uses the console's pages for messages as a browser does.
type messageBrowser struct {
	t      *testing.T
	base   string
	client *http.Client
	header http.Header
}

func newMessageBrowser(t *testing.T, n *node) *messageBrowser {
	jar, _ := cookiejar.New(nil)
	return &messageBrowser{t, "http://" + n.AdminAddr(), &http.Client{Jar: jar}, http.Header{}}
}

// load sends a GET, or a POST if there is a form. It checks the status, and that the body has the
// texts.
func (b *messageBrowser) load(path string, form url.Values, status int, texts ...string) string {
	b.t.Helper()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
		form.Set("token", attributeIn(b.load(path, nil, http.StatusOK), `name="token" value`))
	}
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.base+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header = b.header.Clone()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Accept", "text/html")
	resp, err := b.client.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		b.t.Fatalf("%s: status %d, %v; want %d: %s", path, resp.StatusCode, err, status, body)
	}
	for _, text := range texts {
		if !strings.Contains(html.UnescapeString(string(body)), text) {
			b.t.Errorf("%s lacks %q: %s", path, text, body)
		}
	}
	return string(body)
}

func attributeIn(page, name string) string {
	if m := regexp.MustCompile(name + `="([^"]*)"`).FindStringSubmatch(page); m != nil {
		return html.UnescapeString(m[1])
	}
	return ""
}

var messageLink = regexp.MustCompile(`<td class="num mono"><a href="/topics/[^/]+/messages/(\d+/\d+)`)

// list returns the messages of a list and its following pages as partition/offset, and the text of
// these pages.
func (b *messageBrowser) list(path string) (rows []string, pages string) {
	b.t.Helper()
	for path != "" {
		var page string
		until(b.t, "all partitions answer", func() error { // on a busy machine, a leader can be late
			if page = b.load(path, nil, http.StatusOK); strings.Contains(page, `data-kind="failed"`) {
				return errors.New(page)
			}
			return nil
		})
		for _, m := range messageLink.FindAllStringSubmatch(page, -1) {
			rows = append(rows, m[1])
		}
		path, pages = attributeIn(page, `rel="next" href`), pages+html.UnescapeString(page)
	}
	return rows, pages
}

func (b *messageBrowser) wantList(path, want string, texts ...string) {
	b.t.Helper()
	rows, pages := b.list(path)
	if got := strings.Join(rows, " "); got != want {
		b.t.Errorf("%s has %q, want %q", path, got, want)
	}
	for _, text := range texts {
		if !strings.Contains(pages, text) {
			b.t.Errorf("%s lacks %q: %s", path, text, pages)
		}
	}
}

func TestConsolePagesAndSearchesColdMessages(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("t", 2, coldOnly())
	b := newMessageBrowser(t, n)
	b.wantList("/topics/t/messages", "", "This topic has no messages")
	n.fill("t", 0, 0, 70)
	n.untilCold("t", 0, 70)
	n.fill("t", 0, 70, 80)
	n.fill("t", 1, 0, 30)
	for _, from := range []string{"newest", "oldest", "time&time=2001-01-01T00:00", "before&time=2201-01-01"} {
		rows, _ := b.list("/topics/t/messages?from=" + from)
		if slices.Sort(rows); len(rows) != 110 || len(slices.Compact(rows)) != 110 {
			t.Errorf("from %s: %d rows, want 110 different ones", from, len(rows))
		}
	}
	b.wantList("/topics/t/messages?from=offset&offset=78&partition=0", "0/78 0/79")
	b.wantList("/topics/t/messages?text=VALUE+3+of", "1/3 0/3", "The search is complete")
	b.wantList("/topics/t/messages?partition=0&filter="+url.QueryEscape("key == 'key 2' || offset == 75"), "0/75 0/2")
	b.load("/topics/t/messages/download?from=oldest&text=value+3+of+partition+0", nil, 200, `"offset":3,`, `"value":"value 3 of partition 0"}`)

	poll := attributeIn(b.load("/topics/t/messages?follow=1", nil, 200), "data-poll")
	b.wantList(poll, "")
	n.fill("t", 1, 30, 31)
	b.wantList(poll, "1/30")

	for _, wrong := range []string{"partition=2", "from=offset", "from=time&time=noon", "at=!", "value=xml", "filter=%3E"} {
		b.load("/topics/t/messages?"+wrong, nil, http.StatusBadRequest, `name="filter"`)
	}
	b.header = http.Header{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Mode": {"navigate"}, "Sec-Fetch-Dest": {"document"}}
	b.load("/topics/t/messages?text=secret", nil, http.StatusForbidden, `value="secret"`, "press Search")
}

// A filter that reaches a limit ends only its own process, and the search can continue after it.
// Package filter tests the other limits.
func TestConsoleSurvivesHostileFilters(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, nil)
	n.fill("t", 0, 0, 3)
	b := newMessageBrowser(t, n)
	b.wantList("/topics/t/messages?filter="+url.QueryEscape("offset != 1 || 'x'.repeat(2**40)"), "0/2 0/0", "offset 1: the filter needed more")
	n.fill("t", 0, 3, 6)
	n.mustHold("t", 0, 6)
}

func TestConsoleShowsTransactions(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, nil)
	client, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("x"), kgo.TransactionTimeout(patience))
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		if err := transact(t.Context(), client, "t", 1, "v", end); err != nil {
			t.Fatal(err)
		}
	}
	if err := client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b := newMessageBrowser(t, n)
	b.wantList("/topics/t/messages", "0/2", "An open transaction holds back the last 1 offset")
	b.wantList("/topics/t/messages?uncommitted=1", "0/4 0/2 0/0", ">undecided<", ">aborted<", ">tombstone<")
	b.load("/topics/t/messages/0/1", nil, http.StatusNotFound, "marker")
}

func TestConsoleProducesDecodesAndEscapes(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	(&asker{t: t, client: http.DefaultClient}).want("http://"+n.RegistryAddr()+"/subjects/s/versions", intSchema, `200 {"id":1}`)
	b := newMessageBrowser(t, n)
	const evil = `</textarea></pre>"><script>`
	b.load("/topics/t/messages/new", url.Values{"key": {evil}, "value": {evil + "\r\n2"}, "headers": {evil + ": " + evil}}, 200, "was produced")
	b.load("/topics/t/messages/new", url.Values{"value": {"00 00000001 54"}, "value-as": {"hex"}}, 200, "Avro with schema 1", ">42<")
	b.load("/topics/t/messages/new", url.Values{"value": {"xyz"}, "value-as": {"hex"}}, 400, "is not hex", "xyz</textarea>")
	b.load("/topics/t/messages/new", url.Values{"value": {strings.Repeat("x", 1_100_000)}}, 400, "messages of up to")
	for _, path := range []string{"", "/0/0", "/new?partition=0&offset=0", "?from=oldest&filter=" + url.QueryEscape("throw key; return")} {
		if page := b.load("/topics/t/messages"+path, nil, 200, evil); strings.Contains(page, "<script>") {
			t.Errorf("%s does not escape the record: %s", path, page)
		}
	}
	if got := b.load("/topics/t/messages/0/0/value", nil, 200); got != evil+"\n2" {
		t.Errorf("the download is %q", got)
	}
	b.load("/topics/t/messages/0/1/json", nil, 200, `"key":null,"value":42}`)
	b.load("/topics/t/messages/new?partition=0&offset=1", nil, 200, "000000000154</textarea>")
	b.wantList("/topics/t/messages?filter=value+%3D%3D%3D+42", "0/1")
	// A search sees a key such as 123 as a text, and escaped characters as they are meant.
	b.load("/topics/t/messages/new", url.Values{"key": {"123"}, "value": {`{"city": "Z\u00fcrich"}`}}, 200, "was produced")
	b.wantList("/topics/t/messages?filter="+url.QueryEscape("key === '123'"), "0/2")
	b.wantList("/topics/t/messages?text="+url.QueryEscape("Zürich"), "0/2")
	// With this schema, 37 bytes stand for 3 MB of text. A page decodes only some of such values.
	symbols := `{"type":"array","items":{"type":"enum","name":"E","symbols":["` + strings.Repeat("n", 100_000) + `"]}}`
	(&asker{t: t, client: http.DefaultClient}).want("http://"+n.RegistryAddr()+"/subjects/long/versions", fmt.Sprintf(`{"schema":%q}`, symbols), `200 {"id":2}`)
	for range 7 {
		n.produce("t", 0, batchOf(t, nil, []byte("\x00\x00\x00\x00\x02\x3c"+strings.Repeat("\x00", 31))))
	}
	b.wantList("/topics/t/messages", "0/9 0/8 0/7 0/6 0/5 0/4 0/3 0/2 0/1 0/0", "open the message to decode it")
	b.load("/topics/_schemas/messages/new", nil, 400, "internal topics")
}

func TestConsoleMessagesFollowTheACLs(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	n := openNode(t, s.secureConfig())
	client, admin := openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	user := kadm.UpsertSCRAM{User: "alice", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pencil"}
	if done, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user}); err != nil || done["alice"].Err != nil {
		t.Fatalf("create a user: %+v, %v", done, err)
	}
	for topic, op := range map[string]kadm.ACLOperation{"read": kadm.OpRead, "write": kadm.OpWrite} {
		if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, topic); err != nil {
			t.Fatal(err)
		}
		acl := kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:alice").Operations(op)
		if made, err := admin.CreateACLs(t.Context(), acl); err != nil || made[0].Err != nil {
			t.Fatalf("create an ACL: %+v, %v", made, err)
		}
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("\x00\x00\x00\x00\x01\x54")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	// The broker's cache has the schema of the records, as after a request of another user.
	cached := serde.CacheEntry{Schema: &serde.Schema{Language: language.Avro, Text: `"int"`}}
	n.schemas.Cache.Put(serde.CacheKey{Ref: serde.Ref{ID: 1}}, cached, time.Hour)
	b := newMessageBrowser(t, n)
	b.load("/topics/read/messages", nil, 200, "Log in")
	b.load("/login", url.Values{"user": {"alice"}, "password": {"pencil"}, "next": {"/topics/read/messages"}}, 200, "000000000154")
	b.load("/topics/read/messages/0/0", nil, 200, "not decoded", `"_schemas"`)
	b.load("/topics/read/messages/new", nil, http.StatusForbidden)
	b.load("/topics/write/messages/new", url.Values{"value": {"x"}}, 200, "was produced")
	for _, path := range []string{"", "/download", "/0/0", "/0/0/value", "/new?partition=0&offset=0"} {
		b.load("/topics/write/messages"+path, nil, http.StatusForbidden, "operation read")
	}
}

func TestConsoleEncodesWithTheSchemaOfTheTopic(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	b := newMessageBrowser(t, n)
	b.load("/topics/t/messages/new", url.Values{"value": {"42"}, "value-as": {"schema"}}, 400, "t-value has no schema")
	(&asker{t: t, client: http.DefaultClient}).want("http://"+n.RegistryAddr()+"/subjects/t-value/versions", intSchema, `200 {"id":1}`)
	b.load("/topics/t/messages/new", nil, 200, `value="schema" selected`)
	b.load("/topics/t/messages/new", url.Values{"value": {"42"}, "value-as": {"schema"}}, 200, "Avro with schema 1", ">42<")
	b.load("/topics/t/messages/new", url.Values{"value": {"true"}, "value-as": {"schema"}}, 400, "want a value of type int")
}
