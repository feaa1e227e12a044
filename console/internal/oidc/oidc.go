// Package oidc logs people in at an OpenID provider: the authorization code flow of OpenID Connect,
// with PKCE (RFC 7636). The console has the pages, cookies and sessions.
//
//	browser             console                    provider
//	  │ /login/oidc ──▸ Begin: a ticket, as a cookie
//	  │ ─────────────── state, nonce, challenge ──▸ the person logs in
//	  │ ◂────────────── state, code ───────────────┘
//	  │ callback ─────▸ Finish: code, verifier ───▸ ID token, refresh token
//	  │ later pages ──▸ Grant.Login, after the ID token has expired ──▸ a new one
//
// The broker stores nothing for a login that has only begun, so strangers cannot fill its memory
// or displace the logins of others. State, nonce and verifier are keyed hashes of the ticket:
//
//   - Only the browser with the ticket can finish the login. That stops login CSRF.
//   - A changed ticket does not match the state. That protects its expiry and its path.
//   - A code or an ID token of another login matches neither the verifier nor the nonce.
//
// The key ends with the process. The package has no goroutines, and is safe for concurrent use.
package oidc

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"tidewater/broker/access"
	"tidewater/internal/observe/loglimit"
	"tidewater/security/auth"
)

const (
	// TicketLifetime is how long a person may take to log in at the provider.
	TicketLifetime = 10 * time.Minute
	// nextBytesMax limits the path in a ticket, since browsers drop cookies over 4 KB.
	nextBytesMax = 2000
	// tokenTimeout limits a request for a token.
	tokenTimeout = 10 * time.Second
)

// Config describes the console as a client of the provider.
type Config struct {
	// Issuer is the provider's URL, without /.well-known/openid-configuration.
	Issuer   string
	ClientID string
	// Secret returns the client secret, empty for a public client. It is called for each request.
	Secret func() (string, error)
	// RedirectURL is the address of the page that calls Finish.
	RedirectURL string
	// Scopes are requested in addition to openid.
	Scopes []string
	// Claim names the user, and GroupsClaim the groups, as in auth.TokenRules.
	Claim, GroupsClaim string
	// NewProvider returns the provider that checks ID tokens by these rules.
	NewProvider func(auth.TokenRules) *access.Provider
	Now         func() time.Time
}

// Client is the console's side of the logins at one provider.
type Client struct {
	cfg      Config
	provider *access.Provider
	http     *http.Client
	key      []byte
}

var (
	// ErrTicket means that an answer does not belong to a login that this browser has begun here within
	// TicketLifetime.
	ErrTicket = errors.New("the answer belongs to no current login of this browser")
	// ErrRefused means that the provider has sent an error instead of a code.
	ErrRefused = errors.New("the provider refused the login")
)

// New returns a client. It does not contact the provider yet.
func New(cfg Config) *Client {
	rules := auth.TokenRules{Issuer: cfg.Issuer, Audience: cfg.ClientID, Claim: cfg.Claim, GroupsClaim: cfg.GroupsClaim}
	return &Client{
		cfg: cfg, provider: cfg.NewProvider(rules), key: []byte(rand.Text()),
		// A redirect would send the code and the secret to another address.
		http: &http.Client{Timeout: tokenTimeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }},
	}
}

// Host returns the provider's host, for people to read.
func (c *Client) Host() string {
	u, _ := url.Parse(c.cfg.Issuer) // the configuration has been validated
	return u.Host
}

// Begin starts a login. The caller stores the ticket in a cookie, and sends the browser to the
// address. Finish returns next, unless it is too long.
func (c *Client) Begin(next string) (ticket, address string, err error) {
	config, err := c.config()
	if err != nil {
		return "", "", err
	}
	if len(next) > nextBytesMax {
		next = ""
	}
	ticket = fmt.Sprintf("%s.%d.%s", rand.Text(), c.cfg.Now().Add(TicketLifetime).Unix(), base64.RawURLEncoding.EncodeToString([]byte(next)))
	return ticket, config.AuthCodeURL(c.derive("state", ticket),
		oauth2.SetAuthURLParam("nonce", c.derive("nonce", ticket)), oauth2.S256ChallengeOption(c.derive("verifier", ticket))), nil
}

// Next checks that the provider's answer belongs to a ticket, and returns the path that Begin got.
// It contacts no server. The error is ErrTicket.
func (c *Client) Next(ticket string, answer url.Values) (string, error) {
	parts := strings.Split(ticket, ".")
	if len(parts) != 3 || !hmac.Equal([]byte(answer.Get("state")), []byte(c.derive("state", ticket))) {
		return "", ErrTicket
	}
	// The state shows that Begin has made this ticket, so its parts are readable.
	expiry, _ := strconv.ParseInt(parts[1], 10, 64)
	next, _ := base64.RawURLEncoding.DecodeString(parts[2])
	if c.cfg.Now().Unix() >= expiry {
		return "", ErrTicket
	}
	return string(next), nil
}

// Finish exchanges the code in the provider's answer for the person's login. The error wraps
// ErrTicket, ErrRefused, or auth.ErrDenied for an invalid ID token. With any other error, the
// exchange has failed.
func (c *Client) Finish(ctx context.Context, ticket string, answer url.Values) (*Grant, error) {
	if _, err := c.Next(ticket, answer); err != nil {
		return nil, err
	}
	// RFC 9207: another provider, to which this one has passed the browser, must not answer for it.
	if answer.Has("iss") && answer.Get("iss") != c.cfg.Issuer {
		return nil, fmt.Errorf("%w: the answer comes from the issuer %q", auth.ErrDenied, loglimit.Cut(answer.Get("iss")))
	}
	if answer.Has("error") || answer.Get("code") == "" {
		return nil, fmt.Errorf("%w: %s", ErrRefused, loglimit.Cut(strings.TrimSpace(answer.Get("error")+" "+answer.Get("error_description"))))
	}
	config, err := c.config()
	if err != nil {
		return nil, err
	}
	tokens, err := config.Exchange(context.WithValue(ctx, oauth2.HTTPClient, c.http), answer.Get("code"), oauth2.VerifierOption(c.derive("verifier", ticket)))
	if err != nil {
		return nil, tokenError(err)
	}
	login, claims, err := c.verify(tokens)
	if err != nil {
		return nil, err
	}
	if !hmac.Equal([]byte(claims.Nonce), []byte(c.derive("nonce", ticket))) {
		return nil, fmt.Errorf("%w: the ID token has the nonce of another login", auth.ErrDenied)
	}
	return &Grant{client: c, subject: claims.Subject, login: login, refresh: refreshToken(tokens)}, nil
}

// LogoutURL returns the page at which a person logs out of the provider, empty if the provider has
// none or does not answer.
func (c *Client) LogoutURL() string {
	at, err := c.provider.Endpoints()
	if err != nil || at.Logout == "" {
		return ""
	}
	u, _ := url.Parse(at.Logout) // Endpoints has checked it
	query := u.Query()
	query.Set("client_id", c.cfg.ClientID)
	u.RawQuery = query.Encode()
	return u.String()
}

// derive returns the value of a ticket for one purpose. It has the form of a PKCE verifier.
func (c *Client) derive(purpose, ticket string) string {
	mac := hmac.New(sha256.New, c.key)
	mac.Write([]byte(purpose + " " + ticket))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// config returns the current endpoints and secret.
func (c *Client) config() (*oauth2.Config, error) {
	at, err := c.provider.Endpoints()
	if err != nil {
		return nil, err
	}
	secret, err := c.cfg.Secret()
	if err != nil {
		return nil, err
	}
	// The library would otherwise try both styles, and a code is valid only once.
	style := oauth2.AuthStyleInParams
	if secret != "" && (len(at.TokenAuth) == 0 || slices.Contains(at.TokenAuth, "client_secret_basic")) {
		style = oauth2.AuthStyleInHeader
	}
	scopes := append([]string{"openid"}, slices.DeleteFunc(slices.Clone(c.cfg.Scopes), func(s string) bool { return s == "openid" })...)
	return &oauth2.Config{ClientID: c.cfg.ClientID, ClientSecret: secret, RedirectURL: c.cfg.RedirectURL, Scopes: scopes,
		Endpoint: oauth2.Endpoint{AuthURL: at.Authorization, TokenURL: at.Token, AuthStyle: style}}, nil
}

// tokenError describes a failed request for a token. It leaves out the response's body, which may
// repeat the request with its secrets.
func tokenError(err error) error {
	if r := (*oauth2.RetrieveError)(nil); errors.As(err, &r) {
		return fmt.Errorf("request a token: %s %s %s", r.Response.Status, loglimit.Cut(r.ErrorCode), loglimit.Cut(r.ErrorDescription))
	}
	return fmt.Errorf("request a token: %w", err)
}
