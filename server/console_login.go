package server

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"tidewater/broker/access"
	"tidewater/console"
	"tidewater/console/oidc"
	"tidewater/security/auth"
)

// ConsoleOIDC are the settings with which people log in to the console at an OpenID provider.
type ConsoleOIDC struct {
	// Issuer is the provider's URL, or its discovery URL. Empty disables this login.
	Issuer   string
	ClientID string
	// ClientSecret or ClientSecretFile has the secret. A public client has neither.
	ClientSecret     string
	ClientSecretFile string
	// Scopes are requested in addition to openid.
	Scopes []string
	// Claim has the user's name, and GroupsClaim the groups. An empty GroupsClaim ignores groups.
	Claim       string
	GroupsClaim string
}

// secret returns the client secret. It reads the file each time, so a new secret needs no restart.
func (o *ConsoleOIDC) secret() (string, error) {
	if o.ClientSecretFile == "" {
		return o.ClientSecret, nil
	}
	text, err := os.ReadFile(o.ClientSecretFile)
	if err != nil {
		return "", fmt.Errorf("console-oidc-client-secret-file: %w", err)
	}
	secret := strings.TrimSpace(string(text))
	if secret == "" {
		return "", fmt.Errorf("console-oidc-client-secret-file: %s is empty: write the client secret into it", o.ClientSecretFile)
	}
	return secret, nil
}

// consoleURL returns console-url without a slash at its end.
func (c *Config) consoleURL() string { return strings.TrimSuffix(c.ConsoleURL, "/") }

// consoleProvider returns the client of the console's OpenID provider, nil if there is none.
func consoleProvider(b *Broker) *oidc.Client {
	o := &b.cfg.ConsoleOIDC
	if o.Issuer == "" {
		return nil
	}
	return oidc.New(oidc.Config{
		Issuer: strings.TrimSuffix(o.Issuer, access.DiscoveryPath), ClientID: o.ClientID, Secret: o.secret, Scopes: o.Scopes,
		RedirectURL: b.cfg.consoleURL() + console.CallbackPath, Claim: o.Claim, GroupsClaim: o.GroupsClaim, Now: time.Now,
		NewProvider: func(rules auth.TokenRules) *access.Provider {
			return access.NewProvider("console-oidc-issuer", rules, b.log)
		},
	})
}

// validateConsoleLogin adds the faults of the console's login at an OpenID provider.
func (c *Config) validateConsoleLogin(f *faults) {
	o := &c.ConsoleOIDC
	if c.ConsoleURL != "" {
		u, err := url.Parse(c.consoleURL())
		f.when(err != nil || !access.IsSecureURL(c.ConsoleURL) || c.consoleURL() != u.Scheme+"://"+u.Host+u.EscapedPath(),
			"console-url: %q: want https://HOST, https://HOST:PORT or https://HOST/PATH; http:// is only for loopback addresses", c.ConsoleURL)
		if err == nil {
			err = console.CheckPath(u.EscapedPath())
			f.when(err != nil, "console-url: %w", err)
		}
	}
	if o.Issuer == "" {
		f.when(o.ClientID+o.ClientSecret+o.ClientSecretFile != "",
			"console-oidc-issuer: the client's ID and secret have no effect without it: set it to the URL of your OpenID provider")
		return
	}
	err := access.CheckIssuer("console-oidc-issuer", o.Issuer)
	f.when(err != nil, "%w", err)
	f.when(o.ClientID == "", "console-oidc-client-id: register the console as a client at the OpenID provider, and set its ID")
	f.when(o.Claim == "", "console-oidc-claim: want the claim with the user's name, such as email or sub")
	f.when(c.ConsoleURL == "", "console-url: the OpenID provider sends browsers back to this URL: set it, such as https://console.example:9644")
	f.when(!c.Authorization, "console-oidc-issuer: without ACLs, everybody with an account at the provider could do everything: set authorization to true")
	f.when(o.ClientSecret != "" && o.ClientSecretFile != "", "console-oidc-client-secret, console-oidc-client-secret-file: set only one of them")
	_, err = o.secret()
	f.when(err != nil, "%w", err)
}
