package handshake_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/handshake"
	"tidewater/internal/limit/handshake/handshaketest"
	"tidewater/internal/testwait"
)

// addressConn is a connection from an address.
type addressConn struct {
	net.Conn
	from string
}

func (c addressConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.from))
}

// A client connects again and again, and many of its handshakes wait. Another client, which comes
// last, has the next turn.
func TestGreedyClientDelaysNobody(t *testing.T) {
	// Two cores have one turn, so handshakes reach the gate in the order of their turns.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, greedyClientDelaysNobody)
}

func greedyClientDelaysNobody(t *testing.T) {
	turns, cert := handshake.NewLimiter(), handshaketest.Certificate(t)
	gate := handshaketest.Guard(&cert)
	var all sync.WaitGroup
	shake := func(from string) (done chan error) {
		near, far := net.Pipe()
		done = make(chan error, 1)
		all.Go(func() {
			c := turns.Server(addressConn{far, from}, &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true})
			if err := c.Handshake(); err != nil {
				t.Errorf("server: %v", err)
			}
		})
		// X25519 keeps the client's hello small. A large one takes several reads, and a turn for each.
		all.Go(func() {
			done <- tls.Client(near, &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}}).Handshake()
		})
		return done
	}
	waiting := func(n int) {
		for end := time.Now().Add(testwait.Max); turns.Waiting() < n; runtime.Gosched() {
			if time.Now().After(end) {
				t.Fatalf("%d handshakes wait, want %d", turns.Waiting(), n)
			}
		}
	}
	const greedy = 20
	for range turns.Max() + greedy {
		shake("10.0.0.1:1")
	}
	waiting(greedy)
	synctest.Wait()
	other := shake("10.0.0.2:1")
	waiting(greedy + 1)
	// Each signature passes only when all handshakes are blocked. Otherwise the greedy client could use
	// up the signatures while the other one is between two of its turns.
	for range turns.Max() + 2 {
		synctest.Wait()
		gate.Let(1)
	}
	synctest.Wait()
	select {
	case err := <-other:
		if err != nil {
			t.Error(err)
		}
	default:
		t.Error("another client waits behind all handshakes of the first")
	}
	gate.Open()
	all.Wait()
}

// A handshake whose context has ended must not wait for a turn, and then use it.
func TestCancelledHandshakeLeavesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns, cert := handshake.NewLimiter(), handshaketest.Certificate(t)
		gate := handshaketest.Guard(&cert)
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for range turns.Max() + 1 {
			near, far := net.Pipe()
			c := turns.Server(addressConn{far, "10.0.0.1:1"}, &tls.Config{Certificates: []tls.Certificate{cert}})
			all.Go(func() { _ = c.HandshakeContext(ctx) })
			all.Go(func() { _ = tls.Client(near, &tls.Config{InsecureSkipVerify: true}).Handshake() })
		}
		synctest.Wait()
		before := turns.Waiting()
		cancel()
		synctest.Wait()
		if before == 0 || turns.Waiting() != 0 {
			t.Errorf("%d handshakes have waited, and %d still do", before, turns.Waiting())
		}
		gate.Open()
		all.Wait()
	})
}
