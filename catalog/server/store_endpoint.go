package server

import (
	"maps"
	"net"
	"net/http"
	"net/url"

	"tidewater/internal/clientnet"
)

// clientConfig returns ClientConfig for one client. In containers, the store has two addresses: a
// port on the host's loopback interface, and InnerEndpoint. A client that has not reached the
// catalog on loopback is another container, and gets the second.
func (c *Config) clientConfig(r *http.Request) map[string]string {
	// Sessions and signatures are made for one endpoint.
	if c.InnerEndpoint == "" || c.Secured || c.Sessions != nil || c.Signer != nil {
		return c.ClientConfig
	}
	onLoopback := func(u *url.URL) bool { return clientnet.IsLoopback(net.JoinHostPort(u.Hostname(), "0")) }
	dialed := &url.URL{Host: r.Host}
	outer, _ := url.Parse(c.ClientConfig["s3.endpoint"])
	inner, _ := url.Parse(c.InnerEndpoint)
	if outer == nil || inner == nil || !onLoopback(outer) || r.Host == "" || onLoopback(dialed) {
		return c.ClientConfig
	}
	if onLoopback(inner) { // the store is in the catalog's own container
		inner.Host = net.JoinHostPort(dialed.Hostname(), inner.Port())
	}
	config := maps.Clone(c.ClientConfig)
	config["s3.endpoint"] = inner.String()
	return config
}
