package peer

import (
	"context"
	"sync"
	"sync/atomic"
)

// peer is another broker: the links to it, and its state according to the heartbeats.
type peer struct {
	n      *Network
	node   int32
	ctx    context.Context // ends when the peer is removed
	cancel context.CancelFunc
	links  [links]*link
	rtt    atomic.Int64 // nanoseconds, smoothed; 0 before the first
	// answered is the send time of the newest ping that the peer has answered with hears set. It is 0
	// if a later heartbeat had hears unset.
	answered atomic.Int64

	mu              sync.Mutex // guards what follows
	addr            string
	failureDetector failureDetector
	up              bool
	gaveUp          int64 // when the peer last went down
	resetDue        bool  // the peer is down, and still has the connections from before
	removed         bool
	linksAt         int64 // when the append and request links had their last ping
}

func newPeer(n *Network, node int32, addr string) *peer {
	p := &peer{n: n, node: node, addr: addr, failureDetector: newFailureDetector(int64(n.cfg.down())), linksAt: n.now()}
	p.ctx, p.cancel = context.WithCancel(n.ctx)
	for k := range p.links {
		p.links[k] = newLink(p, linkKind(k))
	}
	return p
}

// start starts the loops of the links.
func (p *peer) start() {
	for _, l := range p.links {
		p.n.loops.Go(l.run)
	}
}

// remove ends the links. Their loops end on their own.
func (p *peer) remove() {
	p.mu.Lock()
	p.removed = true
	if p.up {
		p.up = false
		p.n.watch.push(event{node: p.node, boot: p.failureDetector.boot})
	}
	p.mu.Unlock()
	p.cancel()
	p.reset()
}

// reset ends all connections, and all attempts to connect.
func (p *peer) reset() {
	for _, l := range p.links {
		l.reset()
	}
}

func (p *peer) setAddr(addr string) {
	p.mu.Lock()
	changed := p.addr != addr
	p.addr = addr
	p.mu.Unlock()
	if changed {
		p.reset()
	}
}

func (p *peer) address() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.addr
}

// connected records a new control connection.
func (p *peer) connected(c *conn) {
	p.mu.Lock()
	// The peer has restarted. Report the old process as down before pulse forgets its boot id.
	if p.up && p.failureDetector.boot != c.theirs.boot {
		p.up = false
		p.n.watch.push(event{node: p.node, boot: p.failureDetector.boot})
	}
	p.failureDetector.connect(c.theirs.boot)
	p.mu.Unlock()
	p.ping(c)
}

// unreachable notes that an attempt to open the control connection failed.
func (p *peer) unreachable() {
	p.mu.Lock()
	p.failureDetector.fail()
	silent := p.judge()
	p.mu.Unlock()
	// reset takes link.mu, which comes before peer.mu in the lock order.
	if silent {
		p.reset()
	}
}

// seen records that the peer has dialed this broker, and ends the backoff of its links. If the peer
// was restarted, seen closes the connections to the old process.
func (p *peer) seen(boot uint64) {
	p.mu.Lock()
	restarted := p.failureDetector.boot != 0 && p.failureDetector.boot != boot
	p.mu.Unlock()
	for _, l := range p.links {
		if restarted {
			l.resetOther(boot)
		}
		l.kick()
	}
}

// beat handles a heartbeat on a control connection.
func (p *peer) beat(c *conn, k kind, b beat) {
	now := p.n.now()
	p.mu.Lock()
	before := p.echoes(now)
	// Only a pong on the dialed connection, from the current process, shows that this broker's pings
	// arrive. A pong from the future cannot be the echo of one of them.
	if k == kindPong && c.dialed && c.theirs.boot == p.failureDetector.boot && int64(b.at) <= now {
		p.failureDetector.echo(int64(b.at), now)
		p.measure(now - int64(b.at))
	}
	// Pings and pongs on both control connections report the other direction.
	p.failureDetector.say(c.theirs.boot, b.now, b.hears, now)
	switch {
	case !b.hears:
		p.answered.Store(0)
	case k == kindPong && c.dialed && c.theirs.boot == p.failureDetector.boot:
		p.answered.Store(min(int64(b.at), now))
	}
	tell := !before && p.echoes(now)
	silent := p.judge()
	p.mu.Unlock()
	if tell {
		// The peer needs this heartbeat to consider this broker up.
		p.ping(c)
	}
	if silent {
		p.reset()
	}
}

// measure changes the smoothed round trip by an eighth of the difference.
func (p *peer) measure(rtt int64) {
	if old := p.rtt.Load(); old > 0 {
		rtt = old + (rtt-old)/8
	}
	p.rtt.Store(max(rtt, 1))
}

// judge recomputes whether the peer is up, and reports a change to the watchers. It returns true if
// the caller must reset the links, at most once each time the peer is down. The caller holds mu.
func (p *peer) judge() (silent bool) {
	now := p.n.now()
	// A wider window alone brings no peer back.
	if up := p.failureDetector.up(now) && !p.removed && p.failureDetector.heard >= p.gaveUp; up != p.up {
		p.up, p.resetDue = up, !up
		if !up {
			p.gaveUp = now
		}
		p.n.watch.push(event{node: p.node, boot: p.failureDetector.boot, up: up})
	}
	// Our connections work while the peer answers on them, even if it does not hear us on its own. If
	// we closed them, two busy brokers would keep interrupting each other.
	if !p.resetDue || p.failureDetector.roundTrip(now) {
		return false
	}
	p.resetDue = false
	return true
}

// echoes reports whether the peer answers our pings, including one sent since it last went down. So
// a peer that this broker considered down, however briefly, must answer a new ping before our
// heartbeats set hears again. This matters because the peer may lead groups whose other replicas
// have elected another leader. The caller holds mu.
func (p *peer) echoes(now int64) bool {
	return p.failureDetector.roundTrip(now) && p.failureDetector.echoed >= p.gaveUp
}

// hears reports whether the process with this boot id answers our pings.
func (p *peer) hears(boot uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failureDetector.boot == boot && p.echoes(p.n.now())
}

func (p *peer) isUp() (uint64, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// p.up can be one tick old, so check the deadlines again.
	return p.failureDetector.boot, p.up && p.failureDetector.up(p.n.now())
}

func (p *peer) ping(c *conn) {
	now := uint64(p.n.now())
	c.out.ping(beat{at: now, now: now, hears: p.hears(c.theirs.boot), cluster: p.n.cfg.ClusterID()})
}

// tick sends heartbeats and updates the state. The clock calls it.
func (p *peer) tick() {
	now := p.n.now()
	p.mu.Lock()
	p.failureDetector.tick(now)
	if now < p.n.delaysUntil.Load() {
		p.failureDetector.expectDelays(now)
	}
	all := now-p.linksAt >= int64(p.n.cfg.linkBeatEvery)
	if all {
		p.linksAt = now
	}
	silent := p.judge()
	p.mu.Unlock()
	if silent {
		// The connections may be dead without an error from TCP. Close them and dial again.
		p.reset()
		return
	}
	for k, l := range p.links {
		c := l.conn.Load()
		if c == nil || k != int(linkControl) && !all {
			continue
		}
		// One connection can hang while the control link works. Dial only that link again; the peer stays
		// up.
		if k != int(linkControl) && now-c.echoedAt.Load() > int64(p.n.cfg.linkStallMax) {
			c.close(errStalled)
			continue
		}
		p.ping(c)
	}
}
