package catalogauth

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"tidewater/catalog/server"
	"tidewater/internal/observe/loglimit"
	"tidewater/security/auth"
)

// cluster has the user alice with a password, and an OpenID provider whose only token is "from the
// provider".
type cluster struct {
	key, password string
	now           time.Time
}

func (c *cluster) access() *Access {
	known, err := auth.NewCredential(auth.ScramSHA512, c.password, auth.IterationsMin, rand.Reader)
	if err != nil {
		panic(err)
	}
	return New(Config{
		Logins: &auth.Logins{
			SaltKey: func() []byte { return nil },
			Credential: func(user string, m auth.Mechanism) (auth.Credential, bool) {
				return known, user == "alice" && m == known.Mechanism
			},
			Mechanisms: []auth.Mechanism{auth.OAuthBearer},
			Token: func(token string) (*auth.Login, error) {
				if token != "from the provider" {
					return nil, auth.ErrDenied
				}
				return &auth.Login{Principal: "User:bob", Until: c.now.Add(time.Minute)}, nil
			},
			Attempts: auth.NewAttempts(loglimit.New(slog.New(slog.DiscardHandler), time.Now), time.Now),
		},
		Key:   func() []byte { return []byte(strings.Repeat(c.key, 32)) },
		Stamp: func(user string) ([]byte, bool) { return []byte(c.password), user == "alice" && c.password != "" },
		Now:   func() time.Time { return c.now },
	})
}

// ask requests a token with a form of NAME=VALUE, and Basic credentials if there are any.
func (c *cluster) ask(basic string, form ...string) (server.Token, error) {
	r := httptest.NewRequest(http.MethodPost, "/v1/oauth/tokens", nil)
	r.PostForm = url.Values{}
	for _, field := range form {
		name, value, _ := strings.Cut(field, "=")
		r.PostForm.Set(name, value)
	}
	if user, password, ok := strings.Cut(basic, ":"); ok {
		r.SetBasicAuth(user, password)
	}
	return c.access().Token(r)
}

// login returns the principal of a request with an Authorization header.
func (c *cluster) login(header string) (auth.Principal, error) {
	r := httptest.NewRequest(http.MethodGet, "/v1/config", nil)
	r.Header.Set("Authorization", header)
	who, err := c.access().Login(r)
	if err != nil {
		return "", err
	}
	return who.(*client).who.Principal, nil
}

const credentialsGrant, exchangeGrant = "grant_type=" + grantCredentials, "grant_type=" + grantExchange

// Every form in which PyIceberg, DuckDB and Iceberg's Java client send a name and a password gives
// a token.
func TestClientsGetTokens(t *testing.T) {
	c := &cluster{key: "k", password: "a:b", now: time.Now()}
	first, err := c.ask("", credentialsGrant, "client_id=alice", "client_secret=a:b", "scope=catalog")
	if err != nil {
		t.Fatal(err)
	}
	for name, ask := range map[string]func() (server.Token, error){
		"one credential":  func() (server.Token, error) { return c.ask("", credentialsGrant, "client_secret=alice:a:b") },
		"basic":           func() (server.Token, error) { return c.ask("alice:a:b", credentialsGrant) },
		"basic, encoded":  func() (server.Token, error) { return c.ask("alice:a%3Ab", credentialsGrant) },
		"renewal":         func() (server.Token, error) { return c.ask("", exchangeGrant, "subject_token="+first.Token) },
		"renewal, at end": func() (server.Token, error) { return c.ask("alice:a:b", exchangeGrant, "subject_token=expired") },
	} {
		token, err := ask()
		if err != nil || token.Life <= 0 {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if who, err := c.login("Bearer " + token.Token); who != "User:alice" || err != nil {
			t.Errorf("%s: the token is of %q, %v", name, who, err)
		}
	}
	percent := &cluster{key: "k", password: "a%3Ab", now: c.now}
	if _, err := percent.ask("alice:a%3Ab", credentialsGrant); err != nil {
		t.Errorf("a password that looks encoded: %v", err)
	}
	if token, err := c.ask("", exchangeGrant, "subject_token=from the provider"); token.Token != "from the provider" || err != nil {
		t.Errorf("the provider's token becomes %+v, %v", token, err)
	}
	for header, want := range map[string]auth.Principal{"Basic YWxpY2U6YTpi": "User:alice", "Bearer from the provider": "User:bob"} {
		if who, err := c.login(header); who != want || err != nil {
			t.Errorf("%s logs in %q, %v", header, who, err)
		}
	}
}

func TestWrongCredentialsGetNoToken(t *testing.T) {
	c := &cluster{key: "k", password: "pencil", now: time.Now()}
	for _, tt := range []struct {
		basic string
		form  []string
		want  string
	}{
		{"", nil, "unsupported_grant_type"},
		{"", []string{"grant_type=password", "client_id=alice", "client_secret=pencil"}, "unsupported_grant_type"},
		{"", []string{credentialsGrant}, "invalid_client"},
		{"", []string{credentialsGrant, "client_id=alice", "client_secret=pen"}, "invalid_client"},
		{"", []string{credentialsGrant, "client_secret=pencil"}, "invalid_client"},
		{"", []string{exchangeGrant, "subject_token=x"}, "invalid_client"},
		{"alice:pen", []string{exchangeGrant, "subject_token=x"}, "invalid_client"},
	} {
		_, err := c.ask(tt.basic, tt.form...)
		if refused := (*server.TokenError)(nil); !errors.As(err, &refused) || refused.Kind != tt.want {
			t.Errorf("%q %v: %v, want %s", tt.basic, tt.form, err, tt.want)
		}
	}
}

// A token is valid on brokers with the same key, for an hour, and as long as its user has the same
// password.
func TestTokensEnd(t *testing.T) {
	now := time.Now()
	c := &cluster{key: "k", password: "pencil", now: now}
	token, err := c.ask("alice:pencil", credentialsGrant)
	if err != nil {
		t.Fatal(err)
	}
	// The header of the token, without a signature.
	unsigned := "eyJhbGciOiJub25lIn0." + strings.Split(token.Token, ".")[1] + "."
	for name, tt := range map[string]struct {
		cluster
		token string
		valid bool
	}{
		"another broker":   {cluster{"k", "pencil", now.Add(tokenLife - time.Minute)}, token.Token, true},
		"later":            {cluster{"k", "pencil", now.Add(tokenLife + 2*time.Minute)}, token.Token, false},
		"another cluster":  {cluster{"x", "pencil", now}, token.Token, false},
		"another password": {cluster{"k", "pen", now}, token.Token, false},
		"deleted user":     {cluster{"k", "", now}, token.Token, false},
		"no signature":     {cluster{"k", "pencil", now}, unsigned, false},
		"no token":         {cluster{"k", "pencil", now}, "", false},
	} {
		who, err := tt.cluster.login("Bearer " + tt.token)
		if valid := who == "User:alice" && err == nil; valid != tt.valid || !valid && !errors.Is(err, server.ErrNoLogin) {
			t.Errorf("%s: %q, %v", name, who, err)
		}
	}
}

// Renewals end, unless the client sends its password again.
func TestChainOfTokensEnds(t *testing.T) {
	for _, basic := range []string{"", "alice:pencil"} {
		c := &cluster{key: "k", password: "pencil", now: time.Now()}
		end := c.now.Add(chainLife)
		token, err := c.ask("alice:pencil", credentialsGrant)
		for err == nil && c.now.Before(end.Add(5*time.Minute)) {
			c.now = c.now.Add(max(token.Life*9/10, 30*time.Second))
			token, err = c.ask(basic, exchangeGrant, "subject_token="+token.Token)
		}
		if ended := err != nil; ended != (basic == "") || c.now.Before(end) {
			t.Errorf("with the credentials %q, %s after the end of the chain: %v", basic, c.now.Sub(end), err)
		}
	}
}

func TestUserListsOnlyNamespacesWithItsRights(t *testing.T) {
	var acls []auth.ACL
	for name, user := range map[string]auth.Principal{"eve-": "User:eve", "a.b.daily": "User:eve", "bob.": "User:bob"} {
		acls = append(acls, auth.ACL{Resource: auth.Topic, Name: name, Pattern: auth.Prefixed, Principal: user, Host: "*",
			Operation: auth.Read, Permission: auth.Allow})
	}
	rules := auth.NewRules(acls)
	c := &client{who: auth.Client{Principal: "User:eve"}, access: &Access{cfg: Config{
		Authorizer:    &auth.Authorizer{Rules: func() *auth.Rules { return rules }},
		TopicsByTable: func() map[string]string { return map[string]string{"shared.eve-t": "eve-t", "payroll.t": "t"} },
	}}}
	for name, want := range map[string]bool{
		"topics": true, "eve-own": true, "a": true, "a.b": true, "shared": true, "a.c": false, "bob": false, "payroll": false,
	} {
		if err := c.May(server.List, server.Target{Namespace: strings.Split(name, ".")}); (err == nil) != want {
			t.Errorf("namespace %s: %v", name, err)
		}
	}
}

// The password changes after a request was checked, and before its token is signed.
func TestTokenDoesNotOutliveAChangeDuringItsRequest(t *testing.T) {
	c := &cluster{key: "k", password: "old", now: time.Now()}
	first, err := c.ask("alice:old", credentialsGrant)
	if err != nil {
		t.Fatal(err)
	}
	for _, form := range []url.Values{
		{"grant_type": {grantCredentials}, "client_secret": {"alice:old"}},
		{"grant_type": {grantExchange}, "subject_token": {first.Token}},
	} {
		c.password = "old"
		a, r := c.access(), httptest.NewRequest(http.MethodPost, "/v1/oauth/tokens", nil)
		r.PostForm = form
		checked, err := a.exchange(r)
		if err != nil {
			t.Fatal(err)
		}
		c.password = "new"
		token, err := a.issue(checked)
		if who, denied := c.login("Bearer " + token.Token); err != nil || denied == nil {
			t.Errorf("%s: the token logs in %q: %v", form.Get("grant_type"), who, err)
		}
	}
}
