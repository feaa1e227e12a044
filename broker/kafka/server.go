package kafka

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
	"tidewater/security/quota"
)

// Server serves Kafka clients. Open starts it, and Close stops it.
type Server struct {
	cfg         Config
	log         *slog.Logger
	listening   []boundListener // fixed after Open
	apis        map[int16]*api  // fixed after Open
	limits      limits          // of memory
	conns       *connections
	leaders     *leaders
	sessions    *fetchSessions
	producerIDs *producerIDs
	ledger      quota.Ledger
	throttled   throttledConsumers
	counters    counters
	lines       *loglimit.Lines

	// searches limits how many requests search logs by time at once.
	searches       *fair.Capped
	helpers        *fair.Limit                        // see withHelpers
	awaitProcessor func(context.Context, fair.Client) // fair.Processors.Admit

	draining context.Context // ended by Close: no new request is read
	drain    context.CancelFunc
	cutting  context.Context // ended when the time of Close is up: all waits end
	cut      context.CancelFunc
	loops    sync.WaitGroup // the accept loops, and two for each connection
}

// Open listens on all addresses, and serves until Close. If a port is in use, the error wraps
// syscall.EADDRINUSE and names the address.
func Open(cfg Config) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	s := newServer(cfg)
	if err := s.listen(); err != nil {
		return nil, err
	}
	if cfg.Listening != nil {
		if err := cfg.Listening(s.Addrs()); err != nil {
			return nil, errors.Join(err, s.closeSockets())
		}
	}
	for _, l := range s.listening {
		s.loops.Go(func() { s.acceptLoop(l) })
	}
	return s, nil
}

// newServer returns a server that does not listen yet.
func newServer(cfg Config) *Server {
	s := &Server{
		cfg: cfg, log: cfg.Log,
		leaders:     newLeaders(&cfg),
		searches:    fair.NewTurns(searchesMax, searchesMax*3/4),
		helpers:     fair.New(fair.Config{Max: helpersMax}),
		sessions:    newFetchSessions(cfg.FetchSessionsMax, cfg.FetchSessionPartitionsMax),
		producerIDs: newProducerIDs(),
		lines:       cfg.Lines,
	}
	s.sessions.exhausted = cfg.Memory.Exhausted
	s.limits = newLimits(&s.cfg, func() { s.conns.closeStalled(time.Now()) })
	s.conns = newConnections(&s.cfg, &s.limits, &s.counters)
	s.awaitProcessor = fair.NewProcessors(s.conns.served).Admit
	cfg.Memory.OnOverload(s.conns.shed)
	cfg.Memory.OnFragmented(s.sessions.defragment)
	s.apis = s.apiTable()
	s.draining, s.drain = context.WithCancel(context.Background())
	s.cutting, s.cut = context.WithCancel(context.Background())
	return s
}

// Close reads no further requests, answers those in flight until ctx ends, and then closes all
// connections. It returns when all loops have ended.
func (s *Server) Close(ctx context.Context) error {
	s.drain()
	err := s.closeSockets()
	done := make(chan struct{})
	go func() { s.loops.Wait(); close(done) }()
	select {
	case <-done:
	case <-ctx.Done():
		s.cutAll()
		<-done
	}
	return err
}

// cutAll closes all connections, and ends their waits.
func (s *Server) cutAll() {
	s.cut()
	s.conns.closeAll()
}

// acceptLoop accepts connections. If that fails, for example because there are too many open files,
// it tries again after a pause that grows.
func (s *Server) acceptLoop(l boundListener) {
	pause := time.Duration(0)
	for {
		nc, err := l.socket.Accept()
		if err == nil {
			pause = 0
			s.admit(l.Listener, nc)
			continue
		}
		if s.draining.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		s.log.Warn("failed to accept a client connection", "error", err, "pause", pause)
		if loop.Sleep(s.draining, pause) != nil {
			return
		}
	}
}

// admit starts the loops of a connection, or closes it if a limit is reached.
func (s *Server) admit(l *Listener, nc net.Conn) {
	s.counters.accepted.Add(1)
	ip := clientIP(nc)
	if l.TLS != nil {
		nc = s.cfg.Handshakes.Server(nc, l.TLS)
	}
	c := newConn(s, nc, ip)
	c.via = l
	live := c.serve
	if wait := s.tooSoon(c); wait > 0 {
		live = func() { c.turnAway(wait) }
	}
	s.conns.mu.Lock()
	draining := s.draining.Err() != nil
	full := !draining && !s.conns.enter(c)
	if !draining && !full {
		s.counters.connections.Add(1)
		s.loops.Go(live)
	}
	s.conns.mu.Unlock()
	if full {
		s.counters.refused.Add(1)
		s.lines.WarnOnce(ip, "connection limit reached; closing new connections of clients that have many",
			"limit", s.cfg.ConnectionsMax, "limit_per_ip", s.cfg.ConnectionsPerIPMax, "memory_exhausted", s.cfg.Memory.Exhausted())
	}
	switch {
	case full:
		c.cut()
	case draining:
		c.leave()
	}
}

func clientIP(nc net.Conn) netip.Addr {
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}
