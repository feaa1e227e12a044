package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/guard"
	"tidewater/internal/limit/handshake"
	"tidewater/internal/observe/loglimit"
)

// Network manages all connections between this broker and other brokers. Its methods are safe for
// concurrent use.
type Network struct {
	cfg      Config
	listener net.Listener
	began    time.Time
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	loops    sync.WaitGroup
	watch    *watch
	// peers is replaced as a whole, because Send reads it for every message.
	peers atomic.Pointer[map[int32]*peer]
	asks  chan struct{} // limits Ask

	handshakeLimiter *handshakeLimiter  // connections that have not authenticated
	handshakes       *handshake.Limiter // of accepted connections
	places           atomic.Int64       // authenticated connections that count against ConnectionsMax
	lines            *loglimit.Lines
	refused          atomic.Int64 // connections that were refused
	stray            atomic.Int64 // Raft messages to brokers that are not peers
	delaysUntil      atomic.Int64 // see ExpectDelays

	handlersMu sync.RWMutex // guards what follows
	calls      map[Method]CallHandler
	streams    map[Method]StreamHandler
	started    bool

	mu       sync.Mutex         // guards what follows
	accepted map[net.Conn]*conn // nil before the hellos
	closed   bool

	countsMu sync.Mutex // guards what follows
	counts   map[countKey]*flow
}

// CallHandler answers a call of broker from. Without TLS, from is only what the caller claims, and
// before the caller knows its cluster it is always so. The handler may keep the request. It runs on
// a goroutine of its own, with the caller's deadline, and must return soon after ctx ends.
type CallHandler func(ctx context.Context, from int32, request []byte) ([]byte, error)

// StreamHandler writes a stream that broker from has requested. A write waits for the reader. The
// stream ends when the handler returns.
type StreamHandler func(ctx context.Context, from int32, request []byte, w io.Writer) error

// Network sends the messages of multiraft.
var _ multiraft.Transport = (*Network)(nil)

// Open listens and starts the loops. There are no peers until SetPeers.
func Open(cfg Config) (*Network, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", cfg.Addr)
	if err != nil {
		return nil, fmt.Errorf("listen for brokers: %w", err)
	}
	n := &Network{cfg: cfg, listener: listener, began: time.Now(), watch: newWatch(),
		calls: map[Method]CallHandler{}, streams: map[Method]StreamHandler{},
		asks:     make(chan struct{}, cfg.CallsMax),
		accepted: map[net.Conn]*conn{}, counts: map[countKey]*flow{}, handshakeLimiter: newHandshakeLimiter(cfg.UnknownMax),
		handshakes: handshake.NewLimiter(), lines: loglimit.New(cfg.Log, time.Now)}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.peers.Store(&map[int32]*peer{})
	if addr, ok := listener.Addr().(*net.TCPAddr); cfg.TLS == nil && ok && !addr.IP.IsLoopback() {
		cfg.Log.Warn("connections between brokers are neither encrypted nor authenticated", "addr", addr.String())
	}
	if cfg.Plaintext {
		cfg.Log.Warn("connections between brokers may do without TLS: whoever reaches this address can read and change everything; "+
			"remove rpc-allow-plaintext when all brokers have certificates", "addr", listener.Addr().String())
	}
	n.loops.Go(n.acceptLoop)
	n.loops.Go(n.clockLoop)
	n.loops.Go(func() { n.watch.run(n.ctx) })
	return n, nil
}

// Addr returns the address on which it listens, with the actual port.
func (n *Network) Addr() net.Addr { return n.listener.Addr() }

// Close ends all connections and the contexts of handlers, and waits for all loops and handlers. It
// does not call watchers.
func (n *Network) Close() error {
	// Set closed first: SetPeers and askConn check it under the lock before they start goroutines.
	n.mu.Lock()
	already := n.closed
	n.closed = true
	n.mu.Unlock()
	if already {
		return nil
	}
	n.cancel()
	err := n.listener.Close()
	// Connections that are still in the handshake do not watch n.ctx, so close their sockets.
	n.mu.Lock()
	for nc := range n.accepted {
		_ = nc.Close()
	}
	n.mu.Unlock()
	n.loops.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// now returns the time since Open in nanoseconds, from 1 on.
func (n *Network) now() int64 { return int64(time.Since(n.began)) + 1 }

func (n *Network) peer(node int32) *peer { return (*n.peers.Load())[node] }

func (n *Network) hello(link linkKind, want int32) hello {
	return hello{newest: versionNewest, oldest: versionOldest, link: link, cluster: n.cfg.ClusterID(),
		node: n.cfg.Node, want: want, boot: n.cfg.Boot}
}

// SetPeers sets the addresses of all brokers, host:port by node id. They may include this broker. A
// peer that is missing from addrs is disconnected, and down. If the address of a peer has changed,
// it is disconnected, and dialed at the new one.
func (n *Network) SetPeers(addrs map[int32]string) {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return
	}
	old := *n.peers.Load()
	next := make(map[int32]*peer, len(addrs))
	var removed, added []*peer
	for node, addr := range addrs {
		if node == n.cfg.Node {
			continue
		}
		p := old[node]
		if p == nil {
			p = newPeer(n, node, addr)
			added = append(added, p)
		}
		next[node] = p
	}
	for node, p := range old {
		if next[node] == nil {
			removed = append(removed, p)
		}
	}
	n.peers.Store(&next)
	// Start them under the lock, so that Close either waits for the loops or prevents them.
	for _, p := range added {
		p.start()
	}
	n.mu.Unlock()
	for _, p := range removed {
		p.remove()
	}
	for node, p := range next {
		p.setAddr(addrs[node])
	}
}

// Send implements multiraft.Transport. It encodes the messages, except the bytes of entries, to
// which it keeps references. These must not change. Messages to brokers without a connection, or
// with a full queue, are dropped and counted.
func (n *Network) Send(messages []multiraft.Message) {
	peers := *n.peers.Load()
	for i := range messages {
		m := &messages[i]
		p := peers[m.Node]
		if p == nil || !travels(m.Type) {
			n.stray.Add(1)
			continue
		}
		l := p.links[linkOf(m.Type)]
		c := l.conn.Load()
		if c == nil || !fits(m, n.cfg.FrameBytesMax) || !c.out.message(m) {
			l.sent.dropped.Add(1)
		}
	}
	// Wake the writers after all messages are queued, so that few writes are needed.
	for _, p := range peers {
		for _, l := range p.links[:linkRequest] {
			if c := l.conn.Load(); c != nil {
				c.out.flush()
			}
		}
	}
}

// linkOf sends all MsgApp of a group on the same link, in order. If an empty one overtook another,
// the follower would refuse it as a gap, and Raft would stop to probe.
func linkOf(t raftpb.MessageType) linkKind {
	if t == raftpb.MsgApp || t == raftpb.MsgSnap {
		return linkAppend
	}
	return linkControl
}

// Handle sets the handler for the calls of a method. A method has one handler.
func (n *Network) Handle(m Method, h CallHandler) {
	n.handlersMu.Lock()
	defer n.handlersMu.Unlock()
	n.calls[m] = h
}

// HandleGuarded is Handle for calls that carry a user's request. A panic fails only the call, as it
// does in an HTTP server. Package guard says which handlers must not use it.
func (n *Network) HandleGuarded(m Method, h CallHandler) {
	n.Handle(m, func(ctx context.Context, from int32, request []byte) (body []byte, err error) {
		err = guard.Call(func() (err error) { body, err = h(ctx, from, request); return err })
		if panicked, ok := errors.AsType[*guard.PanicError](err); ok {
			n.cfg.Log.Error("call of a broker failed", "node", from, "method", m, "error", err, "stack", string(panicked.Stack))
		}
		return body, err
	})
}

// HandleStream sets the handler for the streams of a method.
func (n *Network) HandleStream(m Method, h StreamHandler) {
	n.handlersMu.Lock()
	defer n.handlersMu.Unlock()
	n.streams[m] = h
}

// Started says that all handlers are set. Until then, a method without one is answered with ErrBusy
// and not with ErrUnknownMethod, which says that this broker's build or role lacks the method.
func (n *Network) Started() {
	n.handlersMu.Lock()
	defer n.handlersMu.Unlock()
	n.started = true
}

func (n *Network) handlerOf(m Method) (_ CallHandler, _ StreamHandler, started bool) {
	n.handlersMu.RLock()
	defer n.handlersMu.RUnlock()
	return n.calls[m], n.streams[m], n.started
}

// Call sends a request to a peer, and waits for the answer until ctx ends. Errors: ErrDown (nothing
// was sent), ErrLost (it may have been done), *Error (that of the handler, or ErrBusy,
// ErrUnknownMethod, ErrTooLarge), and that of ctx. It does not retry. The request must not change
// until Call returns.
func (n *Network) Call(ctx context.Context, node int32, m Method, request []byte) ([]byte, error) {
	c, err := n.requestConn(ctx, node)
	if err != nil {
		return nil, err
	}
	answer, err := c.call(ctx, m, request)
	if err != nil {
		return nil, fmt.Errorf("call method %d of node %d: %w", m, node, err)
	}
	return answer, nil
}

// Stream requests a stream from a peer. The caller must close the reader. It returns io.EOF when
// the handler is done, or an error as Call does. The stream also ends with ctx.
func (n *Network) Stream(ctx context.Context, node int32, m Method, request []byte) (io.ReadCloser, error) {
	c, err := n.requestConn(ctx, node)
	if err != nil {
		return nil, err
	}
	s, err := c.stream(ctx, m, request)
	if err != nil {
		return nil, fmt.Errorf("open stream of method %d of node %d: %w", m, node, err)
	}
	return s, nil
}

func (n *Network) requestConn(ctx context.Context, node int32) (*conn, error) {
	if n.ctx.Err() != nil {
		return nil, ErrClosed
	}
	p := n.peer(node)
	if p == nil {
		return nil, fmt.Errorf("%w: node %d is not known", ErrDown, node)
	}
	return p.links[linkRequest].get(ctx)
}

// Ask is Call to the broker at an address, over a connection of its own. It is for the time before
// ids are known. ErrWrongCluster and ErrVersion report that an incompatible broker listens there.
func (n *Network) Ask(ctx context.Context, addr string, m Method, request []byte) ([]byte, error) {
	select {
	case n.asks <- struct{}{}:
		defer func() { <-n.asks }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrBusy, ctx.Err())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := n.askConn(ctx, addr)
	if err != nil {
		return nil, err
	}
	defer c.close(ErrClosed)
	answer, err := c.call(ctx, m, request)
	if err != nil {
		return nil, fmt.Errorf("ask method %d at %s: %w", m, addr, err)
	}
	return answer, nil
}

// askConn dials addr and starts the connection's loops.
func (n *Network) askConn(ctx context.Context, addr string) (*conn, error) {
	type dialed struct {
		c   *conn
		err error
	}
	got := make(chan dialed, 1)
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return nil, ErrClosed
	}
	// Start it under the lock, so that Close either waits for the loop or prevents it.
	n.loops.Go(func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(n.ctx, cancel)()
		c, err := n.dial(ctx, addr, linkAsk, -1, func() {})
		got <- dialed{c, err}
		if err == nil {
			_ = c.run() // the caller sees how it ended
		}
	})
	n.mu.Unlock()
	d := <-got
	if d.err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, d.err)
	}
	return d.c, nil
}

// Up returns the boot id of a peer, and whether heartbeats work in both directions.
func (n *Network) Up(node int32) (boot uint64, ok bool) {
	if p := n.peer(node); p != nil {
		return p.isUp()
	}
	return 0, false
}

// Answers reports whether a peer has answered a heartbeat that was sent less than within ago, and
// has not reported since that it does not hear this broker.
func (n *Network) Answers(node int32, within time.Duration) bool {
	p := n.peer(node)
	if p == nil {
		return false
	}
	at := p.answered.Load()
	return at > 0 && n.now()-at < int64(within)
}

// RoundTrip returns how long a peer takes to answer a heartbeat, averaged over the last few, or 0
// if it has not answered any.
func (n *Network) RoundTrip(node int32) time.Duration {
	if p := n.peer(node); p != nil {
		return time.Duration(p.rtt.Load())
	}
	return 0
}

// ExpectDelays reports that brokers are overloaded. For about a minute, a peer can then be silent
// for four times as long as usual before it is down. It takes no lock.
func (n *Network) ExpectDelays() { n.delaysUntil.Store(n.now() + int64(time.Second)) }

// Watch calls fn when a peer goes up or down, first for those that are up. There is one call at a
// time, in order. A process that was restarted is first down with its old boot id, and then up with
// its new one. fn must not block.
func (n *Network) Watch(fn func(node int32, boot uint64, up bool)) { n.watch.add(fn) }

// clockLoop sends heartbeats.
func (n *Network) clockLoop() {
	ticker := time.NewTicker(n.cfg.HeartbeatEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			for _, p := range *n.peers.Load() {
				p.tick()
			}
			n.lines.Report()
		case <-n.ctx.Done():
			return
		}
	}
}
