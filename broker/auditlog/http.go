package auditlog

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/httpserver"
)

// answerBytesMax is how much of an HTTP answer is searched for an error message or a field.
const answerBytesMax = 8 << 10

// httpPatience is how long an HTTP request waits for its client's budget. It is short, because the
// request may hold a turn or memory that its server shares among clients.
const httpPatience = time.Second

// Handler returns a handler that records each request to next, except GET, HEAD and OPTIONS. The
// principal is the one that next passes to httpserver.LoggedIn. If Handlers are nested, only the
// innermost that a request reaches records it. next must call AdmitHTTP before it makes a change,
// and httpserver.Decoded with what it has read from the request.
func (l *Log) Handler(via Interface, next http.Handler) http.Handler {
	if l == nil {
		return next
	}
	table := newRouter(via)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		Skip(r)
		if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions {
			l.serveRead(via, next, w, r)
			return
		}
		x := &exchange{ResponseWriter: w, log: l, via: via}
		if x.route, x.request = table.find(r); x.route != nil && x.route.action == "" {
			l.serveRead(via, next, w, r)
			return
		}
		r = r.WithContext(httpserver.OnLogin(context.WithValue(r.Context(), exchangeKey{}, x), func(user string, administrator bool) {
			x.principal, x.administrator = user, administrator
			l.LoggedIn(x.actor())
		}))
		r = r.WithContext(httpserver.OnDecoded(r.Context(), x.noteDecoded))
		// A handler that panics may have made its change.
		status := http.StatusInternalServerError
		defer func() {
			x.record(status, nil)
			if x.done != nil {
				x.done()
			}
		}()
		next.ServeHTTP(x, r)
		status = http.StatusOK
	})
}

// AdmitHTTP is Log.Admit for a request below Handler. A handler calls it once, after the login and
// before the change. After an error, the handler must answer with status 429, to which Handler adds
// Retry-After. A request that Handler does not record always passes.
func AdmitHTTP(r *http.Request) error {
	x, ok := r.Context().Value(exchangeKey{}).(*exchange)
	if !ok || x.recorded.Load() {
		return nil
	}
	x.done, x.refusal = x.log.Admit(r.Context(), Change{Actor: x.actor(), Operator: x.administrator || x.via == Admin, Patience: httpPatience})
	if x.refusal != nil {
		return x.refusal
	}
	return nil
}

// Skip keeps Handler from recording a request, because its change is recorded elsewhere. It may be
// called from any goroutine, before the answer is written.
func Skip(r *http.Request) {
	if x, ok := r.Context().Value(exchangeKey{}).(*exchange); ok {
		x.recorded.Store(true)
	}
}

// Deny records a request as denied, for a handler whose answer does not show that by its status.
func Deny(r *http.Request) {
	if x, ok := r.Context().Value(exchangeKey{}).(*exchange); ok {
		x.record(http.StatusUnauthorized, nil)
	}
}

// Report records a request in the handler's words, in place of its route and its answer. It is for
// a handler that knows more than these show. status is the HTTP status of the change itself. Only
// the handler's goroutine may call it, before the answer is written.
func Report(r *http.Request, action, name string, details Details, status int) {
	x, ok := r.Context().Value(exchangeKey{}).(*exchange)
	if !ok || x.recorded.Swap(true) {
		return
	}
	noun, _, _ := strings.Cut(action, ".")
	e := x.event(action, Resource{noun, name}, status)
	e.Details = details
	x.log.Record(e)
}

type exchangeKey struct{}

// exchange is a request that may change something. It records the event before the first byte of
// the answer is sent.
type exchange struct {
	http.ResponseWriter
	log       *Log
	via       Interface
	route     *route        // nil if the route is not listed
	request   *http.Request // with the wildcards of route
	decoded   any           // by the handler (httpserver.Decoded); nil before
	principal string
	status    int // 0 until the handler sets it
	recorded  atomic.Bool

	administrator bool // of principal
	// done and refusal are the results of AdmitHTTP. Both are nil before it.
	done    func()
	refusal *ThrottledError
}

// noteDecoded receives the calls of httpserver.Decoded.
func (x *exchange) noteDecoded(r *http.Request, value any) {
	// The handler's router may unescape a path in its own way.
	if x.route != nil && r.Pattern == x.route.pattern {
		x.request = r
	}
	if value != nil {
		x.decoded = value
	}
}

// WriteHeader implements http.ResponseWriter. net/http sends the header with the body.
func (x *exchange) WriteHeader(status int) {
	x.status = cmp.Or(x.status, status)
	if x.refusal != nil {
		x.Header().Set("Retry-After", strconv.Itoa(int(x.refusal.RetryAfter.Seconds())))
	}
	x.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (x *exchange) Write(p []byte) (int, error) {
	x.record(http.StatusOK, p[:min(len(p), answerBytesMax)])
	return x.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController set deadlines.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// record records the event, once. status applies if the handler has set none. answer is the start
// of the answer's body.
func (x *exchange) record(status int, answer []byte) {
	status = cmp.Or(x.status, status)
	// A router redirects a path that is not clean. The console answers a change with 303.
	redirected := status/100 == 3 && status != http.StatusSeeOther
	if x.recorded.Swap(true) || redirected {
		return
	}
	r := x.request
	e := x.event("http."+strings.ToLower(r.Method), Resource{"path", r.URL.Path}, status)
	if x.route == nil {
		x.log.Record(e) // without the answer's message, which may quote a secret of the request
		return
	}
	f := fields{request: r, decoded: reflect.ValueOf(x.decoded), answer: decodeAnswer(answer), refused: e.refused()}
	if message := cmp.Or(f.text("<error.message"), f.text("<message"), f.text("<error")); message != "" && e.Outcome != Success {
		e.Error += ": " + message
	}
	x.log.RecordAll(f.events(x.route, e))
}

// event returns the request's event, without details.
func (x *exchange) event(action string, resource Resource, status int) Event {
	e := Event{Actor: x.actor(), Action: action, Resource: resource, Outcome: outcomeOfStatus(status), unadmitted: x.done == nil}
	if e.Outcome != Success {
		e.Error = http.StatusText(status)
	}
	return e
}

func (x *exchange) actor() Actor {
	return Actor{Principal: cmp.Or(x.principal, anonymous), Address: clientnet.Addr(x.request.RemoteAddr), Interface: x.via}
}

func outcomeOfStatus(status int) Outcome {
	switch {
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return Denied
	case status >= http.StatusInternalServerError:
		return Unknown
	case status >= http.StatusBadRequest:
		return Failed
	}
	return Success
}

// router finds the route of a request, by the rules of http.ServeMux.
type router struct {
	mux *http.ServeMux
	// prefixed: paths may have the name of the warehouse after /v1/, as those of the catalog.
	prefixed bool
}

// match is the http.ResponseWriter through which the mux of a router returns a route.
type match struct{ route *route }

// Header, Write and WriteHeader discard the mux's answer to a request without a route.
func (*match) Header() http.Header         { return http.Header{} }
func (*match) Write(p []byte) (int, error) { return len(p), nil }
func (*match) WriteHeader(int)             {}

func newRouter(via Interface) *router {
	t := &router{mux: http.NewServeMux(), prefixed: via == Catalog}
	for _, r := range routes(via) {
		t.mux.HandleFunc(r.pattern, func(w http.ResponseWriter, _ *http.Request) { w.(*match).route = &r })
	}
	return t
}

// find returns the route of a request or nil, and a copy of the request with the route's wildcards.
func (t *router) find(r *http.Request) (*route, *http.Request) {
	var m match
	own := r.Clone(r.Context())
	t.mux.ServeHTTP(&m, own)
	if parts := strings.SplitN(r.URL.EscapedPath(), "/", 4); m.route == nil && t.prefixed && len(parts) == 4 {
		short := r.Clone(r.Context())
		short.URL.RawPath = "/v1/" + parts[3]
		short.URL.Path, _ = url.PathUnescape(short.URL.RawPath) // EscapedPath is valid
		if t.mux.ServeHTTP(&m, short); m.route != nil {
			own = short
		}
	}
	return m.route, own
}
