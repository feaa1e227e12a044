package locate

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// askTimeout limits one question. A broker that hangs accepts connections and never answers.
	askTimeout = 5 * time.Second
	// compareTimeout limits the comparison of two given addresses, which an outage must not prolong.
	compareTimeout   = 2 * time.Second
	identityBytesMax = 4 << 10
	redirectsMax     = 10
)

// ErrNone means that the cluster answers, and that none of its brokers lists the service.
var ErrNone = errors.New("the cluster lists no such service")

// ErrNoBrokers means that the user has named a cluster, but not by a Kafka address.
var ErrNoBrokers = errors.New("this command needs the cluster's Kafka address, which --admin, --catalog and --registry do not replace: " +
	"set --brokers, or brokers in the profile")

// Cluster is what a user has said about a cluster. It is not safe for concurrent use.
type Cluster struct {
	// Brokers are Kafka addresses. Kafka has the options to connect and log in there.
	Brokers []string
	Kafka   []kgo.Opt
	// Given has the addresses that the user has set: URLs or HOST:PORT, comma-separated.
	Given map[Service]string
	// Defaults has addresses on this machine. It must be nil if the user has given any address.
	Defaults map[Service]string
	// TLS is for all ports, and nil without TLS. AdminTLS replaces it for Admin, unless it is nil.
	TLS, AdminTLS *tls.Config

	seed *broker
}

// Endpoint is a service of one broker.
type Endpoint struct {
	URL string
	// NoToken and NoPassword say why that secret must not go to URL. They are nil if it may.
	NoToken, NoPassword error
}

func (c *Cluster) tlsOf(s Service) *tls.Config {
	if s == Admin && c.AdminTLS != nil {
		return c.AdminTLS
	}
	return c.TLS
}

// HTTP returns a client for a service. It follows no redirect that leaves TLS.
func (c *Cluster) HTTP(s Service) *http.Client {
	return &http.Client{
		Transport: &http.Transport{TLSClientConfig: c.tlsOf(s), Proxy: http.ProxyFromEnvironment},
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) >= redirectsMax || via[0].URL.Scheme == "https" && r.URL.Scheme != "https" {
				return http.ErrUseLastResponse
			}
			return nil
		},
	}
}

// Find returns at least one endpoint of a service: those that the user has given, or else one that
// the cluster lists. With all, it returns that of each broker that it reaches. A given address
// works even if no Kafka port does.
func (c *Cluster) Find(ctx context.Context, s Service, all bool) ([]Endpoint, error) {
	switch {
	case c.Given[s] != "":
		found, err := c.parse(ctx, s, c.Given[s])
		if err == nil && s != Registry { // clusters may share a registry
			err = c.compare(ctx, s, found)
		}
		return found, err
	case s == Admin && c.Defaults != nil:
		return c.parse(ctx, s, c.Defaults[s])
	case len(c.Brokers) == 0:
		return nil, ErrNoBrokers
	}
	seed, err := c.first(ctx)
	switch {
	case err != nil && c.Defaults != nil:
		return c.parse(ctx, s, c.Defaults[s])
	case err != nil:
		return nil, fmt.Errorf("%w (check --brokers, --tls-ca and --user; "+
			"if the Kafka port is down, set --%s, and keep a profile's login with --profile)", err, s)
	}
	return c.search(ctx, s, seed, all)
}

// search returns the endpoints that the brokers list, and that belong to the cluster of seed.
func (c *Cluster) search(ctx context.Context, s Service, seed *broker, all bool) (found []Endpoint, _ error) {
	var faults []error
	listed, seen := false, map[int32]bool{}
	for b, err := range c.members(ctx, seed) {
		if err != nil {
			faults = append(faults, err)
			continue
		}
		if _, ok := b.Listeners[s]; !ok {
			continue
		}
		listed = true
		if at, node, err := c.reach(ctx, s, b); err != nil {
			faults = append(faults, err)
		} else if !seen[node] {
			found, seen[node] = append(found, c.learned(ctx, s, at)), true
		}
		if len(found) > 0 && !all {
			break
		}
	}
	switch {
	case len(found) > 0:
		return found, nil
	case !listed:
		none := fmt.Errorf("find the %s address of %s: %w; set %[1]s-addr on the brokers, or --%[1]s", s, seed.addr, ErrNone)
		return nil, errors.Join(none, errors.Join(faults...))
	}
	return nil, fmt.Errorf("find the %s address of %s: %w (if this machine reaches it at another address, set --%[1]s)", s, seed.addr, errors.Join(faults...))
}

// reach returns a URL for the service of b at which a broker of the same cluster answers.
func (c *Cluster) reach(ctx context.Context, s Service, b *broker) (at string, node int32, _ error) {
	l, host := b.Listeners[s], hostOf(b.addr)
	urls := l.urls(host, isThisMachine(ctx, host))
	if len(urls) == 0 {
		return "", 0, fmt.Errorf("%s-addr of %s is %s, so run the command on that machine, or change the setting", s, host, net.JoinHostPort(l.Host, l.Port))
	}
	var faults []error
	for _, at := range urls {
		switch there, err := c.identify(ctx, s, at); {
		case err != nil:
			faults = append(faults, err)
		case there.Identity != b.Identity || there.Service != s:
			faults = append(faults, fmt.Errorf("%s is the %s address of %s, and not the %s address of %s", at, there.Service, there.Identity, s, b.Identity))
		default:
			return at, there.Node, nil
		}
	}
	return "", 0, errors.Join(faults...)
}

// learned returns the endpoint for a URL that the user has not chosen. It gets no secret that the
// Kafka connection protects better.
func (c *Cluster) learned(ctx context.Context, s Service, at string) Endpoint {
	e := Endpoint{URL: at}
	addr, plain := strings.CutPrefix(at, "http://")
	if !plain {
		return e
	}
	weaker := fmt.Errorf("%s has no TLS, so the command does not send your login there; turn on TLS, or accept that with --%s %[1]s", at, s)
	if c.tlsOf(s) != nil {
		e.NoToken, e.NoPassword = weaker, weaker
	} else if !isThisMachine(ctx, hostOf(addr)) {
		e.NoPassword = weaker // SCRAM does not reveal the password, but HTTP does
	}
	return e
}

// parse returns the endpoints in a list of addresses. One without a scheme has TLS if the user has
// set it up, except for a port on loopback that has none.
func (c *Cluster) parse(ctx context.Context, s Service, list string) (found []Endpoint, _ error) {
	for addr := range strings.SplitSeq(list, ",") {
		addr = strings.TrimSuffix(strings.TrimSpace(addr), "/")
		host, _, err := net.SplitHostPort(addr)
		switch {
		case addr == "":
		case strings.HasPrefix(addr, "http://"), strings.HasPrefix(addr, "https://"):
			found = append(found, Endpoint{URL: addr})
		case err != nil || strings.Contains(addr, "://"):
			return nil, &AddressError{s, addr}
		case c.tlsOf(s) == nil:
			found = append(found, c.learned(ctx, s, "http://"+addr))
		case isLoopback(host) && c.lacksTLS(ctx, s, addr):
			e := c.learned(ctx, s, "http://"+addr)
			e.NoToken = nil // this is the first connection, and the token is meant for it
			found = append(found, e)
		default:
			found = append(found, Endpoint{URL: "https://" + addr})
		}
	}
	if len(found) == 0 {
		return nil, &AddressError{s, list}
	}
	return found, nil
}

func (c *Cluster) lacksTLS(ctx context.Context, s Service, addr string) bool {
	_, err := c.identify(ctx, s, "https://"+addr)
	return errors.Is(err, http.ErrSchemeMismatch)
}

// AddressError is a malformed address in Cluster.Given.
type AddressError struct {
	Service Service
	Text    string
}

// Error implements error.
func (e *AddressError) Error() string {
	return fmt.Sprintf("--%s %q: want host:port, or a URL with http:// or https://", e.Service, e.Text)
}

// compare returns an error if Brokers and a given endpoint answer for different clusters.
func (c *Cluster) compare(ctx context.Context, s Service, given []Endpoint) error {
	ctx, stop := context.WithTimeout(ctx, compareTimeout)
	defer stop()
	seed, _ := c.first(ctx) // the Kafka port may be down, or not given
	if seed == nil || seed.Listeners == nil {
		return nil
	}
	for _, e := range given {
		if there, err := c.identify(ctx, s, e.URL); err == nil && there.Identity != seed.Identity {
			return fmt.Errorf("the addresses name two clusters: %s is %s, but %s is %s; set only --brokers, to the one that you mean",
				seed.addr, seed.Identity, e.URL, there.Identity)
		}
	}
	return nil
}

// identify asks a port to which cluster it belongs. It sends no login.
func (c *Cluster) identify(ctx context.Context, s Service, at string) (there portIdentity, _ error) {
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at+identityPath, nil)
	if err != nil {
		return there, err
	}
	req.Close = true
	res, err := c.HTTP(s).Transport.RoundTrip(req) // the target of a redirect says nothing about this port
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(header.RecordHeader[:]) == "HTTP/" {
		err = http.ErrSchemeMismatch
	}
	if err != nil {
		return there, fmt.Errorf("%s: %w", at, err)
	}
	defer res.Body.Close()
	if json.NewDecoder(io.LimitReader(res.Body, identityBytesMax)).Decode(&there) != nil || there.ID == "" {
		return there, fmt.Errorf("%s does not say to which cluster it belongs (%s)", at, res.Status)
	}
	return there, nil
}

// Name returns the cluster at the endpoints of a service for a message, or without endpoints the
// one at Brokers. If the cluster does not answer, the text has only the addresses.
func (c *Cluster) Name(ctx context.Context, s Service, endpoints []Endpoint) string {
	if len(endpoints) == 0 {
		if seed, err := c.first(ctx); err == nil {
			return fmt.Sprintf("%s, at %s", seed.Identity, seed.addr)
		}
		return "the cluster at " + strings.Join(c.Brokers, ",")
	}
	var hosts []string
	for _, e := range endpoints {
		u, err := url.Parse(e.URL)
		if err != nil {
			continue // the command's own request reports it
		}
		if there, err := c.identify(ctx, s, e.URL); err == nil {
			return fmt.Sprintf("%s, at %s", there.Identity, u.Host)
		}
		hosts = append(hosts, u.Host)
	}
	return "the cluster at " + strings.Join(hosts, ",")
}
