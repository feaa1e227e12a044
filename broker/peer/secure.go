package peer

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

// tlsHandshake is the first byte of a TLS connection. A hello without TLS begins with the T of
// helloMagic.
const tlsHandshake = 0x16

var (
	errTLS       = errors.New("TLS handshake")
	errPlaintext = errors.New("this broker accepts only connections with TLS: set rpc-cert, rpc-key and rpc-ca on all brokers")
	errOnlyPlain = errors.New("the connection uses TLS and this broker does not: set rpc-cert, rpc-key and rpc-ca on all brokers, or on none")
)

// peekedConn is a connection of which the first bytes were read already.
type peekedConn struct {
	net.Conn
	first []byte
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// answerTLS answers a dialer that uses TLS while this broker does not. The answer is not TLS, and
// tells the dialer the reason.
func (n *Network) answerTLS(nc *peekedConn) error {
	// Read the whole first record of the dialer. Otherwise the system resets the connection, and the
	// answer is lost.
	var record [5]byte // type, version, length
	if _, err := io.ReadFull(nc, record[:]); err != nil {
		return errors.Join(errOnlyPlain, err)
	}
	if _, err := io.CopyN(io.Discard, nc, int64(binary.BigEndian.Uint16(record[3:]))); err != nil {
		return errors.Join(errOnlyPlain, err)
	}
	no := hello{newest: versionNewest, oldest: versionOldest, node: -1, refusal: CodeNotBroker, text: errOnlyPlain.Error()}
	_, err := nc.Write(no.appendTo(nil))
	return errors.Join(errOnlyPlain, err)
}

// onlyPlain reports whether a failed TLS handshake looks as if the other end does not use TLS.
func onlyPlain(err error) bool {
	var answer tls.RecordHeaderError
	return errors.Is(err, errTLS) && errors.As(err, &answer)
}

// secureDialed is the dialer's side of TLS.
func (n *Network) secureDialed(nc net.Conn, addr string) (net.Conn, error) {
	cfg := n.cfg.TLS().Client
	if cfg.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		cfg = cfg.Clone()
		cfg.ServerName = host
	}
	tc := tls.Client(nc, cfg)
	if err := tc.Handshake(); err != nil {
		return nil, fmt.Errorf("%w: %w", errTLS, err)
	}
	if err := n.checkAcceptor(tc); err != nil {
		return nil, err
	}
	return tc, nil
}

// secure reports whether the connection uses TLS.
func (c *conn) secure() bool {
	_, ok := c.nc.(*tls.Conn)
	return ok
}
