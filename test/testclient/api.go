package testclient

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// API sends requests to a schema registry or a catalog.
type API struct {
	T              *testing.T
	Client         *http.Client
	User, Password string
}

// Want asks for what is at a URL, or sends a body there, and compares status and body with
// what is wanted, which may be their beginning.
func (a *API) Want(url, body, want string) {
	a.T.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(a.T.Context(), method, url, strings.NewReader(body))
	if err != nil {
		a.T.Fatal(err)
	}
	if a.User != "" {
		r.SetBasicAuth(a.User, a.Password)
	}
	a.Send(r, want)
}

// Send is Want for any request.
func (a *API) Send(r *http.Request, want string) {
	a.T.Helper()
	resp, err := a.Client.Do(r)
	if err != nil {
		a.T.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if text := fmt.Sprint(resp.StatusCode, " ", string(got)); err != nil || !strings.HasPrefix(text, want) {
		a.T.Errorf("%s is answered %s, %v; want %s", r.URL, text, err, want)
	}
}

// IntSchema and LongSchema are bodies that register Avro schemas.
const IntSchema, LongSchema = `{"schema":"\"int\""}`, `{"schema":"\"long\""}`

// AskAdmin sends a request to a broker's admin address, at 127.0.0.1, and returns the
// status and what was said.
func AskAdmin(t *testing.T, addr, method, path, token string) (int, string) {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1:"+port+path, strings.NewReader(`{"on": true}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	if token != "" {
		req.Header.Set("Authorization", token)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(text)
}

// WantAdminStatus asks, and wants a status and, in what is said, a word.
func WantAdminStatus(t *testing.T, addr, method, path, token string, status int, word string) {
	t.Helper()
	if got, text := AskAdmin(t, addr, method, path, token); got != status || !strings.Contains(text, word) {
		t.Errorf("%s %s with %q: status %d, wanted %d with %q:\n%.200s", method, path, token, got, status, word, text)
	}
}
