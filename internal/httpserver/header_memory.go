package httpserver

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/handshake"
)

const (
	// headerMemoryMax is the memory for the large headers of one server. Each connection may use
	// headerMemoryOwn in any case, which is enough for a header of 12 KiB.
	headerMemoryMax, headerMemoryOwn = 16 << 20, 16 << 10
	// headerLineBytes is about the memory of a parsed line, without its text.
	headerLineBytes = 100
	// bufferBytes is the size of the buffer of net/http. A read puts at most bufferedMax bytes into it.
	bufferBytes, bufferedMax = 4 << 10, 512
)

var errHeaderMemory = errors.New("large headers take too much memory")

// meteredConn is the connection that net/http reads, above TLS. It counts the memory of a request's
// header while that arrives, because net/http parses a header completely before it calls a handler.
type meteredConn struct {
	net.Conn // accepted, or TLS on it
	accepted *conn

	mu        sync.Mutex
	memory    fair.Share
	inHeader  bool
	inTrailer bool
	lastRead  int64 // the memory for the last read, if all its bytes belong to the header
}

// Read implements net.Conn.
func (c *meteredConn) Read(p []byte) (int, error) {
	if !c.reserve() {
		const answer = "HTTP/1.1 431 Request Header Fields Too Large\r\nConnection: close\r\n\r\n" +
			"the broker has too many requests with large headers: send smaller headers, or try again later\n"
		_ = c.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = io.WriteString(c.Conn, answer)
		return 0, errors.Join(errHeaderMemory, c.Close())
	}
	// The buffer can keep the start of the next header, which is then parsed without a read. So it gets
	// only as many lines as fit into headerMemoryOwn. Larger reads go directly into a handler's memory.
	if len(p) <= bufferBytes {
		p = p[:min(len(p), bufferedMax)]
	}
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inHeader || c.inTrailer {
		// Each name in the header Trailer takes as much as a line.
		lines := bytes.Count(p[:n], []byte("\n")) + bytes.Count(p[:n], []byte(","))
		c.lastRead = int64(n + headerLineBytes*lines)
	}
	return n, err
}

// reserve takes the memory for the last read. A read can end with a part of the body. But if
// net/http asks for more of the header, all earlier bytes have been header.
func (c *meteredConn) reserve() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastRead == 0 || c.memory.TryTake(c.lastRead)
}

// setInHeader says whether the next bytes are a header. A new header releases the last one.
func (c *meteredConn) setInHeader(inHeader bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inHeader, c.inTrailer, c.lastRead = inHeader, false, 0; inHeader {
		c.memory.Add(-c.memory.Used())
	}
}

// setInTrailer says whether the next bytes can be a trailer that no handler reads. net/http skips
// the rest of a chunked body by itself, and keeps its trailer until the client has read the answer.
// So these bytes count like a header.
func (c *meteredConn) setInTrailer(inTrailer bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.inHeader { // or the next request has begun, and a goroutine of the last one still reads
		c.inTrailer, c.lastRead = inTrailer, 0
	}
}

// CloseWrite lets net/http deliver an error to a client that is still sending.
func (c *meteredConn) CloseWrite() error {
	return c.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

// secureConn is a meteredConn with TLS.
type secureConn struct {
	*meteredConn
	tls *handshake.Conn
}

// ConnectionState makes the handshake. net/http calls it once, before it reads. After a failed
// handshake, that read fails.
func (c secureConn) ConnectionState() tls.ConnectionState {
	server := c.accepted.server
	_ = c.SetDeadline(time.Now().Add(server.server.ReadHeaderTimeout))
	err := c.tls.HandshakeContext(c.accepted.life)
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
		_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
	}
	if err != nil {
		server.cfg.Log.Debug("a TLS handshake has failed", "server", server.cfg.Name, "client", c.RemoteAddr(), "error", err)
	}
	_ = c.SetDeadline(time.Time{})
	return c.tls.ConnectionState()
}

// meteredOf returns the meteredConn of a connection that net/http has.
func meteredOf(nc net.Conn) *meteredConn {
	if secure, ok := nc.(secureConn); ok {
		return secure.meteredConn
	}
	return nc.(*meteredConn)
}
