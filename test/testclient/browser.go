package testclient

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
)

// Browser uses a broker's console. It keeps cookies, and the form token of the last page.
type Browser struct {
	T      *testing.T
	Base   string
	Client *http.Client
	Token  string
}

// NewBrowser returns a browser without cookies.
func NewBrowser(t *testing.T, adminAddr string) *Browser {
	jar, _ := cookiejar.New(nil)
	_, port, _ := net.SplitHostPort(adminAddr)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	return &Browser{T: t, Base: "http://127.0.0.1:" + port, Client: &http.Client{Jar: jar, Transport: transport}}
}

var (
	formTokenOfPage = regexp.MustCompile(`name="form-token" content="(\w+)"`)
	markup          = regexp.MustCompile(`(\s|<[^>]*>)+`)
)

// Do sends a GET, or a POST if there is a form. It returns the status and the text of the page
// without its tags. Headers are NAME: VALUE.
func (b *Browser) Do(path, form string, headers ...string) (int, string) {
	b.T.Helper()
	method := http.MethodGet
	if form != "" {
		method, form = http.MethodPost, form+"&token="+b.Token
	}
	r, err := http.NewRequestWithContext(b.T.Context(), method, b.Base+path, strings.NewReader(form))
	if err != nil {
		b.T.Fatal(err)
	}
	r.Header.Set("Accept", "text/html")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	r.Host = cmp.Or(r.Header.Get("Host"), r.Host)
	response, err := b.Client.Do(r)
	if err != nil {
		b.T.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	if m := formTokenOfPage.FindSubmatch(body); m != nil {
		b.Token = string(m[1])
		if !strings.Contains(response.Header.Get("Content-Security-Policy"), "script-src 'self';") {
			b.T.Errorf("%s has no Content-Security-Policy", path)
		}
	}
	return response.StatusCode, html.UnescapeString(markup.ReplaceAllString(string(body), " "))
}

// Shows returns an error unless a response has the status and all texts. A text that begins with
// "!" must be absent.
func Shows(status int, page string, wantStatus int, texts ...string) error {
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

// Want fails unless the response passes Shows.
func (b *Browser) Want(path, form string, wantStatus int, texts ...string) {
	b.T.Helper()
	status, page := b.Do(path, form)
	if err := Shows(status, page, wantStatus, texts...); err != nil {
		b.T.Fatalf("%s %s: %v", path, form, err)
	}
}

// Await reloads a page until it shows the texts.
func (b *Browser) Await(path string, texts ...string) {
	b.T.Helper()
	Until(b.T, path, func() error {
		status, page := b.Do(path, "")
		return Shows(status, page, http.StatusOK, texts...)
	})
}

// LogIn fills in the login form.
func (b *Browser) LogIn(user, password string) {
	b.T.Helper()
	b.Want("/", "", http.StatusOK, "Log in", "!Topics")
	b.Want("/login", url.Values{"user": {user}, "password": {password}}.Encode(), http.StatusOK, "Log out")
}

// Source returns the HTML of a page.
func (b *Browser) Source(path string) string {
	b.T.Helper()
	r, err := http.NewRequestWithContext(b.T.Context(), http.MethodGet, b.Base+path, nil)
	if err != nil {
		b.T.Fatal(err)
	}
	r.Header.Set("Accept", "text/html")
	response, err := b.Client.Do(r)
	if err != nil {
		b.T.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

// Hop opens a page as a link from another site would, and returns the response without following
// it.
func (b *Browser) Hop(path string) *http.Response {
	b.T.Helper()
	client := *b.Client
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	r, _ := http.NewRequestWithContext(b.T.Context(), http.MethodGet, b.Base+path, nil)
	r.Header = http.Header{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Mode": {"navigate"}, "Sec-Fetch-Dest": {"document"}}
	response, err := client.Do(r)
	if err != nil {
		b.T.Fatal(err)
	}
	response.Body.Close()
	return response
}

// QueryURL returns the page that runs a query on the table of the topic t.
func QueryURL(sql string) string { return "/topics/t/table/query?sql=" + url.QueryEscape(sql) }
