package server

import (
	"cmp"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// browser uses a broker's console. It keeps cookies, and the form token of the last page.
type browser struct {
	t      *testing.T
	base   string
	client *http.Client
	token  string
}

func newBrowser(n *node) *browser {
	jar, _ := cookiejar.New(nil)
	_, port, _ := net.SplitHostPort(n.AdminAddr())
	transport := &http.Transport{}
	n.t.Cleanup(transport.CloseIdleConnections)
	return &browser{t: n.t, base: "http://127.0.0.1:" + port, client: &http.Client{Jar: jar, Transport: transport}}
}

var (
	formTokenOfPage = regexp.MustCompile(`name="form-token" content="(\w+)"`)
	markup          = regexp.MustCompile(`(\s|<[^>]*>)+`)
)

// do sends a GET, or a POST if there is a form. It returns the status and the text of the page
// without its tags. Headers are NAME: VALUE.
func (b *browser) do(path, form string, headers ...string) (int, string) {
	b.t.Helper()
	method := http.MethodGet
	if form != "" {
		method, form = http.MethodPost, form+"&token="+b.token
	}
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.base+path, strings.NewReader(form))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header.Set("Accept", "text/html")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	r.Host = cmp.Or(r.Header.Get("Host"), r.Host)
	response, err := b.client.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	if m := formTokenOfPage.FindSubmatch(body); m != nil {
		b.token = string(m[1])
		if !strings.Contains(response.Header.Get("Content-Security-Policy"), "script-src 'self';") {
			b.t.Errorf("%s has no Content-Security-Policy", path)
		}
	}
	return response.StatusCode, html.UnescapeString(markup.ReplaceAllString(string(body), " "))
}

// shows returns an error unless a response has the status and all texts. A text that begins with
// "!" must be absent.
func shows(status int, page string, wantStatus int, texts ...string) error {
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(page, text) == absent {
			return fmt.Errorf("status %d; has %q: %v, in: %s", status, text, absent, page)
		}
	}
	if status != wantStatus {
		return fmt.Errorf("status %d, want %d: %s", status, wantStatus, page)
	}
	return nil
}

func (b *browser) want(path, form string, wantStatus int, texts ...string) {
	b.t.Helper()
	status, page := b.do(path, form)
	if err := shows(status, page, wantStatus, texts...); err != nil {
		b.t.Fatalf("%s %s: %v", path, form, err)
	}
}

// await reloads a page until it shows the texts.
func (b *browser) await(path string, texts ...string) {
	b.t.Helper()
	until(b.t, path, func() error {
		status, page := b.do(path, "")
		return shows(status, page, http.StatusOK, texts...)
	})
}

func (b *browser) logIn(user, password string) {
	b.t.Helper()
	b.want("/", "", http.StatusOK, "Log in", "!Topics")
	b.want("/login", url.Values{"user": {user}, "password": {password}}.Encode(), http.StatusOK, "Log out")
}

// Other sites can neither read the console nor post to it, but may link to it.
func TestConsoleRefusesOtherSites(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.AdminAddr, cfg.ConsoleAllowRemote, cfg.HTTPHosts = "0.0.0.0:0", true, []string{"console.example"}
	n := openNode(t, cfg)
	b := newBrowser(n)
	b.want("/", "", http.StatusOK, "Everything works", "There are no topics yet")
	link := []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document"}
	for _, c := range []struct {
		path, form string
		headers    []string
		status     int
	}{
		{"/topics", "", []string{"Host: evil.example"}, http.StatusForbidden},
		{"/topics", "", []string{"Host: console.example"}, http.StatusOK},
		{"/health/live", "", []string{"Host: evil.example"}, http.StatusOK},
		{"/metrics", "", []string{"Host: evil.example"}, http.StatusOK},
		{"/topics", "", []string{"Origin: http://evil.example"}, http.StatusForbidden},
		{"/topics", "", []string{"Sec-Fetch-Site: same-site"}, http.StatusForbidden},
		{"/topics", "", link, http.StatusOK},
		{"/create-topic", "name=evil", link, http.StatusForbidden},
		{"/create-topic", "name=evil", []string{"Origin: http://evil.example"}, http.StatusForbidden},
		{"/create-topic", "name=evil&token=guessed", nil, http.StatusForbidden},
		{"/create-topic?name=evil", "", nil, http.StatusOK},
		{"/v1/cluster", "", nil, http.StatusForbidden}, // the option opens only the console
	} {
		if status, page := b.do(c.path, c.form, c.headers...); status != c.status {
			t.Errorf("%s %q with %q: status %d, want %d: %s", c.path, c.form, c.headers, status, c.status, page)
		}
	}
	if n.controller.View().TopicByName("evil") != nil {
		t.Error("another site has created a topic")
	}
	b.want("/brokers", "", http.StatusOK, "admin-addr 0.0.0.0:0")
	b.want("/bucket", "", http.StatusOK, "has no bucket")
	b.want("/tables", "", http.StatusOK, "writes no tables")
}

// Without a login the console is closed to other machines. An admin token is a login.
func TestConsoleOnOpenAddressNeedsLogin(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.AdminAddr = "0.0.0.0:0"
	n := openNode(t, cfg)
	newBrowser(n).want("/topics", "", http.StatusForbidden, "console-allow-remote")
	n.close()

	const token = "a-token-of-the-console"
	cfg.AdminTokenFile, cfg.ConsoleAllowRemote = writeToken(t, token), true
	b := newBrowser(openNode(t, cfg))
	b.want("/topics", "", http.StatusOK, "Admin token", "!Topics")
	b.want("/login", "password=wrong", http.StatusForbidden, "does not match")
	b.logIn("", token)
	b.want("/logout", "x=", http.StatusOK, "Log in")
	b.want("/topics", "", http.StatusOK, "Admin token")
}

// A user sees and changes only what the ACLs allow, until the password changes.
func TestConsoleFollowsACLs(t *testing.T) {
	w := newSecretWorld(t)
	n := w.source(w.config(""))
	n.topic("secret-rows", 1, withTable())
	until(t, "commit", func() error { return n.commitOffset("secret-group", "other", 1) })

	b := newBrowser(n)
	b.want("/topics", "", http.StatusOK, "Log in", "!Topics")
	b.want("/topics/t/delete", "confirm=t", http.StatusOK, "Log in")
	b.want("/login", "user=billing&password=wrong", http.StatusForbidden, "password is wrong")
	b.logIn("billing", "letmein")
	for _, path := range []string{"/", "/topics", "/groups", "/tables", "/find?q=", "/topics/t/partitions", "/topics/t/groups",
		"/sql?topic=secret-rows&sql=SELECT+*+FROM+%22secret-rows%22"} {
		b.want(path, "", http.StatusOK, "! other ", "!secret", "!Everything works")
	}
	for _, path := range []string{
		"/topics/other/partitions", "/topics/absent/partitions", "/topics/other/settings", "/topics/secret-rows/table",
		"/topics/secret-rows/table/query?sql=SELECT+*+FROM+t", "/topics/secret-rows/table/files", "/group?id=secret-group",
		"/group/reset?id=secret-group", "/brokers", "/bucket", "/schemas", "/schema?subject=s", "/access", "/access/acls", "/access/quotas",
		"/schema/check?subject=s", "/transactions/producers?topic=other",
	} {
		b.want(path, "", http.StatusForbidden, "ACL")
	}
	for path, form := range map[string]string{
		"/schema/check?subject=s": "schema=1", "/create-topic": "name=mine", "/topics/t/delete": "confirm=t",
		"/topics/t/trim": "confirm=t", "/topics/t/settings": "property=retention.ms&value=1",
		"/group/reset": "id=secret-group&target=t+0+0",
	} {
		b.want(path, form, http.StatusForbidden)
	}
	n.mustHold("t", 0, 3)

	root := newBrowser(n)
	root.logIn("admin", "admin's")
	root.want("/access/acls", "", http.StatusOK, "User:billing")
	root.want("/access", "", http.StatusOK, "billing SCRAM-SHA-512", "!Kerberos")
	if _, err := n.admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "new"}}); err != nil {
		t.Fatal(err)
	}
	b.await("/topics", "Log in")
}

// The forms change topics and groups, and the pages show the result.
func TestConsoleChangesTopicsAndGroups(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	b := newBrowser(n)
	b.want("/create-topic", "", http.StatusOK)
	b.want("/create-topic", "name=t&replicas=3", http.StatusBadRequest, "replication factor")
	b.want("/create-topic", "name=t&partitions=2&table=on&properties=tidewater.iceberg.target.lag.ms%3D500%0Atidewater.iceberg.mode%3Dkey_value",
		http.StatusOK, "was created", "tiered table")
	n.fill("t", 0, 0, 10)
	b.await("/topics/t/table", "up to date", "value 9 of partition 0", "+10 rows")
	b.await("/tables", "topics.t up to date")
	b.want("/bucket", "", http.StatusOK, "Tiered topics")

	b.want("/topics/t/settings", "property=retention.ms&value=soon", http.StatusBadRequest, "soon")
	b.want("/topics/t/settings", "property=retention.ms&value=7200000", http.StatusOK, "retention.ms topic 2 h 7200000")
	b.want("/topics/t/settings", "property=retention.ms&default=yes", http.StatusOK, "retention.ms 7 days")

	const id = "<b>a/b</b>" // the page has no such tag if the text survives the removal of tags
	query := "id=" + url.QueryEscape(id)
	until(t, "commit", func() error { return n.commitOffset(id, "t", 4) })
	b.await("/groups", id+" 6 ", "s behind")
	b.want("/group?"+query, "", http.StatusOK, "a lag of 6 records", "Partition 0 of t lags because the group has no members")
	member, _ := openClient(t, n.KafkaAddr(), kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"), kgo.ClientID("reader"))
	b.await("/group?id=busy", "1 member stable", "t 0, 1", "reader")
	b.want("/group/reset", "id=busy&target=t+0+7", http.StatusBadRequest, "Stop its consumers")
	member.Close()
	b.want("/group?id=absent", "", http.StatusNotFound)
	for to, change := range map[string]string{
		"earliest": "reads 4 records again", "latest": "skips 6 records", "offset&offset=5&partition=0": "skips 1 record",
		"time&time=2001-01-01T00:00": "reads 4 records again", "time&time=2201-01-01T00:00": "skips 6 records",
	} {
		b.want("/group/reset?"+query+"&to="+to, "", http.StatusOK, change)
	}
	b.want("/group/reset?"+query+"&to=offset&offset=11", "", http.StatusBadRequest, "from 0 to 10")
	n.wantCommitted(id, "t", 4)
	b.want("/group/reset", query+"&target=t+0+7", http.StatusOK, "were reset", "a lag of 3 records")
	n.wantCommitted(id, "t", 7)

	b.want("/topics/t/trim", "partition=0&offset=3&confirm=u", http.StatusBadRequest, "Nothing was deleted")
	b.want("/topics/t/trim", "offset=3&confirm=t", http.StatusBadRequest, "Nothing was deleted")
	n.mustHold("t", 0, 10)
	b.want("/topics/t/trim", "partition=0&offset=3&confirm=t", http.StatusOK, "were deleted", "Offsets 7")

	n.setQuota("greedy", "producer_byte_rate", 2e6)
	b.want("/access/quotas", "", http.StatusOK, "client-id greedy producer_byte_rate 2 MB/s")
	payer := n.beginWith("payer", "t", "v")
	b.want("/transactions", "", http.StatusOK, "payer open")
	b.want("/transactions/producers?topic=t&partition=0", "", http.StatusOK, "The producer payer has a transaction open at offset 10")
	b.want("/transactions/producers?topic=t&partition=1", "", http.StatusOK, "remembers no producer")
	b.want("/transactions/producers?topic=t&partition=2", "", http.StatusNotFound, "There is no partition 2")

	// The deletion waits for the table, and the table for open transactions.
	if err := payer.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	b.want("/topics/t/delete", "confirm=", http.StatusBadRequest, "Nothing was deleted")
	b.want("/topics/t/delete", "confirm=t", http.StatusOK, "was deleted", "There are no topics yet")
}

// A console shows and changes what other brokers lead, and names a broker that is down.
func TestConsoleOfThreeBrokers(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		cfgs[i].Authorization, cfgs[i].AllowWithoutACL, cfgs[i].SuperUsers = true, true, []string{"User:ANONYMOUS"}
	}
	newSigner(t).between(cfgs)
	cfgs[0].AdminAddr, cfgs[0].SASLUsersFile = "127.0.0.1:0", writeToken(t, "alice:pencil\n")
	ns := openNodes(t, cfgs)
	first := ns.all[0]
	ns.topic(0, "t", 3, nil)
	for p := range int32(3) {
		first.fill("t", p, 0, 10)
	}
	// With one replica on each broker, one of these partitions loses its leader for good.
	if _, err := first.admin.CreateTopic(t.Context(), 3, 1, nil, "lone"); err != nil {
		t.Fatal(err)
	}
	until(t, "commit", func() error {
		return cmp.Or(first.commitOffset("g", "t", 1, 2, 3), first.commitOffset("g", "lone", 0, 0, 0))
	})
	b := newBrowser(first)
	b.logIn("alice", "pencil")
	b.await("/group?id=g", "a lag of 24 records", "!does not answer")
	until(t, "all leaders trim", func() error {
		status, page := b.do("/topics/t/trim", "confirm=t")
		return shows(status, page, http.StatusOK, "were deleted")
	})
	b.await("/topics/t/partitions", "Offsets 0", "!No leader")

	// The other brokers apply alice's ACLs, not those of a client without a login.
	if _, err := first.admin.CreateACLs(t.Context(),
		kadm.NewACLs().Allow("User:alice").Topics("lone").ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)); err != nil {
		t.Fatal(err)
	}
	until(t, "all brokers have the ACL", func() error {
		for _, n := range ns.all {
			if len(n.controller.View().Rules().All()) == 0 {
				return fmt.Errorf("broker %d lacks it", n.cfg.NodeID)
			}
		}
		return nil
	})
	b.want("/topics/lone/trim", "confirm=lone", http.StatusForbidden, "deleted in 0 of 3 partitions")

	ns.all[2].close()
	b.await("/", "Some data is not available", "Broker 3 is down", "Broker 3 does not answer")
	b.await("/group?id=g", "of lone cannot be read because it has no leader", "up to date")
	b.await("/topics/lone/partitions", "of lone cannot be written or read because it lacks broker 3")
	b.await("/groups", " g ≥ 0 unknown")
	b.await("/topics", "no leader", "replica missing")
	b.await("/brokers", "offline")
}
