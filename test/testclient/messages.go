package testclient

import (
	"errors"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

// MessageBrowser uses the console's pages for messages as a browser does.
type MessageBrowser struct {
	T      *testing.T
	Base   string
	Client *http.Client
	Header http.Header
}

// NewMessageBrowser returns a browser without cookies.
func NewMessageBrowser(t *testing.T, adminAddr string) *MessageBrowser {
	jar, _ := cookiejar.New(nil)
	return &MessageBrowser{t, "http://" + adminAddr, &http.Client{Jar: jar}, http.Header{}}
}

// Load sends a GET, or a POST if there is a form. It checks the status, and that the body has the
// texts.
func (b *MessageBrowser) Load(path string, form url.Values, status int, texts ...string) string {
	b.T.Helper()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
		form.Set("token", AttributeIn(b.Load(path, nil, http.StatusOK), `name="token" value`))
	}
	r, err := http.NewRequestWithContext(b.T.Context(), method, b.Base+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.T.Fatal(err)
	}
	r.Header = b.Header.Clone()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Accept", "text/html")
	resp, err := b.Client.Do(r)
	if err != nil {
		b.T.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		b.T.Fatalf("%s: status %d, %v; want %d: %s", path, resp.StatusCode, err, status, body)
	}
	for _, text := range texts {
		if !strings.Contains(html.UnescapeString(string(body)), text) {
			b.T.Errorf("%s lacks %q: %s", path, text, body)
		}
	}
	return string(body)
}

// AttributeIn returns the value of the first HTML attribute with a name.
func AttributeIn(page, name string) string {
	if m := regexp.MustCompile(name + `="([^"]*)"`).FindStringSubmatch(page); m != nil {
		return html.UnescapeString(m[1])
	}
	return ""
}

var messageLink = regexp.MustCompile(`<td class="num mono"><a href="/topics/[^/]+/messages/(\d+/\d+)`)

// List returns the messages of a list and its following pages as partition/offset, and the text of
// these pages.
func (b *MessageBrowser) List(path string) (rows []string, pages string) {
	b.T.Helper()
	for path != "" {
		var page string
		Until(b.T, "all partitions answer", func() error { // on a busy machine, a leader can be late
			if page = b.Load(path, nil, http.StatusOK); strings.Contains(page, `data-kind="failed"`) {
				return errors.New(page)
			}
			return nil
		})
		for _, m := range messageLink.FindAllStringSubmatch(page, -1) {
			rows = append(rows, m[1])
		}
		path, pages = AttributeIn(page, `rel="next" href`), pages+html.UnescapeString(page)
	}
	return rows, pages
}

// WantList fails unless List returns the messages in want, and its pages have the texts.
func (b *MessageBrowser) WantList(path, want string, texts ...string) {
	b.T.Helper()
	rows, pages := b.List(path)
	if got := strings.Join(rows, " "); got != want {
		b.T.Errorf("%s has %q, want %q", path, got, want)
	}
	for _, text := range texts {
		if !strings.Contains(pages, text) {
			b.T.Errorf("%s lacks %q: %s", path, text, pages)
		}
	}
}
