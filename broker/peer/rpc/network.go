package rpc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"tidewater/broker/peer"
)

const (
	// portWait is a little more than the minute for which Linux keeps the port of a connection that
	// has ended.
	portWait  = 65 * time.Second
	portPause = 100 * time.Millisecond
)

// Listen opens the network between brokers.
//
// The port may lie in the range from which Linux takes the ports of outgoing connections. If such a
// connection of this machine holds it, Listen waits until the connection has ended. Anything else
// that holds the port is an error at once.
func Listen(ctx context.Context, cfg peer.Config) (*peer.Network, error) {
	n, err := peer.Open(cfg)
	if !errors.Is(err, syscall.EADDRINUSE) || accepts(cfg.Addr) {
		return n, err
	}
	_, port, _ := net.SplitHostPort(cfg.Addr)
	remedy := "sysctl net.ipv4.ip_local_reserved_ports=" + port
	cfg.Log.Warn("an outgoing connection of this machine uses the port of rpc-addr; waiting for it to close",
		"addr", cfg.Addr, "wait", portWait, "prevented_by", remedy)
	ctx, cancel := context.WithTimeout(ctx, portWait)
	defer cancel()
	for errors.Is(err, syscall.EADDRINUSE) {
		select {
		case <-time.After(portPause):
			n, err = peer.Open(cfg)
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: an outgoing connection uses this port; to prevent this, run '%s'", err, remedy)
		}
	}
	return n, err
}

// accepts reports whether a process accepts connections at addr.
func accepts(addr string) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	return err == nil && c.Close() == nil
}

// TLSHintNetwork is a network whose TLS errors say what is wrong with the configuration and how to
// correct it.
type TLSHintNetwork struct {
	*peer.Network
	CA string // the file with the CAs that this broker trusts
}

// Ask implements cluster.Peers.
func (a TLSHintNetwork) Ask(ctx context.Context, addr string, m peer.Method, request []byte) ([]byte, error) {
	answer, err := a.Network.Ask(ctx, addr, m, request)
	var unknown x509.UnknownAuthorityError
	var alert *net.OpError
	var plain tls.RecordHeaderError
	switch {
	case errors.As(err, &unknown):
		err = fmt.Errorf("%w: its certificate is signed by %q, which is not in rpc-ca %s", err, unknown.Cert.Issuer, a.CA)
	case errors.As(err, &alert) && alert.Op == "remote error":
		err = fmt.Errorf("%w: it rejects this broker's rpc-cert: its rpc-ca must contain the CA that signed the certificate", err)
	case errors.As(err, &plain):
		err = fmt.Errorf("%w: it does not use TLS: set rpc-cert, rpc-key and rpc-ca on all brokers, or on none", err)
	}
	return answer, err
}
