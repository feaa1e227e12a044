// Package settings has the settings of the console: their defaults, flags and checks. It keeps no
// state.
package settings

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"tidewater/broker/access"
	"tidewater/console"
	"tidewater/console/connect"
	"tidewater/console/internal/oidc"
	"tidewater/console/watch"
	"tidewater/internal/setting"
	"tidewater/security/auth"
)

// Settings say who may use the console, and what it shows in addition to its own cluster.
type Settings struct {
	// ConsoleAllowRemote serves the console without a login although AdminAddr is no loopback address.
	// It is for containers whose port is published on loopback only.
	ConsoleAllowRemote bool
	// ConsoleURL is the address at which browsers reach the console, https://HOST:PORT. ConsoleOIDC
	// requires it.
	ConsoleURL  string
	ConsoleOIDC OIDCSettings
	// ConnectClusters are the Kafka Connect clusters of the console, as NAME=URL. ConnectKeysFile has
	// their logins and certificates; it may be empty.
	ConnectClusters []string
	ConnectKeysFile string
	// ConsoleWatch names the read replicas and the drill that the console shows.
	ConsoleWatch watch.Config
}

// OIDCSettings are the settings with which people log in to the console at an OpenID provider.
type OIDCSettings struct {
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

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() {
	*s = Settings{ConsoleOIDC: OIDCSettings{Scopes: []string{"email", "profile"}, Claim: "email", GroupsClaim: "groups"}}
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	o, w := &s.ConsoleOIDC, &s.ConsoleWatch
	f.BoolVar(&s.ConsoleAllowRemote, "console-allow-remote", s.ConsoleAllowRemote,
		"serve the console without a login although admin-addr is not a loopback address; for containers whose port is published on 127.0.0.1 only")
	f.StringVar(&s.ConsoleURL, "console-url", s.ConsoleURL, "URL at which browsers reach the console, https://HOST:PORT, "+
		"with a path if a reverse proxy serves it below one; the OpenID provider sends them back to /login/oidc/callback below it")
	f.StringVar(&o.Issuer, "console-oidc-issuer", o.Issuer,
		"URL or discovery URL of the OpenID provider at which people log in to the console, https://...; empty disables this login")
	f.StringVar(&o.ClientID, "console-oidc-client-id", o.ClientID, "client ID of the console at the OpenID provider")
	f.StringVar(&o.ClientSecret, "console-oidc-client-secret", o.ClientSecret,
		"client secret of the console; set it in the environment, since other users of the machine can read a command line")
	f.StringVar(&o.ClientSecretFile, "console-oidc-client-secret-file", o.ClientSecretFile, "file with the client secret of the console; reread at each login")
	f.StringSliceVar(&o.Scopes, "console-oidc-scopes", o.Scopes, "scopes that the console requests in addition to openid; a list")
	f.StringVar(&o.Claim, "console-oidc-claim", o.Claim,
		"ID token claim that contains the user name; people must not be able to choose its value; email requires email_verified")
	f.StringVar(&o.GroupsClaim, "console-oidc-groups-claim", o.GroupsClaim,
		"ID token claim that lists the user's groups, which can be members of roles; empty ignores groups")
	f.StringSliceVar(&s.ConnectClusters, "connect-clusters", s.ConnectClusters,
		"Kafka Connect clusters that the console manages, NAME=URL of a worker's REST API; repeat a name for more workers; a list")
	f.StringVar(&s.ConnectKeysFile, "connect-keys-file", s.ConnectKeysFile,
		"YAML file with the logins and certificates for connect-clusters; reread at each request")
	f.StringSliceVar(&w.Replicas, "console-replicas", w.Replicas, "read replicas that the console shows, NAME=URL of a broker's admin address; a list")
	f.StringVar(&w.DrillMetrics, "console-drill-metrics", w.DrillMetrics,
		"path or URL of the --metrics-file of a restore drill, whose result the console shows")
	f.StringVar(&w.CA, "console-watch-ca", w.CA,
		"PEM file with the certificate authorities for https in console-replicas and console-drill-metrics; empty uses those of the system")
}

// Validate returns all faults of the settings, and of the files that they name.
func (s *Settings) Validate() error {
	var f setting.Faults
	if s.ConsoleURL != "" {
		u, err := url.Parse(s.BrowserURL())
		f.When(err != nil || !access.IsSecureURL(s.ConsoleURL) || s.BrowserURL() != u.Scheme+"://"+u.Host+u.EscapedPath(),
			"console-url: %q: want https://HOST, https://HOST:PORT or https://HOST/PATH; http:// is only for loopback addresses", s.ConsoleURL)
		if err == nil {
			f.Of("console-url", console.CheckPath(u.EscapedPath()))
		}
	}
	s.validateOIDC(&f)
	_, err := connect.Clients(s.ConnectClusters, s.ConnectKeysFile)
	f.Add(err)
	_, err = watch.New(s.ConsoleWatch)
	f.Add(err)
	return f.Err()
}

func (s *Settings) validateOIDC(f *setting.Faults) {
	o := &s.ConsoleOIDC
	if o.Issuer == "" {
		f.When(o.ClientID+o.ClientSecret+o.ClientSecretFile != "",
			"console-oidc-issuer: the client's ID and secret have no effect without it: set it to the URL of your OpenID provider")
		return
	}
	f.Add(access.CheckIssuer("console-oidc-issuer", o.Issuer))
	f.When(o.ClientID == "", "console-oidc-client-id: register the console as a client at the OpenID provider, and set its ID")
	f.When(o.Claim == "", "console-oidc-claim: want the claim with the user's name, such as email or sub")
	f.When(s.ConsoleURL == "", "console-url: the OpenID provider sends browsers back to this URL: set it, such as https://console.example:9644")
	f.When(o.ClientSecret != "" && o.ClientSecretFile != "", "console-oidc-client-secret, console-oidc-client-secret-file: set only one of them")
	_, err := o.secret()
	f.Add(err)
}

// BrowserURL returns ConsoleURL without a slash at its end.
func (s *Settings) BrowserURL() string { return strings.TrimSuffix(s.ConsoleURL, "/") }

// OIDCClient returns the client of the console's OpenID provider, nil if there is none.
func (s *Settings) OIDCClient(newProvider func(auth.TokenRules) *access.Provider) *oidc.Client {
	o := &s.ConsoleOIDC
	if o.Issuer == "" {
		return nil
	}
	return oidc.New(oidc.Config{
		Issuer: strings.TrimSuffix(o.Issuer, access.DiscoveryPath), ClientID: o.ClientID, Secret: o.secret, Scopes: o.Scopes,
		RedirectURL: s.BrowserURL() + console.CallbackPath, Claim: o.Claim, GroupsClaim: o.GroupsClaim, Now: time.Now,
		NewProvider: newProvider,
	})
}

// secret returns the client secret. It reads the file each time, so a new secret needs no restart.
func (o *OIDCSettings) secret() (string, error) {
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
