package integration

import (
	"net/http"
	"strings"
	"testing"
)

// A web page that somebody opens on the broker's machine changes nothing: neither by a name of its
// own that leads to 127.0.0.1, nor by a request that browsers send without a question. Each HTTP
// server refuses it.
func TestWebPagesReachNoServer(t *testing.T) {
	t.Parallel()
	n := startWithBucket(t, set("kafka-advertised", "broker-1.example:9092"), set("http-hosts", "registry.example"))
	send := func(addr, method, path, host, origin, kind, body string) int {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if r.Host = host; host == "" {
			r.Host = addr
		}
		for name, value := range map[string]string{"Origin": origin, "Content-Type": kind} {
			if value != "" {
				r.Header.Set(name, value)
			}
		}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		return res.StatusCode
	}
	const schema, versions = `{"schema": "\"string\""}`, "/subjects/orders-value/versions"
	for _, c := range []struct {
		addr, method, path, body string
	}{
		{n.AdminAddr(), "PUT", maintenance, `{"on": true, "force": true}`},
		{n.RegistryAddr(), "POST", versions, schema},
		{n.CatalogAddr(), "POST", "/v1/namespaces", `{"namespace": ["page"]}`},
	} {
		if got := send(c.addr, c.method, c.path, "evil.example:80", "http://evil.example:80", "application/json", c.body); got != http.StatusForbidden {
			t.Errorf("%s %s by a name of the page: %d, want 403", c.method, c.path, got)
		}
		if got := send(c.addr, c.method, c.path, "", "http://evil.example", "application/x-www-form-urlencoded", c.body); got != http.StatusForbidden {
			t.Errorf("%s %s from another site: %d, want 403", c.method, c.path, got)
		}
		if got := send(c.addr, c.method, c.path, "", "", "text/plain", c.body); got != http.StatusUnsupportedMediaType {
			t.Errorf("%s %s as text: %d, want 415", c.method, c.path, got)
		}
	}
	if got := send(n.AdminAddr(), "GET", "/metrics", "prometheus-target.example", "", "", ""); got != http.StatusOK {
		t.Errorf("metrics by another name: %d", got)
	}
	// As the documentation does it with curl, and by the names that the broker has.
	for _, host := range []string{"localhost:8081", "broker-1.example:8081", "registry.example"} {
		if got := send(n.RegistryAddr(), "POST", versions, host, "", "application/x-www-form-urlencoded", schema); got != http.StatusOK {
			t.Errorf("a client that uses the name %s: %d", host, got)
		}
	}
}
