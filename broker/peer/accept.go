package peer

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"tidewater/internal/loop"
)

// acceptLoop accepts connections until Close. If that fails, for example because there are too many
// open files, it tries again after a pause that grows.
func (n *Network) acceptLoop() {
	pause := time.Duration(0)
	for {
		nc, err := n.listener.Accept()
		if err == nil {
			pause = 0
			n.admit(nc)
			continue
		}
		if n.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		n.cfg.Log.Warn("failed to accept a connection from a broker", "error", err, "pause", pause)
		if loop.Sleep(n.ctx, pause) != nil {
			return
		}
	}
}

// admit starts the loops of a connection. If too many have not authenticated yet, it closes an
// older one.
func (n *Network) admit(nc net.Conn) {
	v := n.handshakeLimiter.enter(nc)
	n.loops.Go(func() { n.serve(v) })
}

// serve runs an accepted connection until it ends.
func (n *Network) serve(v *pendingConn) {
	nc := v.nc
	// Track the connection before the handshake, so that Close can interrupt the handshake.
	n.track(nc, nil)
	defer n.untrack(nc)
	c, err := n.welcome(v)
	defer func() {
		if v.counted {
			n.places.Add(-1)
		}
	}()
	// An evicted connection fails with an I/O error. Report the eviction instead.
	if evicted := v.place.Leave(); evicted && err != nil {
		err = errCrowd
	}
	if err != nil {
		if n.ctx.Err() == nil {
			n.refused.Add(1)
			n.blame(nc, err)
		}
		_ = nc.Close()
		return
	}
	n.track(nc, c)
	if p := n.peer(c.theirs.node); p != nil && c.link != linkAsk {
		// Without TLS, anyone can claim the node id of a peer, so only TLS earns reserved places.
		if c.secure() {
			n.handshakeLimiter.reserve(nc)
		}
		p.seen(c.theirs.boot)
	}
	_ = c.run() // the dialer logs how its connection ended
}

// welcome is the acceptor's side of TLS and hellos.
func (n *Network) welcome(v *pendingConn) (*conn, error) {
	if err := v.nc.SetDeadline(time.Now().Add(n.cfg.helloTimeout)); err != nil {
		return nil, err
	}
	// TLS and plaintext share the port. The first byte shows which one the dialer uses, and peekedConn
	// returns that byte again to the next reader.
	begun := &peekedConn{Conn: v.nc, first: make([]byte, 1)}
	if _, err := io.ReadFull(v.nc, begun.first); err != nil {
		if op := (*net.OpError)(nil); errors.As(err, &op) {
			err = op.Err // without the port, so that the log line is the same for all connections
		}
		return nil, fmt.Errorf("it sent nothing: %w", err)
	}
	v.place.SetBusy(true) // the longest silent ones are closed first
	nc, in := v.nc, io.Reader(begun)
	var stranger error
	switch secure := begun.first[0] == tlsHandshake; {
	case secure && n.cfg.TLS == nil:
		return nil, n.answerTLS(begun)
	case secure:
		tc := n.handshakes.Server(begun, n.cfg.TLS().Server)
		if err := tc.Handshake(); err != nil {
			return nil, fmt.Errorf("%w: %w", errTLS, err)
		}
		nc = tc
		if stranger = n.checkDialer(tc.Conn); stranger == nil {
			nc = tc.Unlimited()
		}
		in = nc
	case n.cfg.TLS != nil && !n.cfg.Plaintext:
		stranger = errPlaintext
	}
	// Read the hello even from a dialer that will be refused, so that the refusal can be sent as the
	// answer to it.
	theirs, err := readHello(in)
	if err != nil {
		return nil, err
	}
	if stranger != nil {
		// The answer has the reason, and nothing about this broker.
		no := hello{newest: versionNewest, oldest: versionOldest, link: theirs.link, node: -1, refusal: CodeNotBroker, text: stranger.Error()}
		_, err := nc.Write(no.appendTo(nil))
		return nil, errors.Join(fmt.Errorf("node %d: %w", theirs.node, stranger), err)
	}
	version, err := n.answerHello(nc, &theirs, v)
	if err != nil {
		return nil, err
	}
	return newConn(n, nc, theirs, version, theirs.link, false), nc.SetDeadline(time.Time{})
}

// answerHello answers a broker's hello. It refuses the connection if the two cannot work together.
func (n *Network) answerHello(nc net.Conn, theirs *hello, v *pendingConn) (version uint16, err error) {
	ours := n.hello(theirs.link, -1)
	version, refusal := agree(&ours, theirs)
	// place comes last, so that a connection that is refused for another reason is not counted.
	switch {
	case refusal != nil:
	case theirs.want >= 0 && theirs.want != n.cfg.Node:
		refusal = &Error{CodeWrongNode, fmt.Sprintf("this is node %d, not node %d", n.cfg.Node, theirs.want)}
	case theirs.node == n.cfg.Node && theirs.link != linkAsk:
		refusal = &Error{CodeWrongNode, fmt.Sprintf("two brokers call themselves node %d", n.cfg.Node)}
	case theirs.node < 0 || theirs.boot == 0:
		refusal = &Error{CodeWrongNode, fmt.Sprintf("node id %d with boot id %d", theirs.node, theirs.boot)}
	case theirs.link > linkAsk:
		refusal = &Error{CodeVersion, fmt.Sprintf("connection is for link %d, which is not known", theirs.link)}
	case !n.place(theirs, v):
		refusal = &Error{CodeBusy, fmt.Sprintf("there are %d connections already", n.cfg.ConnectionsMax)}
	}
	if refusal != nil {
		ours.refusal, ours.text = refusal.Code, refusal.Text
	}
	if _, err := nc.Write(ours.appendTo(nil)); err != nil {
		return 0, fmt.Errorf("write hello: %w", err)
	}
	if refusal != nil {
		return 0, fmt.Errorf("node %d: %w", theirs.node, refusal)
	}
	return version, nil
}

// place counts a connection against ConnectionsMax, and reports whether it is within the limit. The
// links of a known broker are never refused. There is one connection for each at most, so no other
// client can keep such a broker out.
func (n *Network) place(theirs *hello, v *pendingConn) bool {
	if theirs.link != linkAsk && n.peer(theirs.node) != nil {
		return true
	}
	// Count the connection even if it is over the limit. serve subtracts it in both cases.
	v.counted = true
	return n.places.Add(1) <= int64(n.cfg.ConnectionsMax)
}

// track records an accepted connection; c is set once hellos were exchanged. A broker has one
// connection for each link, so a newer one replaces the older.
func (n *Network) track(nc net.Conn, c *conn) {
	n.mu.Lock()
	var old []*conn
	for _, o := range n.accepted {
		if c != nil && o != nil && o.theirs.node == c.theirs.node && o.link == c.link && c.link != linkAsk {
			old = append(old, o)
		}
	}
	n.accepted[nc] = c
	// Close cancels n.ctx before it closes the accepted connections. So either Close finds this
	// connection in the map, or this check finds the context cancelled.
	closing := n.ctx.Err() != nil
	n.mu.Unlock()
	for _, o := range old {
		o.close(errors.New("replaced by a newer connection"))
	}
	if closing {
		_ = nc.Close()
	}
}

func (n *Network) untrack(nc net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.accepted, nc)
}
