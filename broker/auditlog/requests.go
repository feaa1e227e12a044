package auditlog

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"

	"tidewater/internal/clientnet"
	"tidewater/internal/httpserver"
)

// With Config.Access, the log also has logins, and refused requests that would have changed
// nothing. No request waits for these events. Each kind has limits of its own (limits.go), so
// neither hides a refused change.
const (
	actionLogin  = "user.login"
	actionRefuse = "request.refuse"
)

// RecordsAccess reports whether LoggedIn and Refused record anything.
func (l *Log) RecordsAccess() bool { return l != nil && l.cfg.Access }

// LoggedIn records a login. HTTP clients log in with each request, so a principal gets one event in
// accessEvery for each address and interface.
func (l *Log) LoggedIn(a Actor) {
	if !l.RecordsAccess() {
		return
	}
	key, now := sha256.Sum256(fmt.Appendf(nil, "login %q %s %s", a.Principal, a.Address, a.Interface)), l.cfg.Now()
	if last, ok := l.accesses.last.Get(key); ok && now.Sub(last) < accessEvery {
		return
	}
	e := Event{Actor: a, Action: actionLogin, Resource: Resource{"user", strings.TrimPrefix(a.Principal, "User:")}, Outcome: Success}
	if e.cutTexts(); l.recordLimited(e) {
		l.accesses.last.Add(key, now)
	}
}

// Refused records a request for which the client lacks a right. request names its API or path.
func (l *Log) Refused(a Actor, request, reason string) {
	if l.RecordsAccess() {
		l.Record(Event{Actor: a, Action: actionRefuse, Resource: Resource{"request", request}, Outcome: Denied, Error: reason})
	}
}

// Logins returns a handler that records only the logins of next. It is for a server whose requests
// become Kafka requests.
func (l *Log) Logins(via Interface, next http.Handler) http.Handler {
	if !l.RecordsAccess() {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(w, l.watchLogin(via, r, new(Actor))) })
}

// watchLogin returns a request whose login is recorded, and stored in who.
func (l *Log) watchLogin(via Interface, r *http.Request, who *Actor) *http.Request {
	return r.WithContext(httpserver.OnLogin(r.Context(), func(user string, _ bool) {
		*who = Actor{Principal: user, Address: clientnet.Addr(r.RemoteAddr), Interface: via}
		l.LoggedIn(*who)
	}))
}

// serveRead serves a request that changes nothing.
func (l *Log) serveRead(via Interface, next http.Handler, w http.ResponseWriter, r *http.Request) {
	if !l.RecordsAccess() {
		next.ServeHTTP(w, r)
		return
	}
	var who Actor
	answer := &statusWriter{ResponseWriter: w}
	next.ServeHTTP(answer, l.watchLogin(via, r, &who))
	// Of nested handlers, only the innermost gets the login.
	if answer.status == http.StatusForbidden && who.Principal != "" {
		l.Refused(who, r.Method+" "+r.URL.Path, http.StatusText(answer.status))
	}
}

// statusWriter remembers the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController flush, and set deadlines.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
