package handshake_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidewater/internal/limit/handshake"
	"tidewater/internal/limit/handshake/handshaketest"
)

const sentBytes = 300 << 10

// connect runs a handshake, and then serve. The client sends sentBytes.
func connect(t *testing.T, server, client *tls.Config, serve func(*handshake.Conn) error) error {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer far.Close()
	running.Go(func() {
		defer near.Close()
		c := tls.Client(near, client)
		_, _ = c.Write(make([]byte, sentBytes))
		_, _ = io.Copy(io.Discard, c) // receives the ticket
	})
	c := handshake.NewLimiter().Server(far, server)
	if err := c.Handshake(); err != nil {
		return err
	}
	return serve(c)
}

// configs returns both sides for a client that appends n certificates, each with a long name.
func configs(t *testing.T, n, nameBytes int) (server, client *tls.Config) {
	t.Helper()
	own := handshaketest.Certificate(t)
	form, err := x509.ParseCertificate(own.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	form.DNSNames = []string{strings.Repeat("a", nameBytes)}
	der, err := x509.CreateCertificate(rand.Reader, form, form, form.PublicKey, own.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	own.Certificate = append(own.Certificate, slices.Repeat([][]byte{der}, n)...)
	return &tls.Config{Certificates: []tls.Certificate{handshaketest.Certificate(t)}, ClientAuth: tls.RequireAnyClientCert},
		&tls.Config{Certificates: []tls.Certificate{own}, ServerName: "a", InsecureSkipVerify: true, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
}

// Go's client sends a post-quantum key share. A chain that is too long for a ticket still connects.
func TestClientsWithChainsAndTicketsPass(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for certificates, resumes := range map[int]bool{3: true, 10: false} {
			server, client := configs(t, certificates, 1500)
			client.MaxVersion = version
			for _, want := range []bool{false, resumes} {
				err := connect(t, server, client, func(c *handshake.Conn) error {
					state := c.ConnectionState()
					if names := len(state.PeerCertificates[1].DNSNames); state.DidResume != want || names > 0 {
						t.Errorf("version %x: resumed is %v, want %v; %d parsed names stay", version, state.DidResume, want, names)
					}
					_, err := io.CopyN(io.Discard, c, sentBytes)
					return err
				})
				if err != nil {
					t.Errorf("version %x, %d certificates: %v", version, certificates, err)
				}
			}
		}
	}
}

func TestClientsThatFillMemoryAreRefused(t *testing.T) {
	for want, tt := range map[string]struct{ certificates, nameBytes, protocols int }{
		"ALPN names":    {0, 1, 1000},
		"shorter chain": {1, 40_000, 0},
		"its own chain": {20, 1, 0},
		"without data":  {0, 1, 0},
	} {
		server, client := configs(t, tt.certificates, tt.nameBytes)
		client.NextProtos = slices.Repeat([]string{"a"}, tt.protocols)
		err := connect(t, server, client, func(c *handshake.Conn) error {
			// TLS consumes records and c returns no data, as during a long handshake message.
			_, err := io.CopyN(io.Discard, c.Conn, sentBytes)
			return err
		})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
