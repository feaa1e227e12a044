package catalogauth

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"tidewater/catalog/server"
	"tidewater/internal/clientnet"
	"tidewater/security/auth"
)

const (
	// tokenLife is how long a token is valid. Engines renew it before.
	tokenLife = time.Hour
	// chainLife is how long a token can be renewed without the password. It limits the use of a stolen
	// token.
	chainLife = 12 * time.Hour
	// tokenIssuer and tokenAudience tell these tokens from others that are signed with the same key.
	tokenIssuer, tokenAudience = "tidewater", "iceberg-catalog"

	grantCredentials = "client_credentials"
	grantExchange    = "urn:ietf:params:oauth:grant-type:token-exchange"
)

// claims are the content of a token, beside those of every JWT.
type claims struct {
	// Password is a keyed hash of the user's stamp, so that the token ends with the password.
	Password []byte `json:"pwd"`
	// LoggedIn is when the client last sent its password.
	LoggedIn jwt.NumericDate `json:"auth_time"`
}

// Token implements server.Access. Clients send one of these:
//
//	grant_type=client_credentials   client_id and client_secret, in the form or as Basic authentication. Clients that
//	                                know only a "credential" may send all of it, NAME:PASSWORD, as client_secret
//	grant_type=…:token-exchange     subject_token: a token that is still valid, which Iceberg's Java client renews in
//	                                this way. If it is no longer valid, that client adds name and password (Basic)
func (a *Access) Token(r *http.Request) (server.Token, error) {
	if a.cfg.Logins == nil {
		// Nobody checks this token: the client shows a certificate, or is anonymous.
		return server.Token{Token: "none-needed", Life: tokenLife}, nil
	}
	login, err := a.exchange(r)
	if refused := (*server.TokenError)(nil); errors.As(err, &refused) {
		return server.Token{}, err
	}
	if errors.Is(err, auth.ErrTooManyFailures) {
		return server.Token{}, fmt.Errorf("%w: %w", server.ErrTooManyRequests, err)
	}
	if errors.Is(err, auth.ErrDenied) {
		return server.Token{}, &server.TokenError{Status: http.StatusUnauthorized, Kind: "invalid_client", Text: fmt.Sprintf("%v; %s", err, loginHelp)}
	}
	if err != nil {
		return server.Token{}, err
	}
	if !login.ByPassword {
		// A token of the OpenID provider cannot be renewed here. It is valid for the catalog as it is.
		return server.Token{Token: r.PostForm.Get("subject_token"), Life: login.Until.Sub(a.cfg.Now())}, nil
	}
	return a.issue(login)
}

// proof is a login with what a token for it needs. The OpenID provider's users have only the login.
type proof struct {
	*auth.Login
	loggedIn time.Time // as in claims
	// stamp is read before the password is checked, or is the one that a token was checked against.
	// Otherwise a request during a change of the password could get a token for the new one.
	stamp []byte
}

// exchange checks the credentials in a request for a token.
func (a *Access) exchange(r *http.Request) (proof, error) {
	switch grant := r.PostForm.Get("grant_type"); grant {
	case grantCredentials:
		user, password := credentials(r)
		if user == "" || password == "" {
			return proof{}, fmt.Errorf("%w: the request has no client_id or no client_secret", auth.ErrDenied)
		}
		if p := a.checkEncoded(r); p.Login != nil {
			return p, nil
		}
		p, err := a.provePassword(r, user, password)
		return p, a.logged(r, user, err)
	case grantExchange:
		p, err := a.checkToken(r, r.PostForm.Get("subject_token"))
		// The password of the token's own user begins a new chain, even if the token is still valid.
		user, password, ok := r.BasicAuth()
		if ok && (errors.Is(err, auth.ErrDenied) || err == nil && p.ByPassword && p.Principal.User() == user) {
			p, err = a.provePassword(r, user, password)
			err = a.logged(r, user, err)
		}
		return p, err
	default:
		return proof{}, &server.TokenError{Status: http.StatusBadRequest, Kind: "unsupported_grant_type",
			Text: fmt.Sprintf("grant_type %q: want %s or %s", grant, grantCredentials, grantExchange)}
	}
}

// provePassword checks a password. It counts a failure, but does not log it.
func (a *Access) provePassword(r *http.Request, user, password string) (proof, error) {
	stamp, _ := a.cfg.Stamp(user) // checkToken refuses the token of a user who does not exist
	login, err := a.cfg.Logins.Password(user, password, clientnet.Addr(r.RemoteAddr))
	return proof{login, a.cfg.Now(), stamp}, err
}

// credentials are name and password in a request for a token.
func credentials(r *http.Request) (user, password string) {
	user, password = r.PostForm.Get("client_id"), r.PostForm.Get("client_secret")
	if user == "" && password != "" {
		user, password, _ = strings.Cut(password, ":")
	}
	if password != "" {
		return user, password
	}
	user, password, _ = r.BasicAuth()
	return user, password
}

// checkEncoded returns the login of a client that encodes name and password like a form, inside
// Basic authentication (RFC 6749, section 2.3.1). Many clients do not, so a failure is no
// refusal.
func (a *Access) checkEncoded(r *http.Request) proof {
	user, password, _ := r.BasicAuth()
	if !strings.Contains(user+password, "%") || r.PostForm.Get("client_secret") != "" {
		return proof{}
	}
	user, errUser := url.QueryUnescape(user)
	password, errPassword := url.QueryUnescape(password)
	if errUser != nil || errPassword != nil {
		return proof{}
	}
	p, _ := a.provePassword(r, user, password)
	return p
}

// issue signs a token for a user who logged in.
func (a *Access) issue(p proof) (server.Token, error) {
	// Near the end of a chain, tokens get shorter instead of being refused. After a refusal, Iceberg's
	// Java client renews nothing more. When its token expires, it sends the password.
	now := a.cfg.Now()
	life := min(tokenLife, p.loggedIn.Add(chainLife).Sub(now))
	key := a.cfg.Key()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: key}, nil)
	if err != nil {
		return server.Token{}, fmt.Errorf("sign token: %w", err)
	}
	text, err := jwt.Signed(signer).Claims(jwt.Claims{Issuer: tokenIssuer, Audience: jwt.Audience{tokenAudience}, Subject: p.Principal.User(),
		IssuedAt: jwt.NewNumericDate(now), Expiry: jwt.NewNumericDate(now.Add(life))}).
		Claims(claims{passwordHash(key, p.stamp), *jwt.NewNumericDate(p.loggedIn)}).Serialize()
	if err != nil {
		return server.Token{}, fmt.Errorf("sign token: %w", err)
	}
	return server.Token{Token: text, Life: max(life, time.Second)}, nil
}

// checkToken returns who a token belongs to: one of ours, or one of the OpenID provider.
func (a *Access) checkToken(r *http.Request, text string) (proof, error) {
	token, err := auth.ParseToken(text, jose.HS256)
	if err != nil {
		// The provider's tokens are signed with other algorithms.
		if a.cfg.Logins.AcceptsTokens() {
			login, err := a.cfg.Logins.Token(text)
			return proof{Login: login}, a.logged(r, "", err)
		}
		// Not logged: clients without a login send texts such as "None".
		return proof{}, fmt.Errorf("%w: this is no token of the catalog", auth.ErrDenied)
	}
	key := a.cfg.Key()
	var common jwt.Claims
	var own claims
	if err := token.Claims(key, &common, &own); err != nil {
		return proof{}, a.logged(r, "", fmt.Errorf("%w: the token's signature is wrong", auth.ErrDenied))
	}
	want := jwt.Expected{Issuer: tokenIssuer, AnyAudience: jwt.Audience{tokenAudience}, Time: a.cfg.Now()}
	if err := common.Validate(want); err != nil || common.Expiry == nil {
		return proof{}, fmt.Errorf("%w: the token has expired", auth.ErrDenied) // not logged: many clients renew it only now
	}
	stamp, ok := a.cfg.Stamp(common.Subject)
	if !ok || subtle.ConstantTimeCompare(passwordHash(key, stamp), own.Password) != 1 {
		return proof{}, a.logged(r, common.Subject, fmt.Errorf("%w: the password was changed, or the user deleted", auth.ErrDenied))
	}
	login := &auth.Login{Principal: auth.UserPrincipal(common.Subject), Until: common.Expiry.Time(), ByPassword: true}
	return proof{login, own.LoggedIn.Time(), stamp}, nil
}

// passwordHash stands for a password in a token. Without the key, nobody can guess the password
// from it.
func passwordHash(key, stamp []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(stamp)
	return mac.Sum(nil)[:16]
}
