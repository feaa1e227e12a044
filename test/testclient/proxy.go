package testclient

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

// Proxy sends requests to the HTTP proxy.
type Proxy struct {
	T       *testing.T
	Client  *http.Client
	URL     string
	Headers map[string]string
}

// NewProxy returns a client for the format json.
func NewProxy(t *testing.T, addr string) Proxy {
	return Proxy{t, http.DefaultClient, "http://" + addr, nil}.As("json")
}

// With returns the client with one more header.
func (p Proxy) With(name, value string) Proxy {
	headers := map[string]string{}
	for k, v := range p.Headers {
		headers[k] = v
	}
	headers[name], p.Headers = value, headers
	return p
}

// As returns the client for a format.
func (p Proxy) As(format string) Proxy {
	media := "application/vnd.kafka." + format + ".v2+json"
	return p.With("Content-Type", media).With("Accept", media)
}

// Request builds the request for "METHOD PATH".
func (p Proxy) Request(call string, body io.Reader) *http.Request {
	method, path, _ := strings.Cut(call, " ")
	r, err := http.NewRequestWithContext(p.T.Context(), method, p.URL+path, body)
	if err != nil {
		p.T.Fatal(err)
	}
	for k, v := range p.Headers {
		r.Header.Set(k, v)
	}
	r.Host = p.Headers["Host"]
	return r
}

// Try sends "METHOD PATH", and returns "STATUS BODY".
func (p Proxy) Try(call, body string) (string, http.Header, error) {
	resp, err := p.Client.Do(p.Request(call, strings.NewReader(body)))
	if err != nil {
		return "", nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(text)), resp.Header, err
}

// Want fails unless the answer begins with the first of the parts, and has the others.
func (p Proxy) Want(call, body string, parts ...string) http.Header {
	p.T.Helper()
	got, header, err := p.Try(call, body)
	for i, part := range parts {
		if err != nil || !strings.Contains(got, part) || i == 0 && !strings.HasPrefix(got, part) {
			p.T.Fatalf("%s is answered with %.2000s, %v; want %s", call, got, err, part)
		}
	}
	return header
}

// Consumer creates an instance that begins at the earliest offset, and returns its path.
func (p Proxy) Consumer(group, name, options, topic string) string {
	p.T.Helper()
	path := "/consumers/" + group + "/instances/" + name
	p.Want("POST /consumers/"+group, fmt.Sprintf(`{"name":%q,"auto.offset.reset":"earliest"%s}`, name, options), "200", p.URL+path)
	if topic != "" {
		p.Want("POST "+path+"/subscription", `{"topics":["`+topic+`"]}`, "204")
	}
	return path
}

// LongPoll is a poll's timeout in tests that expect records.
const LongPoll = "timeout=30000"
