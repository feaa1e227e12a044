package access

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"tidewater/internal/clientnet"
	"tidewater/security/auth"
)

// Provider checks what clients show by OAUTHBEARER with the keys of an OpenID
// provider, which it asks when it does not know a key, and now and then for those
// that were withdrawn.
type Provider struct {
	option string // the setting with the issuer, for messages
	rules  auth.TokenRules
	http   http.Client
	log    *slog.Logger

	asking sync.Mutex // held while the provider is asked, on purpose: who waits needs the answer

	mu        sync.Mutex
	keys      *jose.JSONWebKeySet // nil before the first answer
	endpoints Endpoints           // from the same answer as keys
	asked     time.Time
	fault     error // of the last question, while there are no keys
}

// Endpoints is the part of a provider's discovery document that Tidewater uses.
type Endpoints struct {
	Issuer        string `json:"issuer"`
	Keys          string `json:"jwks_uri"`
	Authorization string `json:"authorization_endpoint"`
	Token         string `json:"token_endpoint"`
	// TokenAuth lists how a client may send its secret; empty means client_secret_basic.
	TokenAuth []string `json:"token_endpoint_auth_methods_supported"`
	Logout    string   `json:"end_session_endpoint"` // may be empty
}

// DiscoveryPath leads from a provider's URL to its discovery document.
const DiscoveryPath = "/.well-known/openid-configuration"

const (
	// providerTimeout bounds one question to the provider; a login waits for it.
	providerTimeout = 5 * time.Second
	// keysFor is how long fetched keys are used before they are fetched again. A token with
	// an unknown key causes an earlier refetch, but at most one per keysAgain, so that invalid
	// tokens cannot overload the provider.
	keysFor   = time.Hour
	keysAgain = 10 * time.Second
	// faultFor is how long logins fail at once after the provider did not answer, while there are
	// no keys. Otherwise, each of many logins would wait for its own question.
	faultFor = time.Second
	// providerBytesMax bounds an answer.
	providerBytesMax = 1 << 20
)

// NewProvider returns the provider that the rules name. It asks the provider nothing yet. option
// is the setting that has the issuer.
func NewProvider(option string, rules auth.TokenRules, log *slog.Logger) *Provider {
	return &Provider{option: option, rules: rules, http: http.Client{Timeout: providerTimeout}, log: log}
}

// Check returns the login that a token stands for.
func (p *Provider) Check(token string) (*auth.Login, error) {
	keys, asked := p.known()
	if keys != nil && time.Since(asked) < keysFor {
		login, err := p.rules.Check(token, keys, time.Now())
		if !errors.Is(err, auth.ErrUnknownKey) {
			return login, err
		}
	}
	keys, err := p.ask(asked)
	if err != nil {
		return nil, err
	}
	login, err := p.rules.Check(token, keys, time.Now())
	if errors.Is(err, auth.ErrUnknownKey) {
		err = fmt.Errorf("%w: %w", auth.ErrDenied, err)
	}
	return login, err
}

// Endpoints returns the addresses for a login in a browser. It fails unless all of them use TLS or
// are on this machine.
func (p *Provider) Endpoints() (Endpoints, error) {
	if keys, asked := p.known(); keys == nil || time.Since(asked) >= keysFor {
		if _, err := p.ask(asked); err != nil {
			return Endpoints{}, err
		}
	}
	p.mu.Lock()
	at := p.endpoints
	p.mu.Unlock()
	for _, address := range []string{at.Keys, at.Authorization, at.Token, cmp.Or(at.Logout, at.Token)} {
		if !IsSecureURL(address) {
			return Endpoints{}, fmt.Errorf("%s: the provider's discovery document has the endpoint %q: want https://…", p.option, address)
		}
	}
	return at, nil
}

func (p *Provider) known() (*jose.JSONWebKeySet, time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.keys, p.asked
}

// ask gets the provider's keys, unless somebody did since. Old keys are used on
// while the provider does not answer.
func (p *Provider) ask(since time.Time) (*jose.JSONWebKeySet, error) {
	p.asking.Lock()
	defer p.asking.Unlock()
	old, asked := p.known()
	if old != nil && (asked != since || time.Since(asked) < keysAgain) {
		return old, nil
	}
	if p.fault != nil && time.Since(asked) < faultFor {
		return nil, p.fault
	}
	keys, endpoints, err := p.fetch()
	if err != nil {
		p.log.Error("failed to fetch the OpenID provider's keys", "key", p.option, "error", err)
		keys = old
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keys, p.asked, p.fault = keys, time.Now(), nil
	if err == nil {
		p.endpoints = endpoints
	}
	if keys == nil {
		p.fault = err
	}
	return keys, p.fault
}

func (p *Provider) fetch() (*jose.JSONWebKeySet, Endpoints, error) {
	var at Endpoints
	if err := p.get(strings.TrimSuffix(p.rules.Issuer, "/")+DiscoveryPath, &at); err != nil {
		return nil, at, err
	}
	if at.Issuer != p.rules.Issuer {
		return nil, at, fmt.Errorf("the provider's issuer is %q, not %q: set %s to exactly this URL", at.Issuer, p.rules.Issuer, p.option)
	}
	keys := &jose.JSONWebKeySet{}
	return keys, at, p.get(at.Keys, keys)
}

func (p *Provider) get(from string, into any) error {
	resp, err := p.http.Get(from)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("get %s: %s", from, resp.Status)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, providerBytesMax)).Decode(into); err != nil {
		return fmt.Errorf("read %s: %w", from, err)
	}
	return nil
}

// CheckIssuer returns why the value of an option is not the address of a provider. It requires TLS,
// since an attacker who can change the provider's answers can log in as anybody.
func CheckIssuer(option, issuer string) error {
	if !IsSecureURL(issuer) {
		return fmt.Errorf("%s: %q: want https://…, the address of an OpenID provider", option, issuer)
	}
	return nil
}

// IsSecureURL reports whether a URL uses HTTPS, or HTTP on a loopback address.
func IsSecureURL(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Host != "" && (u.Scheme == "https" || u.Scheme == "http" && clientnet.IsLoopback(net.JoinHostPort(u.Hostname(), "0")))
}
