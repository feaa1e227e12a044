package console

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/auditlog"
	"tidewater/console/session"
	"tidewater/internal/httpserver"
	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/loglimit"
	"tidewater/schema"
	"tidewater/security/auth"
)

const (
	// turnTimeout is how long a request waits while the console is busy.
	turnTimeout = 5 * time.Second
	// loginBytesMax limits the body of a request before the login.
	loginBytesMax = 16 << 10
)

// pageRequest is one request of a person. Only its handler's goroutine uses it.
type pageRequest struct {
	console *Console
	cluster *Cluster
	// ctx ends when the browser goes away, or the time of the request is up.
	ctx context.Context
	w   http.ResponseWriter
	r   *http.Request // the form of a POST is parsed

	from     netip.Addr
	who      auth.Client
	session  *session.Session // nil without a login
	admitted bool             // the person may use the console

	kafkaAdmin *kadm.Client // nil until admin is called
	memory     *fair.Share  // nil unless the request has a turn
	cleanup    []func()
	formError  error // why the posted form has failed; render shows it
}

var errLoginNeeded = errors.New("login needed")

// admit decides whether the request is answered, and finds out who sent it.
func (v *pageRequest) admit(public bool) error {
	cfg := &v.console.cfg
	if cfg.Login == NoLogin && !cfg.Private {
		return refuse(http.StatusForbidden, "This cluster has no login, so its console answers only if admin-addr is a loopback address. "+
			"To use it, set admin-token-file or let clients log in. In a container whose port is published on 127.0.0.1 only, set console-allow-remote.")
	}
	if v.cluster == nil {
		return refuse(http.StatusServiceUnavailable, "This broker is starting. Its log says what it waits for. Reload the page in a moment.")
	}
	v.who = auth.Client{Principal: auth.Anonymous, Host: v.from.String()}
	client := fair.Client{Address: v.from}
	if v.session, v.who.Groups = v.findSession(); v.session != nil {
		v.who.Principal = v.session.Principal()
		client.User = string(v.who.Principal)
		httpserver.LoggedIn(v.r, client.User, v.cluster.Authorizer.Administers(&v.who))
	}
	v.admitted = v.session != nil || cfg.Login == NoLogin
	switch {
	case !v.admitted && !public:
		return errLoginNeeded
	case !v.admitted:
		return v.readForm(httpserver.SmallForm(v.r.Body), loginBytesMax) // strangers take no turn from people who have logged in
	}
	if err := auditlog.AdmitHTTP(v.r); err != nil {
		return refuse(http.StatusTooManyRequests, "The audit log limits changes, and %v.", err)
	}
	ctx, stop := context.WithTimeout(v.ctx, turnTimeout)
	defer stop()
	turn := v.console.visits.Reserve(ctx, v.person(), 1)
	if turn == nil {
		return errConsoleBusy
	}
	v.cleanup = append(v.cleanup, turn.Release)
	v.memory = new(fair.Share)
	v.console.memory.Join(v.memory, client)
	v.cleanup = append(v.cleanup, v.memory.Leave)
	if err := v.reserveForm(ctx); err != nil {
		return err
	}
	return v.readForm(v.r.Body, formBytesMax)
}

// readForm reads the body of a request that may change something, and checks its form token.
func (v *pageRequest) readForm(body io.ReadCloser, bytesMax int64) error {
	if v.r.Method == http.MethodGet || v.r.Method == http.MethodHead {
		return nil
	}
	control := http.NewResponseController(v.w)
	_ = control.SetReadDeadline(time.Now().Add(transferTimeout)) // every connection here has one
	v.r.Body = http.MaxBytesReader(v.w, body, bytesMax)
	if err := v.r.ParseForm(); err != nil {
		return refuse(http.StatusBadRequest, "The form is not readable, or is larger than %s: %v.", formatBytes(bytesMax), err)
	}
	httpserver.Decoded(v.r, v.r.PostForm)
	_ = control.SetReadDeadline(time.Time{}) // likewise
	got := v.r.Header.Get("X-Form-Token")
	if got == "" {
		got = v.r.PostForm.Get("token")
	}
	if subtle.ConstantTimeCompare([]byte(got), []byte(v.formToken())) != 1 {
		return refuse(http.StatusForbidden, "This form is out of date, so nothing was changed. Go back, reload the page, and try again.")
	}
	return nil
}

// formToken is what a form must send back, to show that it comes from a page of this console.
func (v *pageRequest) formToken() string {
	if v.session != nil {
		return v.session.FormToken
	}
	return v.console.formToken
}

func (v *pageRequest) end() {
	for _, fn := range slices.Backward(v.cleanup) {
		fn()
	}
}

// client returns a new Kafka client that acts as the visitor. It is closed when the handler
// returns.
func (v *pageRequest) client(opts ...kgo.Opt) (*kgo.Client, error) {
	opts = append(slices.Clip(opts), kgo.WithHooks(auditOnce{v.r}))
	client, closeClient, err := v.cluster.Kafka.Client(v.ctx, v.who.Principal, v.who.Groups, v.from, opts...)
	if err != nil {
		return nil, fmt.Errorf("create Kafka client: %w", err)
	}
	v.cleanup = append(v.cleanup, closeClient)
	return client, nil
}

// admin returns a client for administration that acts as the visitor.
func (v *pageRequest) admin() (*kadm.Client, error) {
	if v.kafkaAdmin == nil {
		client, err := v.client()
		if err != nil {
			return nil, err
		}
		v.kafkaAdmin = kadm.NewClient(client)
	}
	return v.kafkaAdmin, nil
}

// may reports whether the ACLs allow the visitor an operation.
func (v *pageRequest) may(o auth.Operation, kind auth.ResourceType, name string) bool {
	z := v.cluster.Authorizer
	return z == nil || z.Allows(z.Rules(), &v.who, o, kind, name)
}

// need is like may, but returns an error that names the missing ACL.
func (v *pageRequest) need(o auth.Operation, kind auth.ResourceType, name string) error {
	if v.may(o, kind, name) {
		return nil
	}
	resource := "the cluster"
	if kind != auth.Cluster {
		resource = fmt.Sprintf("the %s %q", resourceName(kind), name)
	}
	return refuse(http.StatusForbidden, "%s needs an ACL for the operation %s on %s. An administrator can add it with 'tidewater acl'.",
		v.who.Principal, operationName(o), resource)
}

// schemas answers a GET request to the schema registry, if the visitor may read schemas.
func (v *pageRequest) schemas(path string) (schema.Answer, error) {
	return askRegistry(v, func() (schema.Answer, error) { return v.cluster.Schemas(v.ctx, path) })
}

// changed logs a change that the visitor has made.
func (v *pageRequest) changed(what string, attributes ...any) {
	attributes = append([]any{"change", what, "principal", loglimit.Cut(string(v.who.Principal))}, attributes...)
	if v.session == nil { // anybody on this machine can cause these lines
		v.console.cfg.Lines.Info(v.from, "change through the console", attributes...)
		return
	}
	v.console.cfg.Log.Info("change through the console", append(attributes, "client", v.who.Host)...)
}

// redirect sends the browser to another page of the console.
func (v *pageRequest) redirect(to string) error {
	to = v.console.address(to)
	if v.r.Header.Get("HX-Request") != "" {
		v.w.Header().Set("HX-Redirect", to)
		v.w.WriteHeader(http.StatusNoContent)
		return nil
	}
	http.Redirect(v.w, v.r, to, http.StatusSeeOther)
	return nil
}
