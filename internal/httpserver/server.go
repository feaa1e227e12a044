package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/guard"
	"tidewater/internal/limit/connlimit"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/handshake"
	"tidewater/internal/limit/memory"
	"tidewater/internal/observe/loglimit"
)

const (
	// headerTimeout is how long a client may take to send a request's header, and idleTimeout how long
	// a connection may be without a request.
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	headerBytes   = 64 << 10

	// connectionsMax leaves files to segments and journals.
	connectionsMax = 1000
	// unfinishedMax also counts closed connections whose goroutines have not ended.
	unfinishedMax = 2 * connectionsMax
	// strangersShare and administratorsShare of the connections are for clients without a login, and
	// for administrators.
	strangersShare      = 8
	administratorsShare = 16
)

// Config describes a Server.
type Config struct {
	Name    string // in errors and log lines
	Setting string // the setting that has the address
	Addr    string
	TLS     *tls.Config // nil serves without TLS
	// Handshakes are the turns of TLS handshakes, which other listeners may share. Nil makes some.
	Handshakes *handshake.Limiter
	Handler    http.Handler
	Log        *slog.Logger
	Lines      *loglimit.Lines // of Log
	// Memory limits the connections of each client while it is exhausted. It may be nil.
	Memory *memory.Budget
	// KeepsSlowRequests makes the last resort count only connections, however long their requests have
	// run. It is for a server whose clients can lose data with a response.
	KeepsSlowRequests bool
	// RequiresLogin is connlimit.Config.RequiresLogin.
	RequiresLogin bool
}

// Server is an HTTP server that listens. Open makes it, Run serves, Close ends it.
type Server struct {
	cfg     Config
	server  *http.Server
	listen  net.Listener // without TLS
	limit   *connlimit.Limit
	headers *fair.Limit                        // the memory of request headers
	open    *fair.Limit                        // counts the connections of each client, until their handlers end
	admit   func(context.Context, fair.Client) // fair.Processors.Admit
}

// Open listens. The error for a port that is in use names the port and the setting to change.
func Open(cfg Config) (*Server, error) {
	l, err := net.Listen("tcp", cfg.Addr)
	if err != nil {
		return nil, fmt.Errorf("listen for %s: %w (choose another with --%s)", cfg.Name, err, cfg.Setting)
	}
	if cfg.Handshakes == nil {
		cfg.Handshakes = handshake.NewLimiter()
	}
	s := &Server{cfg: cfg, listen: l, limit: connlimit.New(connlimit.Config{
		Max: connectionsMax, Strangers: connectionsMax / strangersShare, Trusted: connectionsMax / administratorsShare, Exhausted: cfg.Memory.Exhausted,
		RequiresLogin: cfg.RequiresLogin,
	})}
	cfg.Memory.OnOverload(s.shed)
	s.headers = fair.New(fair.Config{Max: headerMemoryMax, Own: headerMemoryOwn})
	s.open = fair.New(fair.Config{Max: connectionsMax})
	s.admit = fair.NewProcessors(s.open).Admit
	s.server = &http.Server{
		Handler:           s.guarded(checkHeaders(s.inTurns(cfg.Handler))),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    headerBytes,
		ConnContext: func(ctx context.Context, nc net.Conn) context.Context {
			// net/http notices a closed connection only while it reads. A handler with an unread body, or
			// with a further request behind it, would keep waiting and count toward unfinishedMax.
			c := meteredOf(nc).accepted
			ctx, cancel := context.WithCancel(ctx)
			context.AfterFunc(c.life, cancel)
			return context.WithValue(ctx, connKey{}, c)
		},
		ConnState: follow,
		ErrorLog:  slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
	}
	return s, nil
}

// shed is the last resort when the broker's measured memory nears its limit.
func (s *Server) shed() {
	now := time.Now()
	if s.cfg.KeepsSlowRequests {
		now = time.Time{} // no request began before that
	}
	if client, closed := s.limit.Shed(now); closed > 0 {
		s.cfg.Log.Warn("memory is nearly full; closed HTTP connections of the client with the most requests",
			"server", s.cfg.Name, "client", client, "closed", closed)
	}
}

// guarded runs each request on a stack of its own, which an idle connection does not keep. It logs
// the panics of a handler as errors, within the limits of loglimit.Handler. Those of Config.Lines
// would cut the stack. net/http would log a panic only as a debug line.
func (s *Server) guarded(next http.Handler) http.Handler {
	log := slog.New(loglimit.NewHandler(s.cfg.Log.Handler(), time.Now))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p, panicked := errors.AsType[*guard.PanicError](guard.Call(func() error {
			guard.OnNewStack(func() { next.ServeHTTP(w, r) })
			return nil
		}))
		if !panicked {
			return
		}
		if err, _ := p.Value.(error); !errors.Is(err, http.ErrAbortHandler) {
			log.Error("an HTTP request caused a panic; please report it with this stack",
				"server", s.cfg.Name, "client", r.RemoteAddr, "panic", fmt.Sprint(p.Value), "stack", string(p.Stack))
		}
		panic(http.ErrAbortHandler) // net/http closes the connection, and logs nothing
	})
}

// inTurns makes clients take turns while the processors are congested. A login is work, too, so a
// request counts for the last user of its connection, or else for its address.
func (s *Server) inTurns(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(connKey{}).(*conn); ok {
			if !c.awaitProcessor() {
				return
			}
			c.metered.setInTrailer(r.ContentLength < 0)
			if r.Body != http.NoBody {
				body := &bodyInTurns{ReadCloser: r.Body, conn: c, lastTurn: time.Now(), trailer: &r.Trailer, chunked: r.ContentLength < 0}
				r = r.WithContext(r.Context()) // a copy, because net/http needs the type of its own body
				r.Body = body
				defer body.limitRest()
			}
		}
		next.ServeHTTP(w, r)
	})
}

// turnLasts is how long a handler may read its body after a turn. It is Go's time slice.
const turnLasts = 10 * time.Millisecond

// bodyInTurns takes further turns while a body arrives. Otherwise a client could start the work of
// all its requests at once, by sending their last bytes together.
type bodyInTurns struct {
	io.ReadCloser
	conn     *conn
	lastTurn time.Time
	trailer  *http.Header // net/http fills it at the end of the body
	chunked  bool
	ended    atomic.Bool
}

// limitRest follows the handler. net/http then waits for the rest of the body before it answers.
func (b *bodyInTurns) limitRest() {
	if !b.ended.Load() {
		_ = b.conn.SetReadDeadline(time.Now().Add(refusalTimeout)) // fails only if the connection is closed
	}
}

// Read implements io.Reader.
func (b *bodyInTurns) Read(p []byte) (int, error) {
	b.conn.metered.setInTrailer(false)
	n, err := b.ReadCloser.Read(p)
	b.conn.metered.setInTrailer(b.chunked && err != io.EOF)
	if err == io.EOF {
		*b.trailer = nil // see checkHeaders
		b.ended.Store(true)
	}
	if time.Since(b.lastTurn) >= turnLasts {
		if !b.conn.awaitProcessor() {
			return 0, net.ErrClosed
		}
		b.lastTurn = time.Now()
	}
	return n, err
}

// hostSyntax matches a host name or an IP address, with an optional port.
var hostSyntax = regexp.MustCompile(`^([\w.-]*|\[[\w:.%-]+\])(:\d*)?$`)

// hostBytesMax is the longest name in DNS, with a port.
const hostBytesMax = 254 + len(":65535")

// headersMax is the default of Apache and Envoy. A parsed header takes up to 17 times its size, for
// as long as its request runs.
const headersMax = 100

// parametersMax limits the parameters of a query or a small form. Each takes an entry in a map.
const parametersMax = 200

// keptLineBytesMax is the longest request line after which a connection stays open. An idle
// connection of net/http keeps its last method, and with that substring the whole line.
const keptLineBytesMax = 4 << 10

// checkHeaders refuses too many headers or parameters, and a Host header that names no host.
// Handlers repeat that header in links. The check comes first, because a waiting request keeps its
// headers in memory.
func checkHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// net/http makes a map of the names in the header Trailer. No handler reads trailers.
		r.Trailer = nil
		headers := 0
		for _, values := range r.Header {
			headers += len(values)
		}
		if headers > headersMax {
			r.Header = nil // net/http keeps the request until its body has arrived
			w.Header().Set("Connection", "close")
			http.Error(w, fmt.Sprintf("the request has %d headers: send at most %d", headers, headersMax), http.StatusRequestHeaderFieldsTooLarge)
			return
		}
		if _, query, _ := strings.Cut(r.RequestURI, "?"); strings.Count(query, "&") >= parametersMax {
			w.Header().Set("Connection", "close")
			http.Error(w, fmt.Sprintf("the URL has too many parameters: send at most %d", parametersMax), http.StatusRequestURITooLong)
			return
		}
		if len(r.Host) > hostBytesMax || !hostSyntax.MatchString(r.Host) {
			w.Header().Set("Connection", "close") // or net/http waits for the body
			http.Error(w, "the Host header is invalid: send a host name or an IP address, with an optional port", http.StatusBadRequest)
			return
		}
		if c, ok := r.Context().Value(connKey{}).(*conn); ok {
			_ = c.SetDeadline(time.Time{}) // see follow
		}
		if len(r.Method)+len(r.RequestURI) > keptLineBytesMax {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// Name returns Config.Name.
func (s *Server) Name() string { return s.cfg.Name }

// Addr returns the address, with the real port.
func (s *Server) Addr() net.Addr { return s.listen.Addr() }

// Run serves until Close.
func (s *Server) Run() error {
	if err := s.server.Serve(&listener{s.listen, s}); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s: %w", s.cfg.Name, err)
	}
	return nil
}

// Close waits until all requests are answered or ctx ends, and ends the rest.
func (s *Server) Close(ctx context.Context) error {
	if err := s.server.Shutdown(ctx); err != nil {
		return s.server.Close()
	}
	return nil
}

// LoggedIn counts the connection of a request toward a user's share. Some connections are reserved
// for administrators. It can wait for the user's turn at the processors.
func LoggedIn(r *http.Request, user string, administrator bool) {
	if notify, ok := r.Context().Value(loginKey{}).(func(string, bool)); ok {
		notify(user, administrator)
	}
	c, _ := r.Context().Value(connKey{}).(*conn)
	if c == nil {
		return // only tests have requests without a Server
	}
	class := connlimit.User
	if administrator {
		class = connlimit.Trusted
	}
	c.place.Identify(user, class)
	client := fair.Client{Address: c.client.Load().Address, User: user}
	if c.client.Swap(&client).User != user {
		c.counted.Is(client)
		c.awaitProcessor() // or a user would get more turns with each further address
	}
}

// OnLogin returns a context for a request whose LoggedIn passes its arguments to notify.
func OnLogin(ctx context.Context, notify func(user string, administrator bool)) context.Context {
	return context.WithValue(ctx, loginKey{}, notify)
}

// Decoded reports how a handler has understood a request: r has the wildcards of the handler's own
// router, and value is what it has decoded from the body or the query. value is a pointer to a
// struct with JSON tags, a map, url.Values, or nil if the handler has only routed the request. The
// audit log describes the request by these, and does not read it a second time.
func Decoded(r *http.Request, value any) {
	if notify, ok := r.Context().Value(decodedKey{}).(func(*http.Request, any)); ok {
		notify(r, value)
	}
}

// OnDecoded returns a context for a request whose Decoded passes its arguments to notify.
func OnDecoded(ctx context.Context, notify func(r *http.Request, value any)) context.Context {
	return context.WithValue(ctx, decodedKey{}, notify)
}

// decodedKey is the key of the function of OnDecoded in a context.
type decodedKey struct{}

// loginKey is the key of the function of OnLogin in a context.
type loginKey struct{}

// refusalTimeout limits a request that does not reach Config.Handler.
const refusalTimeout = time.Second

// follow notes what a connection does. net/http calls it from the loop of the connection: for the
// first time after the handshake when the header of a request has arrived, or at the end.
func follow(nc net.Conn, state http.ConnState) {
	c := meteredOf(nc)
	c.accepted.place.SetBusy(state == http.StateActive)
	c.setInHeader(state == http.StateNew || state == http.StateIdle)
	if state == http.StateActive {
		// A refused request stays in memory while net/http waits for its body. net/http also answers
		// some requests without a handler. checkHeaders clears this deadline for all others.
		_ = c.SetDeadline(time.Now().Add(refusalTimeout))
		c.setInTrailer(true)
	}
	if state == http.StateClosed || state == http.StateHijacked {
		c.memory.Leave()
		c.accepted.counted.Leave()
	}
}

// connKey is the key of a request's *conn in its context.
type connKey struct{}

// listener counts each connection toward the limit, and adds TLS if the server uses it.
type listener struct {
	net.Listener
	server *Server
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	// On busy processors, new connections can arrive faster than the replaced ones end.
	for err == nil && l.server.open.Used() >= unfinishedMax {
		l.server.cfg.Lines.WarnOnce(clientnet.Addr(nc.RemoteAddr().String()), "refusing new HTTP connections until the requests of closed ones have ended",
			"server", l.server.cfg.Name, "limit", unfinishedMax)
		_ = nc.Close()
		nc, err = l.Listener.Accept()
	}
	if err != nil {
		return nil, err
	}
	c := &conn{TCPConn: nc.(*net.TCPConn), server: l.server}
	c.life, c.end = context.WithCancel(context.Background())
	c.place = l.server.limit.Enter(endingConn{nc, c.end}, connlimit.Stranger)
	metered := &meteredConn{Conn: c, accepted: c}
	c.metered = metered
	client := fair.Client{Address: clientnet.Addr(nc.RemoteAddr().String())}
	c.client.Store(&client)
	l.server.open.Join(&c.counted, client)
	c.counted.Add(1)
	l.server.headers.Join(&metered.memory, client)
	if l.server.cfg.TLS == nil {
		return metered, nil
	}
	secure := l.server.cfg.Handshakes.Server(c, l.server.cfg.TLS)
	metered.Conn = secure
	return secureConn{metered, secure}, nil
}

// conn is an accepted connection, below TLS.
type conn struct {
	*net.TCPConn
	server  *Server
	place   *connlimit.Conn
	metered *meteredConn
	client  atomic.Pointer[fair.Client]
	counted fair.Share      // of Server.open
	life    context.Context // ends when the server closes the connection
	end     context.CancelFunc
}

// endingConn also ends the waits of a connection that must give way to another one.
type endingConn struct {
	net.Conn
	end context.CancelFunc
}

// Close implements net.Conn.
func (c endingConn) Close() error {
	defer c.end()
	return c.Conn.Close()
}

// awaitProcessor waits for the client's turn while the processors are congested. It ignores the
// request's context, which a client can end by closing its sending side. It reports whether the
// connection is still open.
func (c *conn) awaitProcessor() bool {
	c.server.admit(c.life, *c.client.Load())
	return c.life.Err() == nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	defer c.end()
	if c.place.Leave() {
		client := clientnet.Addr(c.RemoteAddr().String())
		c.server.cfg.Lines.WarnOnce(client, "too many HTTP connections; closing those of clients that have the most",
			"server", c.server.cfg.Name, "limit", connectionsMax)
	}
	return c.TCPConn.Close()
}
