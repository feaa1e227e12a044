package loglimit

import (
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"tidewater/internal/clientnet"
)

// window is how long counts last.
const window = time.Minute

// counts are the lines of the current window, by message and client.
type counts struct {
	now func() time.Time

	mu       sync.Mutex
	since    time.Time // when the window began
	messages map[string]*count
}

// count is what a window has seen of one message. It has at most as many clients as lines that were
// written.
type count struct {
	written    int
	suppressed int
	clients    map[netip.Prefix]int
}

func newCounts(now func() time.Time) *counts {
	return &counts{now: now, messages: map[string]*count{}}
}

// admit counts a line and reports whether to write it: a message has perClient lines of one client
// and most in all.
func (c *counts) admit(message string, client netip.Addr, perClient, most int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.messages[message]
	if m == nil {
		m = &count{clients: map[netip.Prefix]int{}}
		c.messages[message] = m
	}
	from := clientnet.Of(client)
	if m.written >= most || m.clients[from] >= perClient {
		m.suppressed++
		return false
	}
	m.written++
	m.clients[from]++
	return true
}

// ended begins a new window if the time of the last is over. It returns a line for each message
// that was suppressed.
func (c *counts) ended() (lines []slog.Record) {
	at := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if at.Sub(c.since) < window {
		return nil
	}
	for message, m := range c.messages {
		if m.suppressed > 0 {
			r := slog.NewRecord(at, slog.LevelWarn, "suppressed log lines", 0)
			r.AddAttrs(slog.String("message", message), slog.Int("lines", m.suppressed), slog.Time("since", c.since))
			lines = append(lines, r)
		}
	}
	c.messages, c.since = map[string]*count{}, at
	return lines
}
