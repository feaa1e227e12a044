package webguard

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidewater/internal/observe/loglimit"
)

// serve starts a server on loopback and returns a function that sends it a request and returns the
// response's status. Headers are NAME: VALUE.
func serve(t *testing.T, hosts ...string) func(method, path, body string, headers ...string) int {
	t.Helper()
	var out bytes.Buffer
	lines := loglimit.New(slog.New(slog.NewTextHandler(&out, nil)), time.Now)
	s := httptest.NewServer(Sites(hosts, "http-hosts", lines, Types(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))))
	t.Cleanup(s.Close)
	return func(method, path, body string, headers ...string) int {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, s.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range headers {
			name, value, _ := strings.Cut(h, ": ")
			if name == "Host" {
				r.Host = value
			}
			r.Header.Set(name, value)
		}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		if res.StatusCode != http.StatusOK && !bytes.Contains(text, []byte(`"message":`)) {
			t.Errorf("a refusal says %q", text)
		}
		return res.StatusCode
	}
}

// A page whose name leads to a loopback address gets nothing. Clients that use an address or a
// known name do.
func TestUnknownHostsAreRefused(t *testing.T) {
	send := serve(t, "broker-1.example")
	for host, status := range map[string]int{
		"evil.example": 403, "evil.example:9644": 403, "localhost.evil.example": 403, "127.0.0.1.evil.example": 403,
		"internal.example": 403, "broker-2.example": 403,
		"localhost": 200, "LOCALHOST:9644": 200, "127.0.0.1:9644": 200, "127.9.9.9": 200, "[::1]:9644": 200, "10.1.2.3": 200,
		"broker-1.example:9644": 200, "Broker-1.Example.": 200, "bucket.localhost:9000": 200, "host.docker.internal:8181": 200,
	} {
		if got := send("GET", "/v1/cluster", "", "Host: "+host); got != status {
			t.Errorf("Host %s: %d, want %d", host, got, status)
		}
		if got := send("GET", "/health/ready", "", "Host: "+host) + send("GET", "/metrics", "", "Host: "+host); got != 400 {
			t.Errorf("health and metrics as %s are refused", host)
		}
	}
	if got := send("PUT", "/health/ready", "", "Host: evil.example"); got != 403 {
		t.Errorf("a change below /health/: %d", got)
	}
}

// A page of another site cannot send a request that changes something, by any of the ways that need
// no preflight.
func TestRequestsOfOtherSitesAreRefused(t *testing.T) {
	send := serve(t)
	const schema = `{"schema": "\"string\""}`
	for _, page := range [][]string{
		{"Origin: http://evil.example", "Content-Type: application/x-www-form-urlencoded"},
		{"Origin: http://evil.example", "Content-Type: text/plain"},
		{"Origin: http://evil.example"}, // a Blob without a type
		{"Origin: null", "Content-Type: application/x-www-form-urlencoded"},
		{"Sec-Fetch-Site: cross-site"},
		{"Sec-Fetch-Site: same-site"}, // another port of this machine
	} {
		for _, method := range []string{"POST", "GET"} {
			if got := send(method, "/subjects/x/versions", schema, page...); got != 403 {
				t.Errorf("%s with %v: %d, want 403", method, page, got)
			}
		}
	}
	for _, kind := range []string{"text/plain", "text/plain; charset=utf-8", "multipart/form-data; boundary=x"} {
		if got := send("POST", "/subjects/x/versions", schema, "Content-Type: "+kind); got != 415 {
			t.Errorf("%s: %d, want 415", kind, got)
		}
	}
}

// What clients send is accepted: Confluent's for Java and Python, curl with -d and without -H, and
// an address typed into a browser.
func TestClientsAreServed(t *testing.T) {
	send := serve(t)
	for _, client := range [][]string{
		{"Content-Type: application/vnd.schemaregistry.v1+json",
			"Accept: application/vnd.schemaregistry.v1+json, application/vnd.schemaregistry+json, application/json"},
		{"Content-Type: application/json"},
		{"Content-Type: application/x-www-form-urlencoded", "User-Agent: curl/8.5.0", "Accept: */*"},
		{},
	} {
		if got := send("POST", "/subjects/x/versions", "{}", client...); got != 200 {
			t.Errorf("%v: %d", client, got)
		}
	}
	if got := send("GET", "/subjects", "", "Sec-Fetch-Site: none", "Sec-Fetch-Mode: navigate"); got != 200 {
		t.Errorf("an address typed into a browser: %d", got)
	}
}

// Other addresses may have names that the server cannot know, such as a load balancer's.
func TestHostsMatterOnLoopbackOnly(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "http://registry.example/subjects", nil)
	for addr, want := range map[string]bool{"127.0.0.1:1": true, "127.5.5.5:1": true, "[::1]:1": true, "10.0.0.1:1": false, "[2001:db8::1]:1": false} {
		local, err := net.ResolveTCPAddr("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if got := onLoopback(r.WithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, net.Addr(local)))); got != want {
			t.Errorf("%s is loopback: %v", addr, got)
		}
	}
}
