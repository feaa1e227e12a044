// Package webguard keeps web pages out of servers that are not made for browsers.
//
// A browser runs the pages of every site that its user opens, and it may reach addresses that the
// site cannot: those of its own machine, where servers often trust every client. There are two ways
// in, and a check against each:
//
//   - DNS rebinding. The name evil.example first leads to the site's server, and then to 127.0.0.1.
//     For the browser, the page and the broker now have the same origin, so the page may send and
//     read everything. Only the Host header shows the name. On loopback addresses Sites accepts
//     names that a stranger cannot own, and those that it is given.
//   - Simple requests. A page may send a request to any site without a question (a CORS preflight)
//     if it looks as from an HTML form. It cannot read the response, but the request has its
//     effect. Browsers mark such requests with the headers Origin and Sec-Fetch-Site. Sites refuses
//     them, and Types refuses the media types that only such a request has.
//
// Other programs send neither of these headers, and reach the servers by a configured name or by
// address. Health checks and metrics are never refused.
//
// It is a leaf. Its handlers have no state.
package webguard

import (
	"encoding/json"
	"fmt"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"tidewater/internal/clientnet"
	"tidewater/internal/observe/loglimit"
)

// Sites refuses requests that a web page caused. hosts are names, without ports, by which clients
// may reach the server on a loopback address, in addition to localhost and IP addresses. option is
// what an operator can add names to, for the error. Refusals are logged to lines unless it is nil.
func Sites(hosts []string, option string, lines *loglimit.Lines, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		switch {
		case open(r):
		case onLoopback(r) && !knownHost(r.Host, hosts):
			err = fmt.Errorf("this server is not known by the name %q, which a web page may have chosen: "+
				"use localhost or an IP address, or add the name to %s", loglimit.Cut(r.Host), option)
		case foreign(r):
			err = fmt.Errorf("this server does not accept requests from web pages (Origin %q)", loglimit.Cut(r.Header.Get("Origin")))
		}
		if err != nil {
			if lines != nil {
				lines.Warn(clientnet.Addr(r.RemoteAddr), "rejected a request from a web page", "method", r.Method, "path", r.URL.Path, "error", err)
			}
			refuse(w, http.StatusForbidden, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Types refuses bodies of the media types that a web page can send without a preflight, such as
// text/plain. It allows application/x-www-form-urlencoded, because curl sends that by default.
// Sites refuses a web page's request of that type by its headers.
func Types(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")) // what cannot be read is no type of these
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		if !reads && (kind == "text/plain" || kind == "multipart/form-data") {
			refuse(w, http.StatusUnsupportedMediaType, fmt.Errorf("HTTP 415 Unsupported Media Type: %s: send application/json", kind))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// open reports whether a request is for health or metrics, which are public.
func open(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) && (strings.HasPrefix(r.URL.Path, "/health/") || r.URL.Path == "/metrics")
}

// foreign reports whether a page of another site caused a request. The standard library has the
// rule, and does not apply it to requests that only read; some of ours cost time.
func foreign(r *http.Request) bool {
	return http.NewCrossOriginProtection().Check(&http.Request{Method: http.MethodPost, URL: r.URL, Host: r.Host, Header: r.Header}) != nil
}

// onLoopback reports whether the client connected to a loopback address, whatever the server
// listens on.
func onLoopback(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && clientnet.Addr(local.String()).IsLoopback()
}

// reserved are domains that cannot be registered, so no web page comes from them.
// Container engines use the second for the machine that they run on, such as host.docker.internal.
var reserved = []string{".localhost", ".internal"}

func knownHost(hostPort string, hosts []string) bool {
	host := hostPort
	if h, _, err := net.SplitHostPort(hostPort); err == nil {
		host = h
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil || host == "" || host == "localhost" {
		return true // an HTTP/1.0 client may send no host; browsers always do
	}
	return slices.ContainsFunc(reserved, func(domain string) bool { return strings.HasSuffix(host, domain) }) ||
		slices.ContainsFunc(hosts, func(known string) bool { return strings.EqualFold(host, known) })
}

// refuse answers with the fields in which clients of the admin address and of the schema registry
// look for an error.
func refuse(w http.ResponseWriter, status int, err error) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"error": err.Error(), "error_code": status, "message": err.Error()}) // a client that went away is no loss
}
