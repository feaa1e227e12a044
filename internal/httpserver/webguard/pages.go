package webguard

import (
	"fmt"
	"net/http"
	"time"

	"tidewater/internal/observe/loglimit"
)

// CheckPage returns why a server of web pages must refuse a request, nil if it may answer. hosts
// and option are as in Sites. It differs from Sites in two ways:
//
//   - It checks the host on every address. A container gets the requests to a published loopback
//     port on another address.
//   - A link on another site may open a page. That site cannot read the page, so this is safe as
//     long as GET changes nothing.
func CheckPage(r *http.Request, hosts []string, option string) error {
	if err := CheckHost(r, hosts, option); err != nil {
		return err
	}
	followsLink := r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
	if !followsLink && foreign(r) {
		return fmt.Errorf("this server does not accept requests from other sites (Origin %q)", loglimit.Cut(r.Header.Get("Origin")))
	}
	return nil
}

// IgnoreBodyOfGet makes net/http close the connection instead of reading such a body. It would
// otherwise wait for the body while it writes the page, which keeps the page in memory.
func IgnoreBodyOfGet(w http.ResponseWriter, r *http.Request) {
	if (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.ContentLength != 0 {
		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(time.Second)) // only tests have no deadlines
	}
}

// CheckHost returns an error if a request names an unknown host, on whichever address it arrives.
func CheckHost(r *http.Request, hosts []string, option string) error {
	if !knownHost(r.Host, hosts) {
		return fmt.Errorf("this server is not known by the name %q: use localhost or an IP address, or add the name to %s", loglimit.Cut(r.Host), option)
	}
	return nil
}
