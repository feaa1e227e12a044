// Package handshaketest tests that a listener's TLS handshakes take turns.
package handshaketest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/limit/handshake"
	"tidewater/internal/testwait"
)

// Gate is the private key of a server. It holds signatures, the expensive step of each handshake,
// until Let or Open.
type Gate struct {
	crypto.Signer
	signing atomic.Int64
	open    chan struct{}
}

// Sign implements crypto.Signer.
func (g *Gate) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	g.signing.Add(1)
	defer g.signing.Add(-1)
	<-g.open
	return g.Signer.Sign(random, digest, opts)
}

// Let waits for n signatures, and lets them go on.
func (g *Gate) Let(n int) {
	for range n {
		g.open <- struct{}{}
	}
}

// Open lets all signatures go on.
func (g *Gate) Open() { close(g.open) }

// Guard puts a Gate before the key of a certificate.
func Guard(cert *tls.Certificate) *Gate {
	g := &Gate{Signer: cert.PrivateKey.(crypto.Signer), open: make(chan struct{})}
	cert.PrivateKey = g
	return g
}

// Certificate returns a certificate for this machine, signed by itself.
func Certificate(t testing.TB) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	form := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	der, err := x509.CreateCertificate(rand.Reader, form, form, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// TakeTurns connects many clients at once, and checks that the server at addr works on no more than
// turns.Max handshakes at a time, and completes all of them. gate guards its key.
func TakeTurns(t *testing.T, addr string, client *tls.Config, turns *handshake.Limiter, gate *Gate) {
	t.Helper()
	clients := turns.Max() + 10
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			nc, err := tls.Dial("tcp", addr, client)
			if err != nil {
				t.Errorf("a handshake that had to wait: %v", err)
				return
			}
			nc.Close()
		})
	}
	working := func() int { return int(gate.signing.Load()) }
	for end := time.Now().Add(testwait.Max); working()+turns.Waiting() < clients; runtime.Gosched() {
		if time.Now().After(end) {
			t.Errorf("of %d handshakes, the server works on %d, and %d wait", clients, working(), turns.Waiting())
			break
		}
	}
	if n := working(); n > turns.Max() {
		t.Errorf("the server works on %d handshakes at a time, want %d at most", n, turns.Max())
	}
	gate.Open()
	all.Wait()
}
