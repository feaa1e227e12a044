// Package handshake shares the CPU time of TLS handshakes among clients, and limits the memory that
// a client can make TLS keep (see Conn).
//
// A handshake costs a server far more than most requests: it agrees on a key, signs, and may check
// a certificate. A client that connects again and again could keep all cores busy. So only some
// handshakes are computed at a time, on half of the cores, and those that wait take turns by
// address (internal/limit/fair).
//
//	Read: bytes of the client ──► wait for a turn ──► compute ──► Write, or the next Read: the turn ends
//
// A turn covers work only. While the server waits for a client, others have theirs, so slow clients
// do not delay other clients.
package handshake

import (
	"context"
	"errors"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
)

// turnWait is how long a handshake waits for one turn. Clients give up at about that time.
const turnWait = 10 * time.Second

// errBusy: there was no turn in time.
var errBusy = errors.New("too many TLS handshakes at once")

// Limiter are shared by all connections of one or more listeners. They are safe for concurrent use.
type Limiter struct{ limit *fair.Limit }

// NewLimiter returns turns for half of the cores, and for one at least.
func NewLimiter() *Limiter {
	return &Limiter{fair.New(fair.Config{Max: int64(max(runtime.GOMAXPROCS(0)/2, 1))})}
}

// Max returns how many handshakes are computed at a time.
func (t *Limiter) Max() int { return int(t.limit.Max()) }

// Waiting returns how many handshakes wait for their turn.
func (t *Limiter) Waiting() int { return t.limit.Waiting() }

// turnConn is an accepted connection below TLS, whose handshake takes turns until end is called.
// The goroutine of the handshake calls all methods up to there.
type turnConn struct {
	net.Conn
	limiter *Limiter
	life    context.Context // of the handshake; ends the wait for a turn
	share   fair.Share
	joined  bool // share is in use
	ended   bool

	queued   atomic.Bool  // see Conn.Queued
	lastTurn atomic.Int64 // see Conn.LastTurn
}

// end ends the turns: from now on, c only passes calls on.
func (c *turnConn) end() {
	c.ended = true
	if c.joined {
		c.joined = false
		c.share.Leave()
	}
}

// Read implements net.Conn. What it returns is work, so it waits for a turn.
func (c *turnConn) Read(b []byte) (int, error) {
	if c.ended {
		return c.Conn.Read(b)
	}
	if !c.joined {
		c.joined = true
		c.limiter.limit.Join(&c.share, fair.Client{Address: clientnet.Addr(c.RemoteAddr().String())})
	}
	c.pause()
	n, err := c.Conn.Read(b)
	if n == 0 {
		return n, err
	}
	ctx, stop := context.WithTimeout(c.life, turnWait)
	defer stop()
	c.queued.Store(true)
	defer c.queued.Store(false)
	if got, _ := c.share.Take(ctx, 1, 1); got == 0 {
		return 0, errBusy
	}
	c.lastTurn.Store(time.Now().UnixNano())
	return n, err
}

// Write implements net.Conn.
func (c *turnConn) Write(b []byte) (int, error) {
	if c.joined {
		c.pause()
	}
	return c.Conn.Write(b)
}

// pause ends the current turn, if there is one: the client may take its time.
func (c *turnConn) pause() {
	if used := c.share.Used(); used > 0 {
		c.share.Add(-used)
	}
}
