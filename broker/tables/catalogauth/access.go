// Package catalogauth decides who may use the Iceberg catalog: with the users and the ACLs of the
// Kafka cluster.
//
//	engine ── name and password ──► POST /v1/oauth/tokens ──► token, signed with a key of the cluster
//	engine ── token, or name and password ──► any other request ──► principal ──► ACLs of the table's topic
//
// A token works on every broker and after a restart, as no broker has to remember it. It ends after
// tokenLife, when its user is deleted or gets another password, and when the key is rotated. Its
// renewals end chainLife after the login with the password.
//
// Access implements server.Access. It starts no goroutines, holds no locks, and stores nothing.
package catalogauth

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"time"

	"tidewater/catalog/server"
	"tidewater/internal/clientnet"
	"tidewater/internal/httpserver"
	"tidewater/security/auth"
)

// Config says how clients log in and what they may do. The functions must be safe for concurrent
// use.
type Config struct {
	// Logins check passwords, and tokens of an OpenID provider if they accept those. Nil if clients
	// do not log in.
	Logins *auth.Logins
	// CertificateName returns the principal of a client certificate. Nil if clients have none.
	CertificateName func(*x509.Certificate) auth.Principal

	// Key returns the secret that signs tokens, the same on all brokers.
	Key func() []byte
	// Stamp returns bytes that change with the password of a user, and false if there is no such user.
	Stamp func(user string) ([]byte, bool)

	// Authorizer applies the cluster's ACLs. Nil lets every client do everything.
	Authorizer *auth.Authorizer
	// TopicOf returns the name of the topic that a table belongs to, and "" if it belongs to none.
	TopicOf func(server.Target) string
	// TopicsByTable maps the full name of each topic's table to the name of the topic.
	TopicsByTable func() map[string]string

	Now func() time.Time
}

// Access implements server.Access.
type Access struct{ cfg Config }

var _ server.Access = (*Access)(nil)

// New returns the access to a catalog.
func New(cfg Config) *Access { return &Access{cfg} }

// loginHelp is what a client without valid credentials is told.
const loginHelp = "log in as to Kafka, with the name and password of a user of the cluster (for most engines: credential=NAME:PASSWORD)"

// Login implements server.Access.
func (a *Access) Login(r *http.Request) (server.Client, error) {
	who := auth.Client{Principal: auth.Anonymous, Host: hostOf(r)}
	switch {
	case a.cfg.Logins != nil:
		login, err := a.login(r)
		switch {
		case errors.Is(err, auth.ErrTooManyFailures):
			return nil, fmt.Errorf("%w: %w", server.ErrTooManyRequests, err)
		case errors.Is(err, auth.ErrDenied):
			return nil, fmt.Errorf("%w: %w; %s", server.ErrNoLogin, err, loginHelp)
		case err != nil:
			return nil, err
		}
		who = login.Client(who.Host)
	case a.cfg.CertificateName != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0:
		who.Principal = a.cfg.CertificateName(r.TLS.PeerCertificates[0])
	}
	c := &client{access: a, who: who}
	if name, administrator := c.User(); name != "" {
		httpserver.LoggedIn(r, name, administrator)
	}
	return c, nil
}

// login checks the credentials of a request: a token, or a name and a password.
func (a *Access) login(r *http.Request) (*auth.Login, error) {
	if token, ok := auth.BearerOf(r); ok {
		p, err := a.checkToken(r, token)
		return p.Login, err
	}
	if user, password, ok := r.BasicAuth(); ok {
		login, err := a.cfg.Logins.Password(user, password, clientnet.Addr(r.RemoteAddr))
		return login, a.logged(r, user, err)
	}
	return nil, fmt.Errorf("%w: the request has no token", auth.ErrDenied)
}

// logged logs a failed login, and returns its error.
func (a *Access) logged(r *http.Request, user string, err error) error {
	if err != nil {
		a.cfg.Logins.Attempts.Failed("catalog", user, clientnet.Addr(r.RemoteAddr), err)
	}
	return err
}

func hostOf(r *http.Request) string { return clientnet.Addr(r.RemoteAddr).String() }
