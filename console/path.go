package console

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Behind a reverse proxy, the console may be below a path such as /kafka (Config.URL). Handlers and
// templates know nothing of that: they use addresses from the root. The path is taken off each
// request, and put before each address that leaves in a page or a redirect.

var validPath = regexp.MustCompile(`^(/[\w~-][\w.~-]*)*$`)

// CheckPath returns an error unless the console can be below a path. A proxy may or may not remove
// the path from a request, so no address of the console or the admin API may begin with it.
func CheckPath(path string) error {
	if !validPath.MatchString(path) {
		return fmt.Errorf("the path %q may have only letters, digits and . _ ~ - between its slashes", path)
	}
	if path == "" {
		return nil
	}
	first, _, _ := strings.Cut(path[1:], "/")
	mux := New(Config{}).mux
	taken := func(r *http.Request) bool {
		_, pattern := mux.Handler(r)
		return forAPI(r) || pattern != "/"
	}
	at := &url.URL{Path: "/" + first}
	if slices.ContainsFunc([]*http.Request{{Method: http.MethodGet, URL: at}, {Method: http.MethodPost, URL: at}}, taken) {
		return fmt.Errorf("the broker uses the path %s itself: choose another, such as /kafka", at.Path)
	}
	return nil
}

// pathOf returns the path of the console's URL, "" for the root.
func pathOf(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return "" // the broker has checked it
	}
	return u.Path
}

// BelowPath returns a handler that takes the console's path off the requests that have it. It must
// come before all handlers that look at the path.
func (c *Console) BelowPath(next http.Handler) http.Handler {
	if c.path == "" {
		return next
	}
	stripped := http.StripPrefix(c.path, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == c.path:
			http.Redirect(w, r, c.path+"/", http.StatusTemporaryRedirect)
		case strings.HasPrefix(r.URL.Path, c.path+"/"):
			stripped.ServeHTTP(w, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// address returns where a browser finds an address of the console. One of another site stays as it
// is.
func (c *Console) address(to string) string {
	if strings.HasPrefix(to, "/") {
		return c.path + to
	}
	return to
}

// addressAttribute finds the start of each address in a page. Texts of users never match, because
// templates escape their quotes.
var addressAttribute = regexp.MustCompile(`\s(?:href|src|action|formaction|hx-get|hx-post|data-copy|data-continue|data-poll)="/`)

// withPath puts the console's path before the addresses in a page.
func (c *Console) withPath(page []byte) []byte {
	if c.path == "" {
		return page
	}
	return addressAttribute.ReplaceAll(page, []byte("${0}"+c.path[1:]+"/"))
}
