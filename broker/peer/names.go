package peer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"path"
	"strings"

	"tidewater/internal/phrase"
)

// shownNamesMax limits the names of a certificate, and the expected ones, in an error: the log and
// the answer to a dialer have space for about 200 bytes.
const shownNamesMax = 60

// errNames: a trusted authority signed the certificate, but not for a broker.
var errNames = errors.New("rpc-names: the certificate is not a broker's")

// CheckName reports whether a pattern of Config.Names is valid.
func CheckName(pattern string) error {
	if pattern == "" {
		return errors.New("a name is empty")
	}
	if _, err := path.Match(labels(pattern), ""); err != nil {
		return fmt.Errorf("%q: want a host name or an IP address, with * for any characters but a dot", pattern)
	}
	return nil
}

// labels prepares a name for path.Match: * then matches within one label of a host name, as in
// certificates.
func labels(name string) string { return strings.ReplaceAll(strings.ToLower(name), ".", "/") }

// checkNames returns an error if a verified certificate has no name of a broker. An authority often
// signs certificates for many purposes, so its signature alone does not prove that the other end is
// a broker.
func checkNames(cert *x509.Certificate, names []string) error {
	has := cert.DNSNames
	for _, ip := range cert.IPAddresses {
		has = append(has[:len(has):len(has)], ip.String())
	}
	for _, want := range names {
		// Compare a name without a pattern as TLS clients do: certificates may have wildcards, too.
		if cert.VerifyHostname(want) == nil {
			return nil
		}
		for _, name := range has {
			if ok, err := path.Match(labels(want), labels(name)); ok && err == nil {
				return nil
			}
		}
	}
	if len(has) == 0 {
		has = []string{cert.Subject.String() + " without a host name"}
	}
	if len(names) == 0 {
		names = []string{"not known"}
	}
	return fmt.Errorf("%w: it is for %s, and brokers are %s", errNames, shown(has), shown(names))
}

func shown(names []string) string {
	return phrase.Shorten(strings.Join(names, ", "), shownNamesMax)
}

// brokerNames returns the valid names in brokers' certificates: the configured ones, or else the
// hosts of all brokers with a known address.
func (n *Network) brokerNames() []string {
	if len(n.cfg.Names) > 0 {
		return n.cfg.Names
	}
	var names []string
	add := func(addr string) {
		if host, _, err := net.SplitHostPort(addr); err == nil && host != "" {
			names = append(names, host)
		}
	}
	for _, addr := range n.cfg.Brokers {
		add(addr)
	}
	for _, p := range *n.peers.Load() {
		add(p.address())
	}
	return names
}

// checkDialer checks the names in the certificate of a dialer.
func (n *Network) checkDialer(tc *tls.Conn) error {
	return checkNames(tc.ConnectionState().PeerCertificates[0], n.brokerNames())
}

// checkAcceptor does the same for the broker that was dialed. TLS has already compared its
// certificate with the dialed address, which belongs to a broker. So only configured names can
// exclude it.
func (n *Network) checkAcceptor(tc *tls.Conn) error {
	if len(n.cfg.Names) == 0 {
		return nil
	}
	return checkNames(tc.ConnectionState().PeerCertificates[0], n.cfg.Names)
}
