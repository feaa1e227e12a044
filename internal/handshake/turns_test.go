package handshake_test

import (
	"crypto/tls"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"testing"
	"time"

	"tidewater/internal/handshake"
	"tidewater/internal/handshake/handshaketest"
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
// last, does not wait behind them.
func TestGreedyClientDelaysNobody(t *testing.T) {
	// Two cores have one turn, so handshakes reach the gate in the order of their turns.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	turns, cert := handshake.NewTurns(), handshaketest.Certificate(t)
	gate := handshaketest.Guard(&cert)
	var all sync.WaitGroup
	shake := func(from string) (done chan error) {
		near, far := net.Pipe()
		done = make(chan error, 1)
		all.Go(func() {
			c := turns.Begin(addressConn{far, from})
			if err := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true}).Handshake(); err != nil {
				t.Errorf("server: %v", err)
			}
			c.End()
			c.End() // does nothing
		})
		all.Go(func() { done <- tls.Client(near, &tls.Config{InsecureSkipVerify: true}).Handshake() })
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
	other := shake("10.0.0.2:1")
	waiting(greedy + 1)
	gate.Let(turns.Max() + 2)
	// A handshake takes a turn for each read, and the greedy client gets one in between. So a few more
	// signatures may be needed. Without fair turns, the other client needs all of them.
	for extra := 0; extra < greedy/2 && len(other) == 0; extra++ {
		for end := time.Now().Add(time.Second); len(other) == 0 && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
		if len(other) == 0 {
			gate.Let(1)
		}
	}
	select {
	case err := <-other:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(testwait.Max):
		t.Error("another client waits behind all handshakes of the first")
	}
	gate.Open()
	all.Wait()
}
