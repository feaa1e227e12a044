package access

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/sync/errgroup"

	"tidewater/security/auth"
)

// Shows that the keys of an OpenID provider are found by its address, asked for
// once, and asked for again when a token has a new one, but not for each.
func TestProvidersKeysAreFound(t *testing.T) {
	t.Parallel()
	var keys atomic.Pointer[jose.JSONWebKeySet]
	var asked atomic.Int32
	mux := http.NewServeMux()
	provider := httptest.NewServer(mux)
	defer provider.Close()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]string{"issuer": provider.URL, "jwks_uri": provider.URL + "/keys"})
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		_ = json.NewEncoder(w).Encode(keys.Load())
	})
	token := func(id string) string {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		keys.Store(&jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: &key.PublicKey, KeyID: id}}})
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: id}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		text, err := jwt.Signed(signer).Claims(jwt.Claims{Issuer: provider.URL, Subject: "alice", Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour))}).
			Serialize()
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	if err := CheckIssuer("sasl-issuer", provider.URL); err != nil {
		t.Error(err)
	}
	if err := CheckIssuer("sasl-issuer", "http://id.example"); err == nil {
		t.Error("a provider in plaintext is taken")
	}
	tokens := NewProvider("sasl-issuer", auth.TokenRules{Issuer: provider.URL}, slog.New(slog.DiscardHandler))
	first := token("one")
	for range 3 {
		if login, err := tokens.Check(first); err != nil || login.Principal != "User:alice" {
			t.Fatalf("%v, %v", login, err)
		}
	}
	second := token("two")
	if _, err := tokens.Check(second); !errors.Is(err, auth.ErrDenied) || asked.Load() != 1 {
		t.Errorf("asked %d times: %v", asked.Load(), err)
	}
	tokens.mu.Lock()
	tokens.asked = tokens.asked.Add(-keysAgain)
	tokens.mu.Unlock()
	if _, err := tokens.Check(second); err != nil || asked.Load() != 2 {
		t.Errorf("a new key is not found: asked %d times: %v", asked.Load(), err)
	}
	token("three") // withdraws the second key
	tokens.mu.Lock()
	tokens.asked = tokens.asked.Add(-keysFor)
	tokens.mu.Unlock()
	if _, err := tokens.Check(second); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("a withdrawn key after an hour: %v", err)
	}
}

// The provider does not answer, and many clients log in. They share one question, instead of
// waiting for one each.
func TestLoginsDoNotQueueForASilentProvider(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		http.Error(w, "try later", http.StatusServiceUnavailable)
	}))
	defer provider.Close()
	tokens := NewProvider("sasl-issuer", auth.TokenRules{Issuer: provider.URL}, slog.New(slog.DiscardHandler))
	began := time.Now()
	var logins errgroup.Group
	for range 50 {
		logins.Go(func() error {
			if _, err := tokens.Check("some token"); err == nil || errors.Is(err, auth.ErrDenied) {
				return fmt.Errorf("a login without keys: %v", err)
			}
			return nil
		})
	}
	if err := logins.Wait(); err != nil {
		t.Error(err)
	}
	if most := 1 + int32(time.Since(began)/faultFor); asked.Load() > most {
		t.Errorf("the provider was asked %d times, want %d at most", asked.Load(), most)
	}
}
