package kafka

import (
	"errors"
	"fmt"
	"time"

	"tidewater/internal/limit/fair"
)

// places limits the connections of a server (Config.ConnectionsMax), by address and user. On
// listeners that require a login, connections have a small limit of their own until they have
// logged in. When that is reached, each new connection closes one that keeps the broker waiting.
type places struct {
	served  *fair.Limit // connections that have logged in, or need no login
	pending *fair.Limit // connections that have not logged in yet
}

const (
	// A part of all connections may be without a login: one in pendingShare.
	pendingShare = 8
	// silentAfter is how long a client may keep the broker waiting for its login while others wait for
	// a connection.
	silentAfter = time.Second
	// A login may take loginHalves times Config.HalfTimeout.
	loginHalves = 2
)

// errNoPlace: the client has logged in, and has too many connections.
var errNoPlace = errors.New("too many connections")

func newPlaces(cfg *Config) places {
	pending := 0
	for i := range cfg.Listeners {
		if cfg.Listeners[i].Logins != nil {
			pending = max(cfg.ConnectionsMax/pendingShare, 1)
		}
	}
	served := max(cfg.ConnectionsMax-pending, 1)
	return places{
		served:  fair.New(fair.Config{Max: int64(served), Reserve: int64(served / reserveShare)}),
		pending: fair.New(fair.Config{Max: int64(max(pending, 1))}),
	}
}

// enter counts a new connection. It returns false if the limits are reached. The caller holds
// Server.mu.
func (s *Server) enter(c *conn) bool {
	if s.perIP[c.ip] >= s.cfg.ConnectionsPerIPMax {
		return false
	}
	who := c.client()
	c.counted.Store(&counted{c.who, who})
	s.places.served.Join(&c.place, who)
	s.places.pending.Join(&c.pendingPlace, who)
	ok := false
	switch {
	case c.known():
		ok = c.place.TryTake(1)
	case c.pendingPlace.TryTake(1):
		ok = true
	case s.closeSilent(time.Now()):
		c.pendingPlace.Add(1) // the closed one leaves soon
		ok = true
	}
	if !ok {
		c.place.Leave()
		c.pendingPlace.Leave()
		return false
	}
	s.conns[c] = struct{}{}
	s.perIP[c.ip]++
	if !c.known() {
		s.pending[c] = struct{}{}
		c.loginEnd = time.AfterFunc(loginHalves*s.cfg.HalfTimeout, c.loginTimedOut)
	}
	c.parts.join(&s.limits, who)
	return true
}

// closeSilent closes a connection without a login that keeps the broker waiting, from an address
// that has many of them. The caller holds Server.mu.
func (s *Server) closeSilent(now time.Time) bool {
	for c := range s.pending { // order does not matter
		if since := c.awaited.Load(); since != 0 && now.UnixNano()-since > int64(silentAfter) && c.pendingPlace.Excessive() {
			delete(s.pending, c)
			s.counters.refused.Add(1)
			s.lines.WarnOnce(c.ip, "too many connections that have not logged in; closing the ones that send nothing", "limit", s.places.pending.Max())
			c.socket().Close() // without the end message of TLS, which could block
			return true
		}
	}
	return false
}

func (c *conn) loginTimedOut() {
	c.s.counters.refused.Add(1)
	c.s.lines.WarnOnce(c.ip, "closed a connection that did not log in", "listener", c.via.Name, "timeout", loginHalves*c.s.cfg.HalfTimeout)
	c.socket().Close()
}

// identify counts the connection for its user, as soon as the user is known.
func (c *conn) identify() error {
	if c.who == c.counted.Load().who {
		return nil
	}
	who := c.client()
	c.counted.Store(&counted{c.who, who})
	c.parts.is(&c.s.limits, who)
	c.place.Is(who)
	if !c.known() || c.place.Used() > 0 {
		return nil
	}
	if !c.place.TryTake(1) {
		c.s.counters.refused.Add(1)
		return fmt.Errorf("%w of %s or from its address: the broker serves %d in all (max.connections)", errNoPlace, c.who.Principal, c.s.cfg.ConnectionsMax)
	}
	c.loginEnd.Stop() // if it is too late, the socket is closed
	c.pendingPlace.Add(-1)
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	delete(c.s.pending, c)
	return nil
}

// exit removes a connection from all limits. The caller holds Server.mu.
func (s *Server) exit(c *conn) {
	if c.loginEnd != nil {
		c.loginEnd.Stop()
	}
	delete(s.conns, c)
	delete(s.pending, c)
	if s.perIP[c.ip]--; s.perIP[c.ip] == 0 {
		delete(s.perIP, c.ip)
	}
	c.place.Leave()
	c.pendingPlace.Leave()
	c.parts.leave(&s.limits)
}
