package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/handshake"
	"tidewater/security/auth"
)

// Listener is an address for clients, with its security.
type Listener struct {
	// Name is the same on all brokers. A client of this listener gets the other brokers' addresses of
	// the listener with the same name.
	Name string
	// Addr is host:port. Port 0 selects a free one.
	Addr string
	// TLS is the configuration of TLS; nil is plaintext.
	TLS *tls.Config
	// CertificateName returns the principal for a client certificate, which TLS has checked. If it is
	// nil, or the client has no certificate, the principal is auth.Anonymous.
	CertificateName func(*x509.Certificate) auth.Principal
	// Logins are the SASL mechanisms with which clients log in; nil requires no login.
	Logins *auth.Logins
}

// Validate returns an error if something is missing.
func (l *Listener) Validate() error {
	if _, _, err := net.SplitHostPort(l.Addr); err != nil || l.Name == "" {
		return fmt.Errorf("kafka config: listener %q on %q needs a name and host:port", l.Name, l.Addr)
	}
	return nil
}

// boundListener is a Listener with its socket.
type boundListener struct {
	*Listener
	socket net.Listener
}

// listen opens the sockets of all listeners. If one fails, it closes the others.
func (s *Server) listen() error {
	for i := range s.cfg.Listeners {
		l := &s.cfg.Listeners[i]
		socket, err := net.Listen("tcp", l.Addr)
		if err != nil {
			return errors.Join(fmt.Errorf("listen for Kafka clients: %w", err), s.closeSockets())
		}
		s.listening = append(s.listening, boundListener{l, socket})
	}
	return nil
}

func (s *Server) closeSockets() error {
	var errs []error
	for _, l := range s.listening {
		if err := l.socket.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// Addr returns the address of the first listener, with the actual port.
func (s *Server) Addr() net.Addr { return s.listening[0].socket.Addr() }

// Addrs returns the addresses of all listeners, in the order of the Config.
func (s *Server) Addrs() []net.Addr {
	addrs := make([]net.Addr, len(s.listening))
	for i, l := range s.listening {
		addrs[i] = l.socket.Addr()
	}
	return addrs
}

// clientListener returns a broker's listener for the client of a request: the one with the name of
// the listener that the client uses here.
func (s *Server) clientListener(r *request, b *cluster.Broker) cluster.Listener {
	if r.via == relayed {
		return relayedAddress(b)
	}
	name := s.cfg.Listeners[0].Name
	if r.via != nil {
		name = r.via.Name
	}
	l, _ := b.Listener(name)
	return l
}

// shake does the TLS handshake, if the listener has TLS, and gets the client's principal from its
// certificate.
func (c *conn) shake(ctx context.Context) error {
	secure, ok := c.nc.(*handshake.Conn)
	if !ok {
		return nil
	}
	c.setReadDeadline(c.s.cfg.HalfTimeout)
	c.nc.SetWriteDeadline(time.Now().Add(c.s.cfg.HalfTimeout)) // an error here shows in the write
	if err := secure.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("%w: %w", errHandshake, err)
	}
	certs := secure.ConnectionState().PeerCertificates
	if len(certs) > 0 && c.via.CertificateName != nil {
		c.who = &auth.Client{Principal: c.via.CertificateName(certs[0]), Host: c.who.Host}
		c.recordLogin()
	}
	return nil
}

// errHandshake: the TLS handshake failed.
var errHandshake = errors.New("TLS handshake")

// logShake logs a failed handshake, once for each client.
func (c *conn) logShake(err error) {
	if c.s.draining.Err() != nil {
		return
	}
	c.s.counters.malformed.Add(1)
	var plain tls.RecordHeaderError
	if errors.As(err, &plain) {
		err = errors.New("the client does not use TLS, which this listener requires: set the client's security.protocol to SSL or SASL_SSL")
	}
	c.s.lines.WarnOnce(c.ip, "closed connection", "listener", c.via.Name, "error", err)
}
