package registry

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/peer"
	"tidewater/internal/clientnet"
	"tidewater/internal/httpserver"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/schema"
	"tidewater/security/auth"
)

const (
	// bodyMax is the limit of a request's body in bytes: the largest schema, each character of which
	// may take several in JSON.
	bodyMax = 6 << 20
	// bodyFactor is about how much memory a byte of a body takes as a parsed schema.
	bodyFactor = 32
	// bodyWithin is how long a client may take to send a request, answerWithin how long to read the
	// answer.
	bodyWithin, answerWithin = 10 * time.Second, 20 * time.Second
	// timeout limits a request, elections included. The leader is asked again after pause.
	timeout = 20 * time.Second
	pause   = 100 * time.Millisecond
	// turnsPerUser limits the concurrent requests of a user that may parse a schema.
	turnsPerUser = 2
)

// Security is how clients of the HTTP API show who they are, and what they may do. The zero value
// lets everybody do everything.
type Security struct {
	// Logins checks user and password, or a token; nil requires none.
	Logins *auth.Logins
	// CertificateName returns who a client with a certificate is, which TLS has checked.
	CertificateName func(*x509.Certificate) auth.Principal
	// Authorizer has the ACLs; nil allows everything.
	Authorizer *auth.Authorizer
}

// server is the HTTP API of the registry.
type server struct {
	*Registry
	security Security
}

// Handler returns the HTTP API.
func (r *Registry) Handler(s Security) http.Handler { return &server{r, s} }

// ServeHTTP implements http.Handler.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, stop := context.WithTimeout(r.Context(), timeout)
	defer stop()
	httpserver.Decoded(r, new(schema.ChangeOptionsOf(r)))
	a, free, err := s.do(ctx, w, r)
	defer free()
	if err != nil {
		a = schema.Refuse(err)
	}
	if a.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Basic realm="tidewater"`)
	}
	w.Header().Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	w.Header().Set("Content-Length", strconv.Itoa(len(a.Body)))
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(answerWithin)) // every connection here has one
	w.WriteHeader(a.Status)
	_, _ = w.Write(a.Body) // a client that went away is no loss
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
}

// do answers a request. The answer takes memory until free is called.
func (s *server) do(ctx context.Context, w http.ResponseWriter, r *http.Request) (a schema.Answer, free func(), err error) {
	size := min(max(bodyFactor*min(r.ContentLength, bodyMax), bodyMax), schema.AnswerBytesMax)
	if r.URL.Path == "/schemas" || r.ContentLength < 0 { // a list of them, or a body of any size
		size = schema.AnswerBytesMax
	}
	// The login reserves nothing, because a wrong password can wait for seconds in auth.Attempts.
	who, err := s.admit(r)
	if err != nil {
		return a, func() {}, err
	}
	held, err := s.memory.reserveFor(ctx, clientOf(r, who.Principal), size)
	if err != nil {
		return a, func() {}, err
	}
	a, err = s.forward(ctx, w, r, who)
	// The client may read slowly. An answer that waited for memory would take it already.
	if !held.growTo(len(a.Body)) {
		return schema.Answer{}, held.release, errBusy
	}
	return a, held.release, err
}

// forward has the leader answer, whoever that becomes.
func (s *server) forward(ctx context.Context, w http.ResponseWriter, r *http.Request, who auth.Client) (schema.Answer, error) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyWithin)) // every connection here has one
	var body strings.Builder
	if _, err := io.Copy(&body, http.MaxBytesReader(w, r.Body, bodyMax)); err != nil {
		return schema.Answer{}, &schema.Error{Code: http.StatusRequestEntityTooLarge, Text: fmt.Sprintf("read request: %v", err)}
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // likewise
	if err := s.authorize(r, who, body.String()); err != nil {
		return schema.Answer{}, err
	}
	seen := url.URL{Path: r.URL.Path, RawPath: r.URL.RawPath, RawQuery: r.URL.RawQuery} // by admit: nothing else is answered
	request := []string{r.Method, seen.RequestURI(), body.String(), ""}
	if schema.IsNewer(r) {
		request[3] = "yes"
	}
	for {
		a, err := s.askInTurn(ctx, r, who.Principal, request)
		if !askAgain(r.Method, a, err) {
			return a, err
		}
		if loop.Sleep(ctx, pause) != nil {
			return a, err
		}
	}
}

// mayParse reports whether a request may parse a schema.
func mayParse(r *http.Request) bool {
	return r.Method == http.MethodPost || r.URL.Query().Has("format")
}

// askInTurn is ask, but a request that may parse a schema first waits for a turn of its user. The
// leader keeps waiting requests in memory, so one user must not send many.
func (s *server) askInTurn(ctx context.Context, r *http.Request, who auth.Principal, request []string) (schema.Answer, error) {
	client := clientOf(r, who)
	if mayParse(r) {
		turn := s.turns.Reserve(ctx, client, 1)
		if turn == nil {
			return schema.Answer{}, fmt.Errorf("wait for other requests of this user: %w", ctx.Err())
		}
		defer turn.Release()
	}
	return s.ask(fair.WithClient(ctx, client), request)
}

// askAgain says whether a request goes to the leader once more. Where the connection was lost
// it may have been carried out.
func askAgain(method string, a schema.Answer, err error) bool {
	if err != nil {
		return schema.Repeatable(method) || !errors.Is(err, peer.ErrLost)
	}
	return a.Again
}

// clientOf returns the client whose limits a request uses.
func clientOf(r *http.Request, who auth.Principal) fair.Client {
	client := fair.Client{Address: clientnet.Addr(r.RemoteAddr)}
	if who != auth.Anonymous {
		client.User = string(who)
	}
	return client
}

func hostOf(r *http.Request) string { return clientnet.Addr(r.RemoteAddr).String() }

// Identify returns who sends a request. listener names the port in the log. The error is that of
// auth.Logins.HTTP. The HTTP proxy uses it, too.
func (s *Security) Identify(listener string, r *http.Request) (auth.Client, error) {
	who := auth.Client{Principal: auth.Anonymous, Host: hostOf(r)}
	switch {
	case s.Logins != nil:
		login, err := s.Logins.HTTP(listener, r)
		if err != nil {
			return who, err
		}
		who = login.Client(who.Host)
	case s.CertificateName != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0:
		who.Principal = s.CertificateName(r.TLS.PeerCertificates[0])
	}
	if who.Principal != auth.Anonymous {
		httpserver.LoggedIn(r, string(who.Principal), s.Authorizer.Administers(&who))
	}
	return who, nil
}

// admit identifies the client, and checks the ACLs that do not depend on the body.
func (s *server) admit(r *http.Request) (auth.Client, error) {
	who, err := s.security.Identify("registry", r)
	if err != nil {
		return who, &schema.Error{Code: auth.HTTPStatus(err), Text: fmt.Sprintf("Log in with user and password, as to Kafka: %v", err)}
	}
	if err := auditlog.AdmitHTTP(r); err != nil {
		return who, &schema.Error{Code: http.StatusTooManyRequests, Text: err.Error()}
	}
	return who, s.authorize(r, who, "")
}

// authorize refuses a request for which a client lacks an ACL. body is empty until it is read.
func (s *server) authorize(r *http.Request, who auth.Client, body string) error {
	if s.security.Authorizer == nil {
		return nil
	}
	rules, lacks := s.security.Authorizer.Rules(), ""
	may := func(o auth.Operation, topic string) bool {
		return s.security.Authorizer.Allows(rules, &who, o, auth.Topic, topic)
	}
	if change, ok := s.here.ChangeOf(r); ok {
		change.Body = body
		lacks = change.Lacks(may)
	} else if !may(auth.Read, schema.Topic) {
		lacks = "the operation Read on the topic " + schema.Topic + ", where schemas are"
	}
	if lacks != "" {
		return &schema.Error{Code: http.StatusForbidden, Text: fmt.Sprintf("%s needs an ACL for %s", who.Principal, lacks)}
	}
	return nil
}
