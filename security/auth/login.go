package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Login is the result of a successful exchange.
type Login struct {
	Principal Principal
	// Until is when the login expires; zero is never.
	Until time.Time
	// ByToken: the client used a delegation token, the one with TokenID.
	ByToken bool
	TokenID string
	// ByPassword: the client is a user of Logins.Credential. The login is valid as long as the user
	// exists.
	ByPassword bool
	// SourcePassword is Logins.SourcePassword from before the password was checked.
	SourcePassword []byte
	// Groups are the groups that a token of the OpenID provider lists, sorted. They lead to roles.
	Groups []string
}

// Client returns the client that has logged in from a host.
func (l *Login) Client(host string) Client {
	return Client{Principal: l.Principal, Host: host, ByToken: l.ByToken, ByPassword: l.ByPassword, Groups: l.Groups}
}

// Exchange is a login in progress. Its caller passes each message of the client to Step. If Step
// returns a nil Login, the client has to send another message. After an error the exchange is over.
type Exchange interface {
	Step(said []byte) (answer []byte, login *Login, err error)
	// User returns the name that the client sent, for the log. It is empty if there was none, or if its
	// token is invalid.
	User() string
}

var (
	// ErrDenied: the credentials are wrong. The client gets no details.
	ErrDenied = errors.New("invalid credentials")
	// ErrMechanism: this broker does not support the mechanism. The answer lists the supported ones.
	ErrMechanism = errors.New("unsupported SASL mechanism")
)

// Logins starts exchanges. It is safe for concurrent use.
type Logins struct {
	// Mechanisms are the supported ones, in the order for answers.
	Mechanisms []Mechanism
	// Credential returns the credential of a user.
	Credential func(user string, m Mechanism) (Credential, bool)
	// FileUsers returns the names in the broker's file, which the cluster cannot change. It may be nil.
	FileUsers func() []string
	// SourcePassword returns a hash that identifies the password of a user of a read replica's
	// source, and nil for other users. It may be nil.
	SourcePassword func(user string) []byte
	// Token returns the user of an OAUTHBEARER token. An error other than ErrDenied is a problem of
	// this broker. nil: the mechanism is not supported.
	Token func(token string) (*Login, error)
	// HTTPTokens lets HTTP clients log in with such a token although OAUTHBEARER is no mechanism.
	HTTPTokens bool
	// Kerberos starts an exchange of GSSAPI. It is set if that is one of the mechanisms.
	Kerberos func() Exchange
	// Delegation returns a valid delegation token, nil if there is none. nil: delegation tokens are not
	// supported.
	Delegation func(id string) *Delegation
	// SessionMax is how long a login is valid before the client must authenticate again
	// (connections.max.reauth.ms); 0 is for ever.
	SessionMax time.Duration
	// Attempts limits and logs failed logins. It is never nil.
	Attempts *Attempts
	// Random is used for nonces.
	Random io.Reader
	// SaltKey returns the secret for the salts of users that do not exist, so that a client cannot
	// distinguish them from real ones. It should be the same on all brokers, and after a restart.
	SaltKey func() []byte
}

// exchanges starts the exchange of each mechanism that a broker can serve.
var exchanges = map[Mechanism]func(l *Logins, from netip.Addr) Exchange{
	ScramSHA256: func(l *Logins, from netip.Addr) Exchange {
		return &scram{logins: l, from: from, mechanism: ScramSHA256}
	},
	ScramSHA512: func(l *Logins, from netip.Addr) Exchange {
		return &scram{logins: l, from: from, mechanism: ScramSHA512}
	},
	Plain:       func(l *Logins, from netip.Addr) Exchange { return &plain{logins: l, from: from} },
	OAuthBearer: func(l *Logins, _ netip.Addr) Exchange { return &bearer{check: l.Token} },
	GSSAPI:      func(l *Logins, _ netip.Addr) Exchange { return l.Kerberos() },
}

// AllMechanisms returns the mechanisms that a broker can serve, sorted.
func AllMechanisms() []Mechanism { return slices.Sorted(maps.Keys(exchanges)) }

// Begin starts a login of a client with this address. The caller reports a failure to
// Attempts.Failed.
func (l *Logins) Begin(m Mechanism, from netip.Addr) (Exchange, error) {
	begin := exchanges[m]
	if begin == nil || !slices.Contains(l.Mechanisms, m) {
		return nil, fmt.Errorf("%w: %q, want one of %v", ErrMechanism, m, l.Mechanisms)
	}
	return begin(l, from), nil
}

// Password checks a user's password, as HTTP's Basic authentication and the mechanism PLAIN send
// it. The error wraps ErrDenied or ErrTooManyFailures; the caller reports it to Attempts.Failed.
func (l *Logins) Password(user, password string, from netip.Addr) (*Login, error) {
	login := l.byPassword(user)
	c, ok := l.Credential(user, ScramSHA512)
	if !ok {
		c = l.credential(user, ScramSHA256)
	}
	ok, err := l.Attempts.check(user, from, &c, password)
	switch {
	case err != nil:
		return nil, err
	case !ok:
		return nil, ErrDenied
	}
	return login, nil
}

// byPassword returns the login that a user gets for the right password. Call it before reading the
// credential, or an old password could get the SourcePassword of a new one.
func (l *Logins) byPassword(user string) *Login {
	login := &Login{Principal: UserPrincipal(user), ByPassword: true}
	if l.SourcePassword != nil {
		login.SourcePassword = l.SourcePassword(user)
	}
	return login
}

// credential returns the credential of a user. For an unknown user it makes one up for which there
// is no password.
func (l *Logins) credential(user string, m Mechanism) Credential {
	if c, ok := l.Credential(user, m); ok {
		return c
	}
	return l.decoy(user, m)
}

// Knows reports whether a user with a password still exists.
func (l *Logins) Knows(user string) bool {
	return slices.ContainsFunc([]Mechanism{ScramSHA256, ScramSHA512}, func(m Mechanism) bool {
		_, ok := l.Credential(user, m)
		return ok
	})
}

// delegated returns the credential of a delegation token, and the login of the token's owner.
func (l *Logins) delegated(id string, m Mechanism) (Credential, *Login) {
	if l.Delegation != nil {
		if t := l.Delegation(id); t != nil && (!t.ByPassword || l.Knows(t.Requester.User())) {
			if c, err := t.credential(m); err == nil {
				return c, &Login{Principal: t.Owner, Until: time.UnixMilli(t.ExpiresMs), ByToken: true, TokenID: t.ID}
			}
		}
	}
	return l.decoy(id, m), nil
}

func (l *Logins) decoy(user string, m Mechanism) Credential {
	size := m.hash()().Size()
	return Credential{Mechanism: m, Iterations: IterationsDefault, Salt: SaltOf(l.SaltKey(), user, m),
		StoredKey: make([]byte, size), ServerKey: make([]byte, size)}
}

// SaltOf derives a user's salt from a secret. Brokers that have the secret in common show clients
// the same salt.
func SaltOf(key []byte, user string, m Mechanism) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(string(m) + user))
	return mac.Sum(nil)[:saltBytes]
}
