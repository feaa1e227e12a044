package handshake

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
)

const (
	// handshakeBytesMax limits what a client sends in a handshake. A hello with post-quantum key shares
	// has about 2 KiB. A server that requests a certificate accepts chainBytesMax more.
	handshakeBytesMax, chainBytesMax = 16 << 10, 16 << 10
	// ticketBytesMax limits a session ticket, so that it fits into the client's next hello.
	ticketBytesMax = 8 << 10
	// certificatesMax limits a client's chain, and its certificate timestamps. Java accepts 10.
	certificatesMax = 16
)

var (
	errLarge = fmt.Errorf("the client's handshake exceeds %d bytes, or %d with certificates: send fewer extensions or a shorter chain",
		handshakeBytesMax, handshakeBytesMax+chainBytesMax)
	errChain  = fmt.Errorf("the client sent more than %d certificates or certificate timestamps: send only its own chain", certificatesMax)
	errNoData = errors.New("the client sent too many TLS messages without data: turn off renegotiation and record padding in the client")
)

// Conn is the server's side of a TLS connection. It limits the bytes that TLS buffers, and the
// lists that take many times their size when they are parsed. Only one goroutine may read at a
// time, after one call of Handshake or HandshakeContext.
type Conn struct {
	*tls.Conn
	below limitedConn
}

// Server is tls.Server with turns and limits. It replaces WrapSession and UnwrapSession of cfg.
func (t *Limiter) Server(nc net.Conn, cfg *tls.Config) *Conn {
	c := &Conn{below: limitedConn{turnConn: turnConn{Conn: nc, limiter: t, life: context.Background()}, bytesLeft: handshakeBytesMax}}
	c.Conn = tls.Server(&c.below, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		limited, err := limitedConfig(cfg, hello)
		if err == nil && limited.ClientAuth != tls.NoClientCert {
			c.below.bytesLeft += chainBytesMax
		}
		return limited, err
	}})
	return c
}

// Handshake runs the handshake in turns.
func (c *Conn) Handshake() error { return c.HandshakeContext(context.Background()) }

// HandshakeContext is Handshake, but closes the connection if ctx ends first.
func (c *Conn) HandshakeContext(ctx context.Context) error {
	c.below.life = ctx
	defer c.below.end()
	err := c.Conn.HandshakeContext(ctx)
	c.below.records.completed, c.below.hellos = 0, helloScanner{}
	return err
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.below.records.completed = 0
	}
	return n, err
}

// Queued reports that the handshake waits for a turn. Any goroutine may call it.
func (c *Conn) Queued() bool { return c.below.queued.Load() }

// LastTurn returns when the handshake's last turn began, in Unix nanoseconds, or 0 before the
// first. Any goroutine may call it.
func (c *Conn) LastTurn() int64 { return c.below.lastTurn.Load() }

// NetConn returns the connection that Server got.
func (c *Conn) NetConn() net.Conn { return c.below.Conn }

// Unlimited ends the limits for a trusted client. The caller uses only the result afterwards.
func (c *Conn) Unlimited() *tls.Conn {
	c.below.records.trusted = true
	return c.Conn
}

// limitedConn checks the bytes of a client before TLS gets them.
type limitedConn struct {
	turnConn
	bytesLeft int64 // of the handshake
	hellos    helloScanner
	records   recordReader
}

// Read implements net.Conn.
func (c *limitedConn) Read(b []byte) (int, error) {
	if c.ended {
		return c.records.read(&c.turnConn, b)
	}
	// TLS reads ahead, so reaching the limit is no error. Needing more is.
	if c.bytesLeft == 0 {
		return 0, errLarge
	}
	// Read little ahead: recordReader does not count records that arrive during the handshake.
	if c.records.completed > 0 {
		b = b[:min(len(b), max(c.records.bodyLeft, firstReadBytes))]
	}
	n, err := c.turnConn.Read(b[:min(int64(len(b)), c.bytesLeft)])
	c.bytesLeft -= int64(n)
	if c.records.scan(b[:n]); !c.hellos.scan(b[:n]) {
		return 0, errLists
	}
	return n, err
}

// limitedConfig returns the configuration for a client, with limits for certificates and tickets.
func limitedConfig(listener *tls.Config, hello *tls.ClientHelloInfo) (*tls.Config, error) {
	chosen := listener
	if listener.GetConfigForClient != nil {
		forClient, err := listener.GetConfigForClient(hello)
		if err != nil {
			return nil, err
		}
		chosen = cmp.Or(forClient, listener)
	}
	out := chosen.Clone()
	out.VerifyConnection = func(state tls.ConnectionState) error {
		if chosen.VerifyConnection != nil {
			if err := chosen.VerifyConnection(state); err != nil {
				return err
			}
		}
		return limitChain(state)
	}
	// All connections use the ticket keys of the listener.
	out.UnwrapSession = listener.DecryptTicket
	out.WrapSession = func(state tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
		ticket, err := listener.EncryptTicket(state, session)
		if len(ticket) > ticketBytesMax {
			// A ticket contains the client's chain twice. An invalid one leads to a full handshake.
			return make([]byte, 32), nil
		}
		return ticket, err
	}
	return out, nil
}

// limitChain limits what a connection keeps of the client's certificates.
func limitChain(state tls.ConnectionState) error {
	chain := state.PeerCertificates
	if max(len(chain), len(state.SignedCertificateTimestamps)) > certificatesMax {
		return errChain
	}
	// A client can append any certificate to a valid one, and a parsed certificate takes up to 75 times
	// its size. The connection shares this slice. It has verified the chain, and needs only the bytes
	// for tickets.
	for i := 1; i < len(chain); i++ {
		chain[i] = &x509.Certificate{Raw: chain[i].Raw}
	}
	return nil
}
