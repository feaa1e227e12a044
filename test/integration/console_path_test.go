package integration

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"tidewater/broker/auditlog"
	"tidewater/test/testclient"
)

// Below a path of a proxy, every address in a page and every redirect has that path, whether the
// proxy removes it from requests or not. Changes have their audit events.
func TestConsoleWorksBelowAPath(t *testing.T) {
	t.Parallel()
	n := start(t, set("console-url", "https://tools.example/kafka/"), set("audit-log", auditlog.On))
	n.topic("t", 1, nil)
	n.Fill("t", 0, 0, 1)
	b := n.browser()
	b.Client.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		if !strings.HasPrefix(r.URL.Path, "/kafka/") {
			t.Errorf("a redirect leads to %s", r.URL)
		}
		return nil
	}
	address := regexp.MustCompile(`="(/[^"]*)"`)
	for _, path := range []string{"/kafka", "/kafka/topics/t", "/topics/t/messages", "/kafka/topics/t/messages/0/0", "/kafka/topics/t/settings"} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, b.Base+path, nil)
		r.Header.Set("Accept", "text/html")
		response, err := b.Client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		page, _ := io.ReadAll(response.Body)
		response.Body.Close()
		found := address.FindAllSubmatch(page, -1)
		if response.StatusCode != http.StatusOK || len(found) < 10 {
			t.Errorf("%s: %s with %d addresses", path, response.Status, len(found))
		}
		for _, m := range found {
			if to := string(m[1]); !strings.HasPrefix(to, "/kafka/") {
				t.Errorf("%s has the address %s", path, to)
			}
		}
	}
	b.Want("/kafka/static/style.css", "", http.StatusOK)
	b.Want("/kafka/create-topic", "", http.StatusOK)
	b.Want("/kafka/topics/t/messages/new", "value=x", http.StatusOK, "was produced")
	testclient.AwaitEvents(t, n.Client, "User:ANONYMOUS console topic.produce topic t success")
}
