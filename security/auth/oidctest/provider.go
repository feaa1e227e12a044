// Package oidctest has an OpenID provider for tests of attacks: unlike a real one, it can be made
// to lie. "make oidc-test" runs the console against Keycloak.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"
)

// The only client that a Provider knows.
const (
	ClientID     = "console"
	ClientSecret = "the client's secret"
)

// Claims are those of a token.
type Claims = map[string]any

// Provider is an OpenID provider on a loopback address. It is safe for concurrent use.
type Provider struct {
	URL string
	t   testing.TB
	key *ecdsa.PrivateKey

	mu       sync.Mutex
	grants   map[string]grant // by code or refresh token, each of which is valid once
	renewed  Claims
	requests int
}

type grant struct {
	claims    Claims
	challenge string // empty for a refresh token
}

// New starts a provider that ends with the test.
func New(t testing.TB) *Provider {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	p := &Provider{URL: server.URL, t: t, key: key, grants: map[string]grant{}}
	mux.HandleFunc("GET /.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		send(w, http.StatusOK, Claims{"issuer": p.URL, "jwks_uri": p.URL + "/keys", "authorization_endpoint": p.URL + "/authorize",
			"token_endpoint": p.URL + "/token", "end_session_endpoint": p.URL + "/logout"})
	})
	mux.HandleFunc("GET /keys", func(w http.ResponseWriter, _ *http.Request) {
		send(w, http.StatusOK, jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: &key.PublicKey, KeyID: "key"}}})
	})
	mux.HandleFunc("POST /token", p.token)
	return p
}

func send(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client reports a broken response
}

// Person returns the claims of a person with a verified email address.
func Person(email string, groups ...string) Claims {
	return Claims{"sub": email, "email": email, "email_verified": true, "groups": groups}
}

// Sign returns a token that is valid for an hour. The claims replace the defaults.
func (p *Provider) Sign(claims Claims) string {
	all := Claims{"iss": p.URL, "aud": ClientID, "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, claims)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: p.key, KeyID: "key"}}, nil)
	if err != nil {
		p.t.Error(err)
		return ""
	}
	token, err := jwt.Signed(signer).Claims(all).Serialize()
	if err != nil {
		p.t.Error(err)
	}
	return token
}

// Authorize logs a person in at the address to which a client has sent the browser. It returns the
// address to which the browser goes next. The claims replace those of the ID token.
func (p *Provider) Authorize(address string, claims Claims) *url.URL {
	p.t.Helper()
	from, err := url.Parse(address)
	if err != nil {
		p.t.Fatal(err)
	}
	q := from.Query()
	back, err := url.Parse(q.Get("redirect_uri"))
	if err != nil || from.Path != "/authorize" || q.Get("response_type") != "code" || q.Get("client_id") != ClientID ||
		q.Get("code_challenge_method") != "S256" {
		p.t.Fatalf("%q is no request for a code with PKCE: %v", address, err)
	}
	g, code := grant{claims: Claims{"nonce": q.Get("nonce")}, challenge: q.Get("code_challenge")}, rand.Text()
	maps.Copy(g.claims, claims)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.grants[code] = g
	back.RawQuery = url.Values{"code": {code}, "state": {q.Get("state")}, "iss": {p.URL}}.Encode()
	return back
}

// Renew sets the claims of renewed ID tokens. With nil, as at the start, the provider renews none.
func (p *Provider) Renew(claims Claims) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.renewed = claims
}

// Requests returns the number of requests for a token.
func (p *Provider) Requests() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requests
}

func (p *Provider) token(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests++
	if id, secret, _ := r.BasicAuth(); id != ClientID || secret != url.QueryEscape(ClientSecret) {
		send(w, http.StatusUnauthorized, Claims{"error": "invalid_client"})
		return
	}
	shown := r.FormValue("code") + r.FormValue("refresh_token")
	g := p.grants[shown]
	delete(p.grants, shown)
	if g.claims != nil && g.challenge == "" {
		g.claims = p.renewed
	}
	if g.claims == nil || g.challenge != "" && g.challenge != oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) {
		send(w, http.StatusBadRequest, Claims{"error": "invalid_grant"})
		return
	}
	refresh := rand.Text()
	p.grants[refresh] = grant{claims: g.claims}
	send(w, http.StatusOK, Claims{"access_token": "unused", "token_type": "Bearer", "id_token": p.Sign(g.claims), "refresh_token": refresh})
}
