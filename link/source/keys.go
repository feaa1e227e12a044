package source

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"tidewater/security/certfile"
)

// entry is one login of link-keys-file, which is a YAML list:
//
//	# link-keys.yaml
//	- name: old
//	  addresses: ["kafka-1:9093", "*.kafka.example.com:9093"]
//	  ca: /etc/tidewater/old-ca.pem
//	  mechanism: SCRAM-SHA-512
//	  user: link
//	  password: secret
//	  registry: {url: "https://registry:8081", user: link, password: secret}
type entry struct {
	Name string `yaml:"name"`
	// Addresses must cover the bootstrap addresses, and all that the source advertises.
	Addresses    []string     `yaml:"addresses"`
	TLS          bool         `yaml:"tls"`
	Certificates certificates `yaml:",inline"`

	// Mechanism is a key of mechanisms, or empty. User and Password are also the client id and secret
	// of OAuth, and the access key and secret key of AWS. User is also the principal of Kerberos.
	Mechanism string `yaml:"mechanism"`
	User      string `yaml:"user"`
	Password  string `yaml:"password"`

	TokenURL   string            `yaml:"token-url"`
	TokenCA    string            `yaml:"token-ca"`
	TokenFile  string            `yaml:"token-file"`
	Scope      string            `yaml:"scope"`
	Extensions map[string]string `yaml:"extensions"`

	Keytab  string `yaml:"keytab"`
	Service string `yaml:"service"`

	Registry registryKeys `yaml:"registry"`
}

// registryKeys are the login at the registry with this URL.
type registryKeys struct {
	URL          string       `yaml:"url"`
	User         string       `yaml:"user"`
	Password     string       `yaml:"password"`
	Certificates certificates `yaml:",inline"`
}

// certificates are paths of PEM files. Without CA, the system's CAs apply.
type certificates struct {
	CA   string `yaml:"ca"`
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"`
}

// entryFor reads the link's entry, and checks that it names the addresses. A link without keys has
// an empty entry for all addresses.
func (cfg Config) entryFor(addrs ...string) (entry, error) {
	if cfg.Keys == "" {
		return entry{}, nil
	}
	text, err := os.ReadFile(cfg.KeysFile)
	if err != nil {
		return entry{}, fmt.Errorf("read link-keys-file: %v; each broker needs this file, with the entry %q", err, cfg.Keys)
	}
	var entries []entry
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&entries); err != nil && !errors.Is(err, io.EOF) {
		// The parser's error quotes the file, which has secrets.
		return entry{}, fmt.Errorf("link-keys-file %s: want a YAML list of entries with name and addresses, and optionally tls, ca, cert, key, "+
			"mechanism, user, password, token-url, token-ca, token-file, scope, extensions, keytab, service and registry", cfg.KeysFile)
	}
	i := slices.IndexFunc(entries, func(e entry) bool { return e.Name == cfg.Keys })
	if i < 0 {
		return entry{}, fmt.Errorf("link-keys-file %s has no entry with the name %q; add it on each broker", cfg.KeysFile, cfg.Keys)
	}
	e := entries[i]
	if mechanisms[e.Mechanism] == nil && e.Mechanism+e.User+e.TokenFile != "" {
		return entry{}, e.errorf("set mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI or AWS_MSK_IAM")
	}
	for _, addr := range addrs {
		if !slices.ContainsFunc(e.Addresses, func(pattern string) bool { return matches(pattern, addr) }) {
			return entry{}, e.errorf("its addresses lack %.300q; add that HOST:PORT if it is a broker of the source", addr)
		}
	}
	return e, nil
}

func (e entry) errorf(format string, args ...any) error {
	return fmt.Errorf("entry %q of link-keys-file: %s", e.Name, fmt.Sprintf(format, args...))
}

func (e entry) usesTLS() bool {
	return e.TLS || e.Certificates != certificates{} || e.Mechanism == "AWS_MSK_IAM"
}

// matches reports whether a pattern covers an address. The pattern's port may be *. Its host may
// begin with *, which stands for a part of one label of a domain name.
func matches(pattern, addr string) bool {
	wantHost, wantPort, patternErr := net.SplitHostPort(strings.ToLower(pattern))
	host, port, err := net.SplitHostPort(strings.ToLower(addr))
	if patternErr != nil || err != nil || (wantPort != "*" && wantPort != port) {
		return false
	}
	domain, wildcard := strings.CutPrefix(wantHost, "*")
	if !wildcard {
		return host == wantHost
	}
	// With other characters, the domain could be the zone of any IPv6 address: [2001:db8::1%.domain].
	label, ok := strings.CutSuffix(host, domain)
	return ok && strings.Contains(domain, ".") && strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// load reads the files. Its errors quote no value, which could be a pasted key instead of a path.
func (c certificates) load() (secure *tls.Config, err error) {
	secure = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		if secure.RootCAs, err = certfile.ReadPool(c.CA); err != nil {
			return nil, errors.New("ca: want the path of a readable PEM file with certificates")
		}
	}
	if c.Cert != "" || c.Key != "" {
		pair, err := tls.LoadX509KeyPair(c.Cert, c.Key)
		if err != nil {
			return nil, errors.New("cert and key: want the paths of readable PEM files with a certificate and its unencrypted key")
		}
		secure.Certificates = []tls.Certificate{pair}
	}
	return secure, nil
}

// httpClient returns a client that follows no redirect, which could lead a login anywhere.
func (c certificates) httpClient() (*http.Client, error) {
	secure, err := c.load()
	return &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Timeout:       connectTimeout,
	}, err
}
