package kafka

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/connlimit"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/handshake"
	"tidewater/internal/observe/loglimit"
)

// connections has the open connections of a server, and limits them by user or address. On
// listeners that require a login, connections have a small limit of their own until they have
// logged in. When that is reached, each new connection closes another one (surplusLogin).
type connections struct {
	served   *fair.Limit // connections that have logged in, or need no login
	pending  *fair.Limit // connections that have not logged in yet
	perIPMax int
	loginMax time.Duration // how long a login may take
	memory   *limits       // each connection has a share of them
	counters *counters
	lines    *loglimit.Lines

	stalledChecked atomic.Int64 // when closeStalled last ran, in nanoseconds

	mu        sync.Mutex
	all       map[*conn]struct{}
	loggingIn []*conn // those with a place in pending, the oldest first
	familiar  *connlimit.Familiar
	expected  map[*conn]*connlimit.Place // of loggingIn, in familiar
	perIP     map[netip.Addr]int
}

const (
	// A part of all connections may be without a login: one in pendingShare.
	pendingShare = 8
	// With those that were closed and have not ended, they may be closingFactor times as many. A closed
	// connection still waits for the check of its password.
	closingFactor = 4
	// silentAfter is how long a client may keep the broker waiting for its login while others wait for
	// a connection.
	silentAfter = time.Second
	// While more than one in queuedShare of the connections without a login wait for a turn at TLS,
	// the address with most of them replaces none.
	queuedShare = 32
	// One in familiarShare of the connections without a login can have a place in connections.familiar.
	familiarShare = 4
	// A login may take loginHalves times Config.HalfTimeout.
	loginHalves = 2
)

// errNoPlace: the client has logged in, and has too many connections.
var errNoPlace = errors.New("too many connections")

func newConnections(cfg *Config, memory *limits, counters *counters) *connections {
	pending := 0
	for i := range cfg.Listeners {
		if cfg.Listeners[i].Logins != nil {
			pending = max(cfg.ConnectionsMax/pendingShare, 1)
		}
	}
	served := max(cfg.ConnectionsMax-pending, 1)
	return &connections{
		served: fair.New(fair.Config{Max: int64(served), Reserve: int64(served / reserveShare),
			Exhausted: cfg.Memory.Exhausted, ExhaustedMax: connlimit.ExhaustedMax}),
		pending:  fair.New(fair.Config{Max: int64(max(pending, 1)), Exhausted: cfg.Memory.Exhausted, ExhaustedMax: connlimit.ExhaustedMax}),
		perIPMax: cfg.ConnectionsPerIPMax,
		loginMax: loginHalves * cfg.HalfTimeout,
		memory:   memory, counters: counters, lines: cfg.Lines,
		familiar: connlimit.NewFamiliar(pending / familiarShare), expected: map[*conn]*connlimit.Place{},
		all: map[*conn]struct{}{}, perIP: map[netip.Addr]int{},
	}
}

// enter counts a new connection. It returns false if the limits are reached. The caller holds mu.
func (cs *connections) enter(c *conn) bool {
	if cs.perIP[c.ip] >= cs.perIPMax {
		return false
	}
	who := c.client()
	c.counted.Store(&limitIdentity{c.who, who})
	cs.served.Join(&c.connShare, who)
	cs.pending.Join(&c.pendingShare, who)
	ok := false
	switch {
	case c.known():
		ok = c.connShare.TryTake(1)
	case c.pendingShare.TryTake(1):
		ok = true
	case cs.replaceLogin(who):
		c.pendingShare.Add(1)
		ok = true
	}
	if !ok {
		c.connShare.Leave()
		c.pendingShare.Leave()
		return false
	}
	cs.all[c] = struct{}{}
	cs.perIP[c.ip]++
	if !c.known() {
		cs.loggingIn = append(cs.loggingIn, c)
		if place := cs.familiar.Take(clientnet.Of(c.ip)); place != nil {
			cs.expected[c] = place
		}
		c.loginEnd = time.AfterFunc(cs.loginMax, c.loginTimedOut)
	}
	c.memory.join(cs.memory, who)
	return true
}

// replaceLogin closes a connection without a login, to make room for a client. The caller holds mu.
func (cs *connections) replaceLogin(who fair.Client) bool {
	c := cs.surplusLogin(who, time.Now())
	if c == nil || int64(len(cs.all))-cs.served.Used() >= closingFactor*cs.pending.Max() {
		return false
	}
	cs.releasePending(c)
	cs.counters.refused.Add(1)
	cs.lines.WarnOnce(c.ip, "too many connections that have not logged in; closing some for new ones", "limit", cs.pending.Max())
	c.evict()
	return true
}

// surplusLogin returns the connection that gives way to a client. The caller holds mu.
func (cs *connections) surplusLogin(who fair.Client, now time.Time) *conn {
	for _, c := range cs.loggingIn {
		if c.silentFor(now) > silentAfter && c.pendingShare.Excessive() {
			return c
		}
	}
	// A client can look busy until its deadline. So the newer half of the places rotates. The older
	// half stays, or no slow login would end while thousands of clients connect. An address that has
	// most of the places replaces only its own connections.
	half := len(cs.loggingIn) / 2
	hasMost := cs.pending.UsedBy(who) > int64(half)
	// If hellos arrive faster than TLS answers them, the rotation would close each connection before
	// its turn, and no login from that address would end. So refuse the new connection, and let the
	// admitted ones finish. A flood still takes nearly all places that become free.
	if hasMost && cs.queuedHandshakes() > len(cs.loggingIn)/queuedShare {
		return nil
	}
	// A flood from many addresses can turn that half over faster than a login ends. So the clients at
	// familiar addresses stay.
	for _, c := range cs.loggingIn[half:] {
		if !cs.expected[c].Held() && (!hasMost || clientnet.Of(c.ip) == clientnet.Of(who.Address)) {
			return c
		}
	}
	return nil
}

// silentFor returns how long the client has kept its login waiting. A wait for a turn at TLS does
// not count.
func (c *conn) silentFor(now time.Time) time.Duration {
	since := c.awaited.Load()
	secure, ok := c.nc.(*handshake.Conn)
	switch {
	case since == 0 || ok && secure.Queued():
		return 0
	case ok:
		since = max(since, secure.LastTurn())
	}
	return time.Duration(now.UnixNano() - since)
}

// queuedHandshakes counts the connections without a login that wait for a turn at TLS. The caller
// holds mu.
func (cs *connections) queuedHandshakes() (n int) {
	for _, c := range cs.loggingIn {
		if secure, ok := c.nc.(*handshake.Conn); ok && secure.Queued() {
			n++
		}
	}
	return n
}

// releasePending frees the place of a connection in pending, if it has one. The caller holds mu.
func (cs *connections) releasePending(c *conn) {
	if i := slices.Index(cs.loggingIn, c); i >= 0 {
		cs.loggingIn = slices.Delete(cs.loggingIn, i, i+1)
		c.pendingShare.Add(-1)
	}
	cs.familiar.Release(cs.expected[c])
	delete(cs.expected, c)
}

func (c *conn) loginTimedOut() {
	c.s.counters.refused.Add(1)
	c.s.lines.WarnOnce(c.ip, "closed a connection that did not log in", "listener", c.via.Name, "timeout", loginHalves*c.s.cfg.HalfTimeout)
	c.socket().Close()
}

// identify counts the connection for its user, as soon as the user is known.
func (c *conn) identify() error {
	if c.who == c.counted.Load().who {
		return nil
	}
	who := c.client()
	c.counted.Store(&limitIdentity{c.who, who})
	c.memory.is(&c.s.limits, who)
	c.connShare.Is(who)
	if !c.known() || c.connShare.Used() > 0 {
		return nil
	}
	if !c.connShare.TryTake(1) {
		c.s.counters.refused.Add(1)
		return fmt.Errorf("%w of %s: the broker serves %d in all (max.connections), and fewer while its memory is exhausted",
			errNoPlace, c.who.Principal, c.s.cfg.ConnectionsMax)
	}
	c.loginEnd.Stop() // if it is too late, the socket is closed
	c.s.conns.loggedIn(c)
	return nil
}

func (cs *connections) loggedIn(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.releasePending(c)
	cs.familiar.LoggedIn(string(c.who.Principal), clientnet.Of(c.ip))
}

// closeAll closes all sockets. The loops of the connections then end.
func (cs *connections) closeAll() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c := range cs.all {
		c.socket().Close() // without the end message of TLS, which could block
	}
}

// exit removes a connection whose loops have ended from all limits.
func (cs *connections) exit(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c.loginEnd != nil {
		c.loginEnd.Stop()
	}
	delete(cs.all, c)
	cs.releasePending(c)
	if cs.perIP[c.ip]--; cs.perIP[c.ip] == 0 {
		delete(cs.perIP, c.ip)
	}
	c.connShare.Leave()
	c.pendingShare.Leave()
	c.memory.leave(cs.memory)
	cs.counters.connections.Add(-1)
}
