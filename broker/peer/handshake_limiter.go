package peer

import (
	"errors"
	"net"
	"net/netip"
	"sync"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/connlimit"
)

const (
	// UnknownMaxDefault bounds accepted connections that have not authenticated yet. Each costs some
	// ten kilobytes.
	UnknownMaxDefault = 256
	// brokerAddressesMax limits the addresses for which places are reserved.
	brokerAddressesMax = 1 << 10
)

var errCrowd = errors.New("too many connections have not authenticated")

// handshakeLimiter tracks the accepted connections that have not authenticated yet. At the limit, a
// new connection closes an older one. A broker authenticates within milliseconds. So clients that
// hold connections open cannot keep brokers out.
//
// Half of the places are reserved for the addresses of known brokers.
type handshakeLimiter struct {
	limit *connlimit.Limit

	mu      sync.Mutex // guards brokers
	brokers map[netip.Prefix]struct{}
}

// pendingConn is a connection that has not authenticated yet.
type pendingConn struct {
	nc      net.Conn
	place   *connlimit.Conn
	counted bool // against ConnectionsMax; only the connection's own loop uses it
}

func newHandshakeLimiter(most int) *handshakeLimiter {
	strangers := (most + 1) / 2
	return &handshakeLimiter{limit: connlimit.New(connlimit.Config{Max: most, Strangers: strangers, Trusted: most - strangers}),
		brokers: map[netip.Prefix]struct{}{}}
}

// enter adds a connection, and may evict another one to make space. The evicted connection learns
// this from the result of place.Leave.
func (e *handshakeLimiter) enter(nc net.Conn) *pendingConn {
	class := connlimit.Stranger
	if e.known(clientOf(nc)) {
		class = connlimit.Trusted
	}
	return &pendingConn{nc: nc, place: e.limit.Enter(nc, class)}
}

// reserve reserves places for the address at the other end, which belongs to a known broker.
func (e *handshakeLimiter) reserve(nc net.Conn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.brokers) < brokerAddressesMax {
		e.brokers[clientOf(nc)] = struct{}{}
	}
}

func (e *handshakeLimiter) known(from netip.Prefix) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, ok := e.brokers[from]
	return ok
}

// clientOf returns the client at the other end: an IPv4 address, or an IPv6 network.
func clientOf(nc net.Conn) netip.Prefix {
	return clientnet.Of(clientnet.Addr(nc.RemoteAddr().String()))
}
