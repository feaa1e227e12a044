package oidc

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/access"
	"tidewater/security/auth"
	"tidewater/security/auth/oidctest"
)

// world is a client with its provider, and the client's clock.
type world struct {
	*Client
	t        *testing.T
	provider *oidctest.Provider
	now      time.Time
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, provider: oidctest.New(t), now: time.Now()}
	w.Client = New(Config{
		Issuer: w.provider.URL, ClientID: oidctest.ClientID, Secret: func() (string, error) { return oidctest.ClientSecret, nil },
		RedirectURL: "https://console.example/callback", Claim: "email", GroupsClaim: "groups",
		Now: func() time.Time { return w.now },
		NewProvider: func(rules auth.TokenRules) *access.Provider {
			return access.NewProvider("issuer", rules, slog.New(slog.DiscardHandler))
		},
	})
	return w
}

// attempt is a login up to the provider's answer.
type attempt struct {
	ticket, nonce string
	answer        url.Values
}

// begin lets alice log in at the provider. The claims replace hers.
func (w *world) begin(claims oidctest.Claims) attempt {
	w.t.Helper()
	ticket, address, err := w.Begin("/topics")
	if err != nil {
		w.t.Fatal(err)
	}
	all := oidctest.Person("alice@example.com", "sre")
	maps.Copy(all, claims)
	sent, _ := url.Parse(address)
	return attempt{ticket, sent.Query().Get("nonce"), w.provider.Authorize(address, all).Query()}
}

func (w *world) finish(a attempt) (*Grant, error) { return w.Finish(w.t.Context(), a.ticket, a.answer) }

func TestIDTokensAreChecked(t *testing.T) {
	w := newWorld(t)
	for what, c := range map[string]struct {
		claims oidctest.Claims
		fault  string
	}{
		"a valid one":                  {nil, ""},
		"two audiences, issued to us":  {oidctest.Claims{"aud": []string{"other", oidctest.ClientID}, "azp": oidctest.ClientID}, ""},
		"another audience":             {oidctest.Claims{"aud": "other"}, "audience"},
		"two audiences":                {oidctest.Claims{"aud": []string{"other", oidctest.ClientID}}, "another client"},
		"issued to another client":     {oidctest.Claims{"azp": "other"}, "another client"},
		"another issuer":               {oidctest.Claims{"iss": "https://evil.example"}, "issuer"},
		"expired":                      {oidctest.Claims{"exp": time.Now().Add(-time.Hour).Unix()}, "expired"},
		"no nonce":                     {oidctest.Claims{"nonce": nil}, "nonce"},
		"replayed from an older login": {oidctest.Claims{"nonce": w.begin(nil).nonce}, "nonce"},
		"an unverified address":        {oidctest.Claims{"email_verified": false}, "not verified"},
		"no word about the address":    {oidctest.Claims{"email_verified": nil}, "not verified"},
	} {
		_, err := w.finish(w.begin(c.claims))
		if c.fault == "" && err != nil || c.fault != "" && (!errors.Is(err, auth.ErrDenied) || !strings.Contains(err.Error(), c.fault)) {
			t.Errorf("%s: %v, want %q", what, err, c.fault)
		}
	}
}

// An answer counts only with the unchanged ticket of its login, in time, and at the same broker.
// Otherwise the provider is not even asked.
func TestAnswersNeedTheirTicket(t *testing.T) {
	w := newWorld(t)
	for what, change := range map[string]func(*attempt){
		"no ticket":          func(a *attempt) { a.ticket = "" },
		"no state":           func(a *attempt) { a.answer.Del("state") },
		"neither":            func(a *attempt) { a.ticket, a.answer = "", url.Values{"code": a.answer["code"]} },
		"a wrong state":      func(a *attempt) { a.answer.Set("state", "guessed") },
		"the nonce as state": func(a *attempt) { a.answer.Set("state", a.nonce) },
		"another's ticket":   func(a *attempt) { a.ticket = w.begin(nil).ticket },
		"another path":       func(a *attempt) { a.ticket += "AA" },
		"a later expiry":     func(a *attempt) { a.ticket = strings.Replace(a.ticket, ".", ".9", 1) },
		"too late":           func(*attempt) { w.now = w.now.Add(TicketLifetime) },
		"another broker's":   func(a *attempt) { *a = newWorld(t).begin(nil) },
	} {
		a := w.begin(nil)
		change(&a)
		if _, err := w.finish(a); !errors.Is(err, ErrTicket) {
			t.Errorf("%s: %v", what, err)
		}
	}
	mixedUp, refused := w.begin(nil), w.begin(nil)
	mixedUp.answer.Set("iss", "https://evil.example")
	if _, err := w.finish(mixedUp); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("the answer of another issuer: %v", err)
	}
	refused.answer.Set("error", "access_denied")
	if _, err := w.finish(refused); !errors.Is(err, ErrRefused) {
		t.Errorf("a refusal: %v", err)
	}
	if n := w.provider.Requests(); n > 0 {
		t.Errorf("the provider got %d requests", n)
	}
}

// An attacker who has seen a victim's code cannot use it in a login of their own.
func TestStolenCodesAreUseless(t *testing.T) {
	w := newWorld(t)
	victim, attacker := w.begin(nil), w.begin(nil)
	attacker.answer["code"] = victim.answer["code"]
	if _, err := w.finish(attacker); err == nil || !strings.Contains(err.Error(), "invalid_grant") {
		t.Errorf("the code of another login: %v", err)
	}
}

// Logins that nobody finishes take no memory, and do not displace an earlier one.
func TestPendingLoginsAreNotStored(t *testing.T) {
	w := newWorld(t)
	first := w.begin(nil)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const logins = 3000
	before := heap()
	for range logins {
		if _, _, err := w.Begin(strings.Repeat("/", nextBytesMax)); err != nil {
			t.Fatal(err)
		}
	}
	if grown := heap() - before; grown > logins*40 {
		t.Errorf("%d logins take %d bytes", logins, grown)
	}
	if _, err := w.finish(first); err != nil {
		t.Errorf("the first login: %v", err)
	}
	if ticket, _, _ := w.Begin(strings.Repeat("/", 1<<16)); len(ticket) > 3000 {
		t.Errorf("a ticket of %d bytes fits into no cookie", len(ticket))
	}
}

// After its ID token, a grant continues only with the provider's consent, and with the new groups.
func TestGrantsFollowTheProvider(t *testing.T) {
	w := newWorld(t)
	began := w.now
	expired := func() *Grant {
		t.Helper()
		w.now = began
		g, err := w.finish(w.begin(oidctest.Claims{"exp": began.Add(time.Hour).Unix()}))
		if err != nil {
			t.Fatal(err)
		}
		if login, err := g.Login(t.Context()); err != nil || login.Principal != "User:alice@example.com" || !slices.Equal(login.Groups, []string{"sre"}) {
			t.Fatalf("%+v, %v", login, err)
		}
		w.now = began.Add(time.Hour)
		return g
	}
	renew := func(claims oidctest.Claims) {
		claims["exp"] = began.Add(2 * time.Hour).Unix()
		w.provider.Renew(claims)
	}
	g := expired()
	if _, err := g.Login(t.Context()); err == nil {
		t.Error("a grant outlives its token although the provider refuses")
	}
	renew(oidctest.Person("alice@example.com", "sales"))
	if _, err := g.Login(t.Context()); !errors.Is(err, ErrExpired) {
		t.Errorf("a grant that has ended: %v", err)
	}

	g = expired()
	before := w.provider.Requests()
	var pages errgroup.Group
	for range 10 {
		pages.Go(func() error {
			login, err := g.Login(t.Context())
			if err == nil && !slices.Equal(login.Groups, []string{"sales"}) {
				t.Errorf("the groups are %v", login.Groups)
			}
			return err
		})
	}
	if err := pages.Wait(); err != nil || w.provider.Requests() != before+1 {
		t.Errorf("ten pages at once cause %d requests: %v", w.provider.Requests()-before, err)
	}

	g = expired()
	renew(oidctest.Person("admin@example.com"))
	if _, err := g.Login(t.Context()); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("renewed as another user: %v", err)
	}
}

// The secret is never sent over the network without TLS, whatever the discovery document says.
func TestEndpointsNeedTLS(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		own := "http://" + r.Host
		_ = json.NewEncoder(w).Encode(map[string]string{"issuer": own, "jwks_uri": own,
			"authorization_endpoint": own, "token_endpoint": "http://id.example/token"})
	}))
	defer server.Close()
	cfg := newWorld(t).cfg
	cfg.Issuer = server.URL
	if _, _, err := New(cfg).Begin("/"); err == nil || !strings.Contains(err.Error(), "id.example") {
		t.Errorf("got %v", err)
	}
}
