// Package connlimit limits the connections that a server has accepted, so that clients with many
// connections keep no others out.
//
// A new connection is never refused. At the limit, an older one is closed for it:
//
//	a class that has more than its part: strangers first, then users, then trusted clients
//	  └ the client that has the most connections, but no stranger with a place in Familiar
//	      └ a connection that is idle, or else any; the oldest first
//	        (if the server requires a login, always the oldest stranger)
//
// So a client that uses few connections keeps them, however many greedy clients there are. Alone, a
// client can have all connections. But while memory is exhausted, a client with more than
// ExhaustedMax loses one of its own for each new one.
//
// Limit.mu is a leaf: nothing is called and nothing is waited for while it is locked. There are no
// goroutines.
package connlimit

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"tidewater/internal/clientnet"
)

// Class says how well a server knows a client.
type Class uint8

// The classes, in the order in which they give way.
const (
	Stranger Class = iota // has not logged in
	User                  // has logged in
	Trusted               // an administrator or another broker
	classes
)

// ExhaustedMax is how many connections a client can reach while memory is exhausted.
const ExhaustedMax = 64

// A few waiting requests can fill the memory, if each keeps something large. So Shed leaves a
// client only ExhaustedMax / slowLoad requests that have run for slowAfter.
const slowLoad, slowAfter = 32, time.Second

// Config describes a Limit.
type Config struct {
	// Max is how many connections there can be.
	Max int
	// Strangers and Trusted are the parts of Max that these classes have for themselves. The rest is
	// for users. Others can use what a class does not need.
	Strangers, Trusted int
	// Exhausted reports that the broker's memory is nearly full. It may be nil.
	Exhausted func() bool
	// RequiresLogin makes all strangers one client while memory is short. Otherwise each of many
	// addresses would stay below ExhaustedMax.
	RequiresLogin bool
}

// Limit has the accepted connections of a server. It is safe for concurrent use.
type Limit struct {
	max       int
	part      [classes]int
	exhausted func() bool

	mu        sync.Mutex
	conns     []*Conn // the oldest first
	count     [classes]int
	owners    map[owner]*account
	familiar  *Familiar
	strangers *account // all of them; nil without Config.RequiresLogin
}

// owner is who has connections: an address before the login, a user after it, or a user at an
// address.
type owner struct {
	class Class
	user  string
	from  netip.Prefix
}

// account is how many connections an owner has.
type account struct {
	owner
	conns int
}

// Conn is an accepted connection. Enter makes it, Leave ends it. What follows nc is guarded by the
// Limit.
type Conn struct {
	limit *Limit
	nc    net.Conn
	from  netip.Prefix

	class     Class
	user      string
	whole     *account // of the client
	part      *account // of the client at this address
	payer     *account // for short memory: whole, or Limit.strangers
	busy      bool
	busySince time.Time
	evicted   bool
	expected  *Place // in Limit.familiar
}

// New returns a limit without connections.
func New(cfg Config) *Limit {
	l := &Limit{
		max: cfg.Max, exhausted: cfg.Exhausted, owners: map[owner]*account{}, familiar: NewFamiliar(cfg.Strangers / 2),
		part: [classes]int{Stranger: cfg.Strangers, User: cfg.Max - cfg.Strangers - cfg.Trusted, Trusted: cfg.Trusted},
	}
	if cfg.RequiresLogin {
		l.strangers = &account{owner: owner{user: "clients without a login"}}
	}
	return l
}

// Enter counts a connection that was accepted. If there are too many, it closes another one, whose
// Leave then returns true.
func (l *Limit) Enter(nc net.Conn, class Class) *Conn {
	c := &Conn{limit: l, nc: nc, from: clientnet.Of(clientnet.Addr(nc.RemoteAddr().String())), class: class}
	l.mu.Lock()
	if c.open(); class == Stranger {
		c.expected = l.familiar.Take(c.from)
	}
	var out *Conn
	if len(l.conns) >= l.max {
		if out = l.surplus(); out != nil {
			out.evicted = true
			l.remove(out)
		}
	}
	l.conns = append(l.conns, c)
	l.mu.Unlock()
	if out != nil {
		_ = out.nc.Close() // its own loop reports the end
	} else {
		c.replaceOwn()
	}
	return c
}

// replaceOwn closes another connection of c's client, if it has many and memory is exhausted.
func (c *Conn) replaceOwn() {
	l := c.limit
	if l.exhausted == nil || !l.exhausted() {
		return
	}
	var out *Conn
	l.mu.Lock()
	if c.class != Trusted && c.payer.conns > ExhaustedMax {
		for _, other := range l.conns {
			if other != c && other.payer == c.payer && (out == nil || other.before(out)) {
				out = other
			}
		}
		out.evicted = true
		l.remove(out)
	}
	l.mu.Unlock()
	if out != nil {
		_ = out.nc.Close() // its own loop reports the end
	}
}

// Shed closes connections of the client with the highest load, until that is ExhaustedMax. A
// connection counts once, or slowLoad times if it has been busy for slowAfter. Such connections go
// first, and idle ones last. Trusted clients do not count. Shed returns the user or the address of
// that client, and how many connections it has closed.
func (l *Limit) Shed(now time.Time) (client string, closed int) {
	l.mu.Lock()
	largest, loads := &account{}, map[*account]int{}
	for _, c := range l.conns {
		if c.class == Trusted {
			continue
		}
		if loads[c.payer] += c.load(now); loads[c.payer] > loads[largest] {
			largest = c.payer
		}
	}
	var out []*Conn
	for _, busy := range []bool{true, false} {
		own := slices.DeleteFunc(slices.Clone(l.conns), func(c *Conn) bool { return c.payer != largest || c.busy != busy })
		slices.SortStableFunc(own, func(a, b *Conn) int { return b.load(now) - a.load(now) })
		for _, c := range own {
			if loads[largest] > ExhaustedMax {
				loads[largest] -= c.load(now)
				out = append(out, c)
				l.remove(c)
			}
		}
	}
	l.mu.Unlock()
	for _, c := range out {
		_ = c.nc.Close()
	}
	return cmp.Or(largest.user, largest.from.String()), len(out)
}

func (c *Conn) load(now time.Time) int {
	if c.busy && now.Sub(c.busySince) >= slowAfter {
		return slowLoad
	}
	return 1
}

// surplus returns the connection that has to go for a new one, which is counted already.
func (l *Limit) surplus() (out *Conn) {
	// The parts add up to the limit, which is exceeded. So one class at least has more than its part.
	from := Stranger
	for from < Trusted && l.count[from] <= l.part[from] {
		from++
	}
	for _, c := range l.conns {
		if c.class == from && (out == nil || c.before(out)) {
			out = c
		}
	}
	return out
}

// before reports whether c has to go rather than an older connection.
func (c *Conn) before(older *Conn) bool {
	switch {
	case c.expected.Held() != older.expected.Held():
		return !c.expected.Held()
	case c.whole.conns != older.whole.conns:
		return c.whole.conns > older.whole.conns
	case c.part.conns != older.part.conns:
		return c.part.conns > older.part.conns
	case c.payer == c.limit.strangers:
		// A login begins on an idle connection, and unfinished requests could keep all others busy.
		return false
	}
	return older.busy && !c.busy
}

// SetBusy says whether the client is served. A connection is idle at first.
func (c *Conn) SetBusy(busy bool) {
	c.limit.mu.Lock()
	defer c.limit.mu.Unlock()
	c.busy, c.busySince = busy, time.Now()
}

// Identify says who the client is, after a login.
func (c *Conn) Identify(user string, class Class) {
	l := c.limit
	l.mu.Lock()
	if c.user == user && c.class == class || !slices.Contains(l.conns, c) {
		l.mu.Unlock()
		return
	}
	c.close()
	c.user, c.class = user, class
	l.familiar.LoggedIn(user, c.from)
	c.open()
	l.mu.Unlock()
	c.replaceOwn()
}

// Leave ends the count of a connection. It returns true, once, if the connection had to go for
// another one.
func (c *Conn) Leave() (evicted bool) {
	c.limit.mu.Lock()
	defer c.limit.mu.Unlock()
	c.limit.remove(c)
	evicted, c.evicted = c.evicted, false
	return evicted
}

// remove ends the count of a connection, if it has not ended.
func (l *Limit) remove(c *Conn) {
	if i := slices.Index(l.conns, c); i >= 0 {
		l.conns = slices.Delete(l.conns, i, i+1)
		c.close()
	}
}

// open counts c for its class and its owners.
func (c *Conn) open() {
	l := c.limit
	l.count[c.class]++
	if c.user == "" {
		c.whole = l.join(owner{class: c.class, from: c.from})
		c.part = c.whole
	} else {
		c.whole = l.join(owner{class: c.class, user: c.user})
		c.part = l.join(owner{c.class, c.user, c.from})
	}
	if c.payer = c.whole; c.class == Stranger && l.strangers != nil {
		c.payer = l.strangers
		c.payer.conns++
	}
}

// close reverses open.
func (c *Conn) close() {
	l := c.limit
	l.familiar.Release(c.expected)
	l.count[c.class]--
	if c.payer != c.whole {
		c.payer.conns--
	}
	l.leave(c.whole)
	if c.part != c.whole {
		l.leave(c.part)
	}
}

func (l *Limit) join(o owner) *account {
	a := l.owners[o]
	if a == nil {
		a = &account{owner: o}
		l.owners[o] = a
	}
	a.conns++
	return a
}

func (l *Limit) leave(a *account) {
	if a.conns--; a.conns == 0 {
		delete(l.owners, a.owner)
	}
}
