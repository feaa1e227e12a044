// Package pipe connects a client and a server inside one process. It has no loops.
package pipe

import (
	"net"
	"sync"
	"time"
)

// New is like net.Pipe, but closing either end frees both at once. In
// net.Pipe, the timer of a deadline keeps a closed pipe in memory until it fires.
func New() (near, far net.Conn) {
	a, b := net.Pipe()
	mu := new(sync.Mutex)
	return &pipeEnd{a, b, mu}, &pipeEnd{b, a, mu}
}

type pipeEnd struct {
	net.Conn
	other net.Conn
	mu    *sync.Mutex // of both ends; no deadline is set during Close
}

// Close implements net.Conn. It stops the timers first, because a closed pipe ignores new
// deadlines.
func (p *pipeEnd) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = p.Conn.SetDeadline(time.Time{}), p.other.SetDeadline(time.Time{})
	return p.Conn.Close()
}

// SetDeadline implements net.Conn.
func (p *pipeEnd) SetDeadline(t time.Time) error { return p.set(p.Conn.SetDeadline, t) }

// SetReadDeadline implements net.Conn.
func (p *pipeEnd) SetReadDeadline(t time.Time) error { return p.set(p.Conn.SetReadDeadline, t) }

// SetWriteDeadline implements net.Conn.
func (p *pipeEnd) SetWriteDeadline(t time.Time) error { return p.set(p.Conn.SetWriteDeadline, t) }

func (p *pipeEnd) set(deadline func(time.Time) error, t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return deadline(t)
}
