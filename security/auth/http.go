package auth

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"tidewater/internal/clientnet"
)

// ErrNoCredentials: the request has no name and password. That is no failed login: many clients
// send them only after the first response asked for them.
var ErrNoCredentials = errors.New("the request has no credentials")

var errNoTokens = fmt.Errorf("%w: this port does not know the bearer token; log in with user and password", ErrDenied)

// BearerOf returns the token in a request's Authorization header, and false if there is none.
func BearerOf(r *http.Request) (string, bool) {
	kind, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.TrimSpace(token), strings.EqualFold(kind, "Bearer") && token != ""
}

// AcceptsTokens reports whether HTTP clients may log in with a token of the OpenID provider.
func (l *Logins) AcceptsTokens() bool {
	return l.HTTPTokens || slices.Contains(l.Mechanisms, OAuthBearer)
}

// HTTP checks the credentials of a request, and logs failures. It accepts Basic authentication, as
// SASL PLAIN does, and the OpenID provider's tokens if AcceptsTokens says so.
// listener names the port in the log. HTTPStatus returns the response's status for its errors.
func (l *Logins) HTTP(listener string, r *http.Request) (*Login, error) {
	from := clientnet.Addr(r.RemoteAddr)
	if token, ok := BearerOf(r); ok && l.AcceptsTokens() {
		login, err := l.Token(token)
		if err != nil {
			l.Attempts.Failed(listener, "", from, err)
			return nil, ErrDenied // the reason may describe the provider, so only the log has it
		}
		return login, nil
	}
	if _, ok := BearerOf(r); ok {
		l.Attempts.Failed(listener, "", from, errNoTokens)
		return nil, errNoTokens
	}
	user, password, ok := r.BasicAuth()
	if !ok {
		return nil, ErrNoCredentials
	}
	login, err := l.Password(user, password, from)
	if err != nil {
		l.Attempts.Failed(listener, user, from, err)
	}
	return login, err
}

// HTTPStatus is the HTTP status for a login that failed.
func HTTPStatus(err error) int {
	if errors.Is(err, ErrTooManyFailures) {
		return http.StatusTooManyRequests
	}
	return http.StatusUnauthorized
}
