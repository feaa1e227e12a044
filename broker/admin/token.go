package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"

	"tidewater/broker/access"
	"tidewater/broker/auditlog"
	"tidewater/internal/clientnet"
	"tidewater/internal/httpserver"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// Who may use the admin address. Health and metrics are open to everybody who reaches it: probes
// and scrapers have no secrets. Everything else, reads included, requires the token. Without a
// token the address decides: on loopback everything is open, as it is for everybody who may read
// the data directory; on other addresses nothing is. With Kerberos, loopback is closed, too.
// The name and password of a super user are accepted in place of the token.

// Bounds of a token: shorter ones are guessed, longer files are none.
const tokenMin, tokenMax = 16, 4 << 10

// authMiddleware lets requests pass or answers them.
type authMiddleware struct {
	// tokenFile holds the token; it is read at every request, so that a new one
	// holds at once. Empty: there is none.
	tokenFile string
	loopback  bool
	kerberos  bool
	log       *slog.Logger
	lines     *loglimit.Lines // of log
	audit     *auditlog.Log
	cluster   func() *Cluster
}

// ReadToken reads a file with a token: one line, of at least 16 characters.
func ReadToken(path string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(text))
	switch {
	case len(token) < tokenMin || len(token) > tokenMax:
		return "", fmt.Errorf("%s: a token must have %d to %d characters, this one has %d", path, tokenMin, tokenMax, len(token))
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", fmt.Errorf("%s: a token must be one line of printable ASCII characters without spaces", path)
	}
	return token, nil
}

// errNoToken is the answer of an address that is open to other machines and has no token.
var errNoToken = errors.New("this broker's admin-addr is open to other machines and has no token, so it only serves /health/ and /metrics: " +
	"set admin-token-file on the brokers and use --token-file with the tidewater command, log in as a super user, or set admin-addr to a loopback address")

// errKerberos is the answer of a broker with Kerberos and without a token.
var errKerberos = errors.New("this broker has Kerberos logins and no admin token, so its admin-addr only serves /health/ and /metrics: " +
	"set admin-token-file on the brokers and use --token-file with the tidewater command")

// before puts the guard before a handler.
func (g *authMiddleware) before(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		code, err := g.admit(r)
		if err == nil {
			code, err = http.StatusTooManyRequests, auditlog.AdmitHTTP(r)
		}
		if err != nil {
			g.lines.Warn(clientnet.Addr(r.RemoteAddr), "admin request rejected", "method", r.Method, "path", r.URL.Path, "error", err)
			if code == http.StatusUnauthorized {
				w.Header().Set("WWW-Authenticate", `Bearer realm="tidewater"`)
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(code)
			_ = json.NewEncoder(w).Encode(failure{phrase.Message(err.Error())}) // a client that went away is no loss
			return
		}
		// Each change by an administrator is in the log. Without a token, a client can be anybody
		// on this machine, so lines are limited.
		switch changes := r.Method != http.MethodGet || strings.HasPrefix(r.URL.Path, "/debug/"); {
		case changes && g.tokenFile == "":
			g.lines.Info(clientnet.Addr(r.RemoteAddr), "admin request", "method", r.Method, "path", r.URL.Path)
		case changes:
			g.log.Info("admin request", "client", r.RemoteAddr, "method", r.Method, "path", loglimit.Cut(r.URL.Path))
		}
		h.ServeHTTP(w, r)
	})
}

// admit answers whether a request may pass, with the status of a refusal.
func (g *authMiddleware) admit(r *http.Request) (int, error) {
	switch _, _, login := r.BasicAuth(); {
	case g.tokenFile == "" && g.loopback && !g.kerberos:
		return http.StatusOK, nil
	case login:
		return g.admitSuperUser(r)
	case g.tokenFile == "" && g.kerberos:
		return http.StatusForbidden, errKerberos
	case g.tokenFile == "":
		return http.StatusForbidden, errNoToken
	}
	want, err := ReadToken(g.tokenFile)
	if err != nil {
		g.lines.Error(clientnet.Addr(r.RemoteAddr), "cannot read admin-token-file; rejecting all admin requests", "error", err)
		return http.StatusInternalServerError, errors.New("the broker cannot read its admin-token-file; its log says why")
	}
	kind, got, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	switch {
	case got == "":
		return http.StatusUnauthorized, errors.New("this request requires the cluster's admin token, or the login of a super user: " +
			"send 'Authorization: Bearer …', or use --token-file or --user with the tidewater command")
	case !strings.EqualFold(kind, "Bearer") || !sameToken(strings.TrimSpace(got), want):
		err := errors.New("the admin token does not match the broker's admin-token-file")
		g.audit.LoginFailed(auditlog.Admin, "", clientnet.Addr(r.RemoteAddr), err)
		return http.StatusUnauthorized, err
	}
	httpserver.LoggedIn(r, "admin token", true)
	return http.StatusOK, nil
}

// admitSuperUser is admit for a request with a name and a password.
func (g *authMiddleware) admitSuperUser(r *http.Request) (int, error) {
	const useToken = "use the admin token (--token-file)"
	c := g.cluster()
	if c == nil {
		return http.StatusServiceUnavailable, errors.New("the broker is starting, and cannot check logins yet: try again, or " + useToken)
	}
	listeners, _ := c.Authenticator.Settings.Listeners() // Validate reports the error
	z := c.Authenticator.Authorizer()
	if z == nil || !slices.ContainsFunc(listeners, func(l access.Listener) bool { return l.Protocol.UsesSASL() }) {
		return http.StatusUnauthorized, errors.New("this broker has no super users with passwords, which need SASL and authorization: " + useToken)
	}
	login, err := c.Authenticator.Logins().HTTP("admin", r)
	if err != nil {
		return auth.HTTPStatus(err), fmt.Errorf("log in with name and password: %w", err)
	}
	super := z.SuperUsers[login.Principal]
	httpserver.LoggedIn(r, string(login.Principal), super)
	if !super {
		return http.StatusForbidden, fmt.Errorf("%s may not use the admin API: log in as one of the brokers' super-users, or %s", login.Principal, useToken)
	}
	return http.StatusOK, nil
}

// sameToken compares in a time that tells nothing of either, its length
// included.
func sameToken(got, want string) bool {
	a, b := sha256.Sum256([]byte(got)), sha256.Sum256([]byte(want))
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}
