package peer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"tidewater/internal/loop"
)

const (
	dialTimeout = time.Second
	// helloTimeoutDefault bounds the TLS handshake and the hellos: several round trips around the
	// world.
	helloTimeoutDefault = 2 * time.Second
	// attemptStale: if the peer shows that it is alive, an attempt to connect that is older than this
	// is replaced by a new one. It may wait for packets that were lost. Once TCP has connected, the
	// attempt goes on: a busy peer would be just as slow in the next handshake.
	attemptStale = 250 * time.Millisecond
	// The wait between attempts doubles from backoffMin to backoffMax, with a jitter of half of it.
	backoffMin = 20 * time.Millisecond
	backoffMax = time.Second
	// shortLife: a connection that ends sooner counts as a failed attempt.
	shortLife = time.Second
)

// errStalled ends a link whose heartbeats are not answered.
var errStalled = errors.New("heartbeats of a connection are not answered")

// link keeps one connection to a peer: it dials again whenever the connection ends.
type link struct {
	p    *peer
	kind linkKind
	// conn is the connection, nil while there is none.
	conn   atomic.Pointer[conn]
	sent   *counters
	kicked chan struct{} // ends a backoff early

	mu      sync.Mutex // guards what follows
	dialing bool
	cancel  context.CancelFunc // of the attempt
	began   time.Time          // of the attempt
	reached bool               // the attempt has a TCP connection
	err     error              // why there is no connection
	logged  string             // the last error that was logged
	changed chan struct{}      // closed at each change; nil while nobody waits
}

func newLink(p *peer, k linkKind) *link {
	l := &link{p: p, kind: k, dialing: true, kicked: make(chan struct{}, 1)}
	l.sent, _ = p.n.countersOf(p.node, k)
	return l
}

// run dials, serves the connection until it ends, and dials again.
func (l *link) run() {
	fails := 0
	for l.p.ctx.Err() == nil {
		c, err := l.dial()
		if err != nil {
			// Only the control link decides whether the peer is up.
			if l.kind == linkControl {
				l.p.unreachable()
			}
			fails++
			l.failed(err)
			l.wait(fails)
			continue
		}
		began := time.Now()
		stop := context.AfterFunc(l.p.ctx, func() { c.close(ErrClosed) })
		err = c.run()
		stop()
		l.lost(err)
		// Back off after a short-lived connection, too. Otherwise a peer that accepts and then closes
		// connections would be dialed in a tight loop.
		if fails++; time.Since(began) >= shortLife {
			fails = 0
		}
		l.wait(fails)
	}
	l.failed(fmt.Errorf("node %d: %w", l.p.node, ErrClosed))
}

// wait waits before the next attempt. After a connection that worked it does not wait, so that the
// end of a peer is noticed at once.
func (l *link) wait(fails int) {
	if fails == 0 {
		return
	}
	d := min(backoffMin<<min(fails, 10), backoffMax)
	timer := time.NewTimer(d/2 + rand.N(d))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-l.kicked:
	case <-l.p.ctx.Done():
	}
}

// kick ends the backoff, and cancels an attempt that is older than attemptStale.
func (l *link) kick() {
	l.mu.Lock()
	if l.cancel != nil && !l.reached && time.Since(l.began) > attemptStale {
		l.cancel()
	}
	l.mu.Unlock()
	loop.Wake(l.kicked)
}

// reset ends the connection, or the attempt to connect.
func (l *link) reset() {
	l.mu.Lock()
	cancel, c := l.cancel, l.conn.Load()
	l.mu.Unlock()
	if cancel != nil {
		cancel()
	}
	if c != nil {
		// Not ErrDown: the peer may have received and processed requests.
		c.close(fmt.Errorf("node %d does not answer, or is not known any more", l.p.node))
	}
	l.kick()
}

// resetOther closes the connection if it leads to a process with a different boot id.
func (l *link) resetOther(boot uint64) {
	if c := l.conn.Load(); c != nil && c.theirs.boot != boot {
		c.close(fmt.Errorf("node %d was started again", l.p.node))
	}
}

func (l *link) notify() {
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

func (l *link) dial() (*conn, error) {
	ctx, cancel := context.WithCancel(l.p.ctx)
	defer cancel()
	l.mu.Lock()
	l.dialing, l.cancel, l.began, l.reached = true, cancel, time.Now(), false
	l.mu.Unlock()
	// Read the address after storing cancel. If it changes from here on, reset cancels this attempt.
	addr := l.p.address()
	c, err := l.p.n.dial(ctx, addr, l.kind, l.p.node, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.reached = true
	})
	if err == nil && l.kind == linkControl {
		l.p.connected(c)
		l.p.n.cfg.Log.Info("connected to broker", "node", l.p.node, "addr", addr, "version", c.version, "tls", c.secure())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel = nil
	if err == nil && ctx.Err() != nil {
		// The attempt was cancelled after it had connected, for example because the address changed. reset
		// reads cancel and conn under l.mu, so it cannot miss both.
		c.close(ctx.Err())
		err = ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("connect to node %d at %s: %w", l.p.node, addr, err)
	}
	l.logged = ""
	l.p.n.handshakeLimiter.reserve(c.nc)
	l.sent.connects.Add(1)
	l.conn.Store(c)
	l.dialing, l.err = false, nil
	l.notify()
	return c, nil
}

// failed records that an attempt failed. It logs each error once.
func (l *link) failed(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dialing, l.err = false, err
	l.notify()
	text := err.Error()
	if l.kind == linkControl && text != l.logged && l.p.ctx.Err() == nil {
		l.logged = text
		l.p.n.cfg.Log.Warn("cannot connect to broker", "node", l.p.node, "error", err)
	}
}

// lost records that the connection ended. The next attempt follows at once.
func (l *link) lost(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn.Store(nil)
	l.dialing, l.err = true, err
	l.notify()
	if l.kind == linkControl && l.p.ctx.Err() == nil {
		l.p.n.cfg.Log.Info("connection to broker ended", "node", l.p.node, "error", err)
	}
}

// get returns the connection. It waits for an attempt that is under way.
func (l *link) get(ctx context.Context) (*conn, error) {
	for {
		l.mu.Lock()
		c := l.conn.Load()
		if c == nil && !l.dialing {
			err := l.err
			l.mu.Unlock()
			return nil, fmt.Errorf("%w: %w", ErrDown, err)
		}
		if c == nil && l.changed == nil {
			l.changed = make(chan struct{})
		}
		changed := l.changed
		l.mu.Unlock()
		if c != nil {
			return c, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", ErrDown, ctx.Err())
		}
	}
}

// dial connects to addr and exchanges hellos. want is the expected node id, -1 for any. It calls
// reached before the handshake.
func (n *Network) dial(ctx context.Context, addr string, link linkKind, want int32, reached func()) (*conn, error) {
	c, err := n.dialAs(ctx, addr, link, want, n.cfg.TLS != nil, reached)
	if !n.cfg.Plaintext || !onlyPlain(err) {
		return c, err
	}
	// While a cluster changes to TLS, some brokers do not use it yet.
	c, plain := n.dialAs(ctx, addr, link, want, false, reached)
	if plain != nil {
		return nil, fmt.Errorf("%w; without TLS: %w", err, plain)
	}
	return c, nil
}

func (n *Network) dialAs(ctx context.Context, addr string, link linkKind, want int32, secure bool, reached func()) (*conn, error) {
	d := net.Dialer{Timeout: dialTimeout, Control: yieldPort}
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	reached()
	// The handshake does not take a context. Closing the socket interrupts it.
	stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
	c, err := n.greet(nc, addr, link, want, secure)
	// ctx ended just as the handshake succeeded, and the socket is being closed.
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = nc.Close()
		return nil, err
	}
	return c, nil
}

// yieldPort allows another broker on this machine to listen on the port of an outgoing connection.
// The system may have chosen the port of a broker that is down.
func yieldPort(_, _ string, c syscall.RawConn) error {
	var set error
	err := c.Control(func(fd uintptr) {
		set = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	})
	return errors.Join(err, set)
}

// greet is the dialer's side of TLS and hellos.
func (n *Network) greet(nc net.Conn, addr string, link linkKind, want int32, secure bool) (*conn, error) {
	if err := nc.SetDeadline(time.Now().Add(n.cfg.helloTimeout)); err != nil {
		return nil, err
	}
	if secure {
		var err error
		if nc, err = n.secureDialed(nc, addr); err != nil {
			return nil, err
		}
	}
	ours := n.hello(link, want)
	if _, err := nc.Write(ours.appendTo(nil)); err != nil {
		return nil, fmt.Errorf("write hello: %w", err)
	}
	theirs, err := readHello(nc)
	if err != nil {
		return nil, err
	}
	if theirs.refusal != 0 {
		return nil, &Error{theirs.refusal, theirs.text}
	}
	version, refusal := agree(&ours, &theirs)
	if refusal == nil && want >= 0 && theirs.node != want {
		refusal = &Error{CodeWrongNode, fmt.Sprintf("node %d is at %s, not node %d", theirs.node, addr, want)}
	}
	if refusal != nil {
		return nil, refusal
	}
	return newConn(n, nc, theirs, version, link, true), nc.SetDeadline(time.Time{})
}
