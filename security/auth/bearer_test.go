package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// signedBy makes a token and the keys of who signed it.
func signedBy(t *testing.T, claims any) (string, *jose.JSONWebKeySet) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k1"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		t.Fatal(err)
	}
	return token, &jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: &key.PublicKey, KeyID: "k1"}}}
}

// Shows which tokens are taken, and that their end is that of the session.
func TestTokens(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	rules := &TokenRules{Issuer: "https://id.example", Audience: "kafka"}
	good := func() jwt.Claims {
		return jwt.Claims{Issuer: "https://id.example", Subject: "alice", Audience: jwt.Audience{"kafka", "other"},
			Expiry: jwt.NewNumericDate(now.Add(time.Hour))}
	}
	for what, c := range map[string]struct {
		change func(*jwt.Claims)
		ok     bool
	}{
		"good":              {func(*jwt.Claims) {}, true},
		"over":              {func(c *jwt.Claims) { c.Expiry = jwt.NewNumericDate(now.Add(-time.Hour)) }, false},
		"without an end":    {func(c *jwt.Claims) { c.Expiry = nil }, false},
		"not yet":           {func(c *jwt.Claims) { c.NotBefore = jwt.NewNumericDate(now.Add(time.Hour)) }, false},
		"another issuer":    {func(c *jwt.Claims) { c.Issuer = "https://else.example" }, false},
		"for somebody else": {func(c *jwt.Claims) { c.Audience = jwt.Audience{"other"} }, false},
		"without a user":    {func(c *jwt.Claims) { c.Subject = "" }, false},
	} {
		claims := good()
		c.change(&claims)
		token, keys := signedBy(t, claims)
		login, err := rules.Check(token, keys, now)
		if c.ok != (err == nil) || c.ok && (login.Principal != "User:alice" || !login.Until.Equal(now.Add(time.Hour))) ||
			err != nil && !errors.Is(err, ErrDenied) {
			t.Errorf("%s: %v, %v", what, login, err)
		}
		_, others := signedBy(t, claims)
		if _, err := rules.Check(token, others, now); !errors.Is(err, ErrDenied) {
			t.Errorf("%s, signed by somebody else: %v", what, err)
		}
		if _, err := rules.Check(token, &jose.JSONWebKeySet{}, now); !errors.Is(err, ErrUnknownKey) {
			t.Errorf("%s, unknown key: %v", what, err)
		}
	}
	// Nobody signs with "none", nor with a shared secret.
	for _, token := range []string{"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSJ9.", "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbGljZSJ9.AAAA", ""} {
		if _, err := rules.Check(token, &jose.JSONWebKeySet{}, now); !errors.Is(err, ErrDenied) {
			t.Errorf("%q: %v", token, err)
		}
	}
}

func TestUnverifiedEmailNamesNoUser(t *testing.T) {
	for verified, ok := range map[any]bool{nil: true, true: true, "true": true, false: false, "false": false} {
		claims := map[string]any{"email": "alice@example.com", "exp": 2000}
		if verified != nil {
			claims["email_verified"] = verified
		}
		token, keys := signedBy(t, claims)
		if _, err := (&TokenRules{Claim: "email"}).Check(token, keys, time.Unix(1000, 0)); ok != (err == nil) {
			t.Errorf("email_verified is %#v: %v", verified, err)
		}
	}
}

// Shows the steps of OAUTHBEARER: a refused token is answered, and then the
// exchange fails.
func TestBearerSteps(t *testing.T) {
	l := &Logins{Mechanisms: []Mechanism{OAuthBearer}, Token: func(token string) (*Login, error) {
		if token != "good" {
			return nil, ErrDenied
		}
		return &Login{Principal: "User:alice"}, nil
	}}
	for said, want := range map[string]bool{"n,,\x01auth=Bearer good\x01\x01": true,
		"n,a=alice,\x01host=h\x01auth=bearer good\x01\x01": true, "n,,\x01auth=Bearer bad\x01\x01": false} {
		e, err := l.Begin(OAuthBearer, netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		answer, login, err := e.Step([]byte(said))
		if err != nil || (login != nil) != want || want == strings.Contains(string(answer), "invalid_token") {
			t.Errorf("%q: %q, %v, %v", said, answer, login, err)
		}
		if _, _, err := e.Step([]byte{1}); !want && !errors.Is(err, ErrDenied) {
			t.Errorf("%q goes on: %v", said, err)
		}
	}
	e, _ := l.Begin(OAuthBearer, netip.Addr{})
	if _, _, err := e.Step([]byte("n,,")); !errors.Is(err, ErrDenied) {
		t.Errorf("no token: %v", err)
	}
}
