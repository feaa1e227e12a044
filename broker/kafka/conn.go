package kafka

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/handshake"
	"tidewater/security/auth"
)

// conn is one client connection. Its reader loop reads requests, and appends the batches of Produce
// requests in the order in which they came. Its writer loop does everything else in that order, and
// writes the answers.
type conn struct {
	s   *Server
	via *Listener
	nc  net.Conn // of TLS, where the listener is secure
	ip  netip.Addr
	// host is ip as Kafka shows it: "/10.0.0.1".
	host string
	// queue holds requests that were read and not yet answered. The reader closes it.
	queue chan *exchange
	// inFlight counts requests that were read and not yet answered. A connection that has one is not
	// idle.
	inFlight atomic.Int32
	// backlog pauses the reader while the connection's batches wait for room.
	backlog *backlog
	// commits finds the offset resets for the audit log. Only the writer uses it.
	commits auditlog.Commits
	// shared: the connection may have share sessions. Only the writer uses it.
	shared bool

	// The times at which the connection began to wait for its client or for a handler, in nanoseconds
	// of the wall clock; 0 while it does not wait.
	writing  atomic.Int64 // waits until the client reads a part of its answer
	awaited  atomic.Int64 // waits for the rest of a request, or for the login
	handling atomic.Int64 // waits for a handler that may take long
	// waiting wakes a Fetch that waits for records; nil if there is none. hurried: others need its
	// memory, so the Fetch is answered with the records that it has.
	waiting atomic.Pointer[chan struct{}]
	hurried atomic.Bool

	// Until muted, no request is read (mute); nil for no limit.
	muted atomic.Pointer[time.Time]

	memory                  connShares                    // this connection's part of the memory limits
	connShare, pendingShare fair.Share                    // of connections
	counted                 atomic.Pointer[limitIdentity] // the client as the limits count it
	loginEnd                *time.Timer                   // closes the connection if it does not log in; nil if it need not

	// readerLife ends the waits of the reader and the login: when the writer has ended, and in evict.
	readerLife context.Context
	endReader  context.CancelFunc

	mu       sync.Mutex // orders deadlines against draining
	draining bool

	// Fields of the reader loop:
	br *bufio.Reader
	// trustBytes is how much memory is allocated for a request before its bytes arrive. It is the size
	// of the largest request that this client has sent completely, within bounds.
	trustBytes int
	// stepLeft is how many more bytes of a request may arrive before its deadline is extended.
	stepLeft int
	// reading is the memory reserved for the current request, got how many of its bytes have arrived.
	reading memoryCharge
	got     int
	// scratch is reused for requests whose decoded form does not refer to it.
	scratch []byte
	// clientID is that of the newest request. It is kept because the next request usually has the same.
	clientID string
	// who is the client. appending has its rights to append.
	who       *auth.Client
	login     login
	appending access

	// Fields of the writer loop:
	answering    access // the client's other rights
	out          []byte // answers that are not yet written
	answerMemory int    // bytes reserved of the memory for answers
	// told: something other than ApiVersions was answered.
	told        bool
	recentWaits recentWaits
	fetch       fetch
}

// errMalformed: the bytes are not a valid request. The connection is closed, and the log names the
// client once.
var errMalformed = errors.New("not a Kafka request")

// errVersion: the version of the request is not supported. ApiVersions is still answered. For other
// requests the connection is closed, since neither side could read the other's messages.
var errVersion = errors.New("unsupported version")

// readBufferBytes is enough for requests without records. Longer requests get a buffer of their
// own. Every connection has one, also each of thousands of idle ones.
const readBufferBytes = 4 << 10

func newConn(s *Server, nc net.Conn, ip netip.Addr) *conn {
	c := &conn{
		s: s, via: &s.cfg.Listeners[0], nc: nc, ip: ip, host: "/" + ip.String(),
		queue:      make(chan *exchange, s.cfg.PipelineMax),
		backlog:    newBacklog(),
		br:         bufio.NewReaderSize(nc, readBufferBytes),
		trustBytes: trustBytesMin,
		who:        &auth.Client{Principal: auth.Anonymous, Host: ip.String()},
		appending:  access{by: s.cfg.Authorizer}, answering: access{by: s.cfg.Authorizer},
	}
	c.appending.memory.of, c.answering.memory.of, c.fetch.kept.of = &c.memory.kept, &c.memory.kept, &c.memory.kept
	c.fetch.reserve = c.reserveBatch
	c.readerLife, c.endReader = context.WithCancel(context.Background())
	return c
}

// cut closes the socket, which soon ends both loops.
func (c *conn) cut() { c.nc.Close() }

// evict closes the connection without waiting. Its reader also ends if it waits for something other
// than the socket, and that ends the waits of its requests.
func (c *conn) evict() {
	c.socket().Close() // without the end message of TLS, which could block
	c.endReader()
}

// awaitProcessor waits for the client's turn while the processors are congested.
func (c *conn) awaitProcessor(ctx context.Context) {
	c.s.awaitProcessor(ctx, c.counted.Load().client)
}

// withClient names the client in ctx, so that a log can slow the work that it causes in Raft.
func (c *conn) withClient(ctx context.Context) context.Context {
	return fair.WithClient(ctx, c.counted.Load().client)
}

// socket is the connection below TLS.
func (c *conn) socket() net.Conn {
	if secure, ok := c.nc.(*handshake.Conn); ok {
		return secure.NetConn()
	}
	return c.nc
}

// leave closes the connection when the server drains. If nothing was answered yet, it resets the
// connection: the client tries again, as after any broken connection. It could take an orderly end
// for a refusal (TLS or SASL is missing), and give up.
func (c *conn) leave() {
	if tcp, ok := c.socket().(*net.TCPConn); ok && !c.told {
		tcp.SetLinger(0) // an error here means that the socket is closed already
	}
	c.cut()
}

// serve runs both loops, and returns when they have ended. live ends when the socket can no longer
// be used. patience ends earlier, when no further request will come, because the client closed its
// side or the server drains. Requests that wait are then answered with what there is.
func (c *conn) serve() {
	defer c.s.conns.exit(c)
	defer c.dropBuffers()
	defer c.closeColdReader()
	defer c.leaveShareSessions()
	live, end := context.WithCancel(c.s.cutting)
	defer end()
	context.AfterFunc(live, c.endReader)
	patience, hurry := context.WithCancel(live)
	defer hurry()
	stop := context.AfterFunc(c.s.draining, func() { c.stopReading(); hurry() })
	defer stop()
	c.awaited.Store(time.Now().UnixNano())
	if err := c.shake(c.readerLife); err != nil {
		c.logShake(err)
		c.cut()
		return
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		defer close(c.queue)
		defer hurry()
		c.readLoop(c.readerLife)
	})
	c.writeLoop(live, patience)
	end()
	if c.s.draining.Err() != nil {
		c.leave()
	} else {
		c.cut()
	}
	for x := range c.queue { // unblocks the reader, releases memory
		x.release(c)
	}
	reader.Wait()
}

// dropBuffers frees what the loops have kept between requests. No pool counts it after the
// connection's end, but a stopped timer or a pending append can still refer to c.
func (c *conn) dropBuffers() {
	c.appending.decided, c.answering.decided, c.scratch, c.out = nil, nil, nil, nil
	c.fetch, c.commits = fetch{}, auditlog.Commits{}
}

// stopReading makes the reader's current and next read fail.
func (c *conn) stopReading() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.draining = true
	c.nc.SetReadDeadline(time.Unix(1, 0)) // an error here means that the socket is closed already
}

func (c *conn) setReadDeadline(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.draining {
		c.nc.SetReadDeadline(time.Now().Add(d)) // as above
	}
}

// readLoop reads requests until the client closes the connection or breaks the protocol, or the
// server drains.
func (c *conn) readLoop(ctx context.Context) {
	for c.s.draining.Err() == nil {
		x, err := c.next(ctx)
		if err != nil {
			c.logReadError(err)
			return
		}
		// Before the login, and in an overload, nothing is read ahead. So a client that does not read
		// its answers uses no memory.
		var written chan struct{}
		if !c.known() || c.s.cfg.Memory.Overloaded() {
			written = make(chan struct{})
			x.written = written
		}
		last := x.last
		c.inFlight.Add(1)
		c.s.counters.pending.Add(1)
		select {
		case c.queue <- x:
		case <-ctx.Done():
			x.release(c)
			return
		}
		if last {
			return
		}
		if written != nil {
			select {
			case <-written:
			case <-ctx.Done():
				return
			}
		}
	}
}

// next reads a request, and starts it.
func (c *conn) next(ctx context.Context) (*exchange, error) {
	x, err := c.readRequest(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.identify(); err != nil {
		c.inFlight.Add(1)
		c.s.counters.pending.Add(1)
		x.release(c)
		return nil, err
	}
	return x, nil
}

func (c *conn) readRequest(ctx context.Context) (*exchange, error) {
	if c.login.bare {
		return c.receiveToken(ctx)
	}
	f, err := c.readFrame(ctx)
	if err != nil {
		return nil, err
	}
	x, err := c.receive(ctx, f)
	if err != nil {
		return nil, c.giveUp(f, err)
	}
	x.held, c.reading = c.reading, memoryCharge{}
	return x, nil
}

func (c *conn) logReadError(err error) {
	switch {
	case errors.Is(err, errIdle):
		c.s.counters.idleClosed.Add(1)
	case errors.Is(err, errStranger):
		c.s.counters.denied.Add(1)
		c.s.lines.WarnOnce(c.ip, "closed connection", "error", err)
	case errors.Is(err, errOverload):
		c.s.lines.WarnOnce(c.ip, "closed connection", "error", err)
	case errors.Is(err, errNoPlace):
		c.s.lines.WarnOnce(c.ip, "closed connection", "error", err)
	case errors.Is(err, errMalformed), errors.Is(err, errVersion):
		c.s.counters.malformed.Add(1)
		c.s.lines.WarnOnce(c.ip, "closed connection", "error", err)
	case errors.Is(err, os.ErrDeadlineExceeded) && c.s.draining.Err() == nil:
		c.s.counters.malformed.Add(1)
		c.s.lines.WarnOnce(c.ip, "closed connection", "error", "request stopped in the middle")
	case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed):
		// The client closed the connection.
	default:
		c.s.log.Debug("read from client", "client", c.ip.String(), "error", err)
	}
}

// writeLoop answers requests in order. Answers that are ready are written together. Before it waits
// for anything, it writes what is ready.
func (c *conn) writeLoop(live, patience context.Context) {
	defer c.setAnswerMemory(0)
	for x := range c.queue {
		c.awaitProcessor(live)
		ok := c.answer(live, patience, x)
		c.told = c.told || x.key != int16(kmsg.ApiVersions) && ok
		if ok && c.s.cfg.Took != nil {
			c.s.cfg.Took(x.key, time.Since(x.came))
		}
		x.release(c)
		if !ok {
			return
		}
		if len(c.queue) == 0 && !c.flush() {
			return
		}
		if x.written != nil {
			close(x.written)
		}
	}
}

// answer finishes one exchange. It returns false if the connection has to end.
func (c *conn) answer(live, patience context.Context, x *exchange) bool {
	if !x.ready() && !c.flush() {
		return false
	}
	a := x.finish(c, live, patience)
	switch {
	case a.cut:
		c.flush()
		return false
	case a.silent:
		return true
	case a.parts != nil:
		c.fetch.dropLogs()
		ok := c.flush() && c.write(a.parts)
		c.clearFetch()
		return ok
	}
	c.setAnswerMemory(cap(c.out))
	return len(c.out) < flushBytes || c.flush()
}

const (
	// flushBytes is how many bytes of ready answers are collected before they are written.
	flushBytes = 64 << 10
	// outKeptBytes is the largest buffer that a connection keeps for its next answers.
	outKeptBytes = 8 << 10
	// writeStepBytes is how much a client must read within WriteTimeout.
	writeStepBytes = 256 << 10
)

func (c *conn) flush() bool {
	if len(c.out) == 0 {
		return true
	}
	ok := c.write(net.Buffers{c.out})
	c.out = c.out[:0]
	if cap(c.out) > outKeptBytes {
		c.out = nil
	}
	c.setAnswerMemory(0)
	return ok
}

// write sends parts in vectored writes of at most writeStepBytes. Each has a deadline of its own,
// so that a slow client can be distinguished from a dead one.
func (c *conn) write(parts net.Buffers) bool {
	defer c.writing.Store(0)
	for len(parts) > 0 {
		step, n := takeParts(&parts, writeStepBytes)
		now := time.Now()
		c.writing.Store(now.UnixNano())
		c.nc.SetWriteDeadline(now.Add(c.s.cfg.WriteTimeout)) // an error here shows in the write
		if _, err := step.WriteTo(c.nc); err != nil {
			c.s.log.Debug("write to client", "client", c.ip.String(), "error", err)
			return false
		}
		c.s.counters.bytesOut.Add(int64(n))
	}
	return true
}

// takeParts moves up to bytesMax from the front of parts. It splits a part instead of copying it.
func takeParts(parts *net.Buffers, bytesMax int) (step net.Buffers, n int) {
	i := 0
	for ; i < len(*parts) && n+len((*parts)[i]) <= bytesMax; i++ {
		n += len((*parts)[i])
	}
	if i == len(*parts) {
		step, *parts = *parts, nil
		return step, n
	}
	room := bytesMax - n
	if i == 0 {
		step = net.Buffers{(*parts)[0][:room]}
		(*parts)[0] = (*parts)[0][room:]
		return step, room
	}
	step = (*parts)[:i:i]
	*parts = (*parts)[i:]
	return step, n
}
