package server

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"tidewater/broker/auditlog"
)

// Below a path of a proxy, every address in a page and every redirect has that path, whether the
// proxy removes it from requests or not. Changes have their audit events.
func TestConsoleWorksBelowAPath(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.ConsoleURL, cfg.AuditLog = "https://tools.example/kafka/", auditlog.On
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	n.fill("t", 0, 0, 1)
	b := newBrowser(n)
	b.client.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		if !strings.HasPrefix(r.URL.Path, "/kafka/") {
			t.Errorf("a redirect leads to %s", r.URL)
		}
		return nil
	}
	address := regexp.MustCompile(`="(/[^"]*)"`)
	for _, path := range []string{"/kafka", "/kafka/topics/t", "/topics/t/messages", "/kafka/topics/t/messages/0/0", "/kafka/topics/t/settings"} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, b.base+path, nil)
		r.Header.Set("Accept", "text/html")
		response, err := b.client.Do(r)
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
	b.want("/kafka/static/style.css", "", http.StatusOK)
	b.want("/kafka/create-topic", "", http.StatusOK)
	b.want("/kafka/topics/t/messages/new", "value=x", http.StatusOK, "was produced")
	awaitEvents(t, n.client, "User:ANONYMOUS console topic.produce topic t success")
}
