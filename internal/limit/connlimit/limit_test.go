package connlimit

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// fakeConn is a connection from an address.
type fakeConn struct {
	net.Conn
	from string
	open *int
}

func (c *fakeConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.from))
}
func (c *fakeConn) Close() error { *c.open--; return nil }

// world opens connections to a limit.
type world struct {
	*Limit
	opened, open int
}

// enter opens a connection from a machine.
func (w *world) enter(machine int, class Class) *Conn {
	w.opened++
	w.open++
	return w.Enter(&fakeConn{from: fmt.Sprintf("10.0.%d.%d:1", machine>>8, machine&255), open: &w.open}, class)
}

// Greedy clients at many addresses open connections without an end. Others enter, log in and stay
// meanwhile, whether they are served or idle.
func TestGreedyClientsKeepNobodyOut(t *testing.T) {
	for _, greedy := range []int{1, 8, 60} {
		for _, loggedIn := range []bool{false, true} {
			w := &world{Limit: New(Config{Max: 400, Strangers: 50, Trusted: 25})}
			attack := func() {
				for i := range 1200 {
					c := w.enter(i%greedy, Stranger)
					if loggedIn {
						c.Identify(fmt.Sprint("greedy", i%greedy), User)
					}
					c.SetBusy(i%2 == 0)
				}
			}
			attack()
			if w.open != 400 {
				t.Fatalf("%d greedy clients have %d connections", greedy, w.open)
			}
			user, admin, stranger := w.enter(300, Stranger), w.enter(301, Stranger), w.enter(302, Stranger)
			user.Identify("alice", User)
			admin.Identify("admin", Trusted)
			attack()
			for name, c := range map[string]*Conn{"user": user, "administrator": admin, "client without a login": stranger} {
				if c.Leave() {
					t.Errorf("a %s had to go for one of %d greedy clients (logged in: %v)", name, greedy, loggedIn)
				}
			}
		}
	}
}

// Each class has its part, whatever the others do. Alone, a class can have all connections.
func TestClassesHaveParts(t *testing.T) {
	w := &world{Limit: New(Config{Max: 100, Strangers: 20, Trusted: 10})}
	machine := 0
	fill := func(class Class) {
		for range 300 { // each from an address of its own
			machine++
			w.enter(machine, class)
		}
	}
	for _, c := range []struct {
		class Class
		want  [classes]int
	}{
		{User, [classes]int{0, 100, 0}},
		{Stranger, [classes]int{20, 80, 0}},
		{Trusted, [classes]int{20, 70, 10}},
		{User, [classes]int{20, 70, 10}},
	} {
		if fill(c.class); w.count != c.want {
			t.Errorf("after many of class %d, the classes have %v connections, want %v", c.class, w.count, c.want)
		}
	}
}

// Of the client with the most connections, an idle one goes before one that is served, and the
// oldest first.
func TestIdleConnectionsGoFirst(t *testing.T) {
	w := &world{Limit: New(Config{Max: 4, Strangers: 4})}
	other := w.enter(1, Stranger)
	busy, idle, newer := w.enter(2, Stranger), w.enter(2, Stranger), w.enter(2, Stranger)
	busy.SetBusy(true)
	for i, c := range []*Conn{idle, newer} {
		if w.enter(3+i, Stranger); !c.Leave() {
			t.Errorf("connection %d did not have to go", i)
		}
		if c.Leave() {
			t.Error("it had to go twice")
		}
	}
	if other.Leave() || busy.Leave() {
		t.Error("the wrong connection had to go")
	}
	w.enter(5, Stranger)
	w.enter(5, Stranger)
	if w.open != 6 { // two were closed, and other and busy left without being closed
		t.Errorf("%d connections are open, want 6", w.open)
	}
	other.Identify("late", User)
	if len(w.conns) != 4 || w.count != [classes]int{4} || len(w.owners) != 3 {
		t.Errorf("%d connections are counted, by class %v, of %d owners", len(w.conns), w.count, len(w.owners))
	}
}

func TestExhaustedMemoryLimitsEachClient(t *testing.T) {
	for class, want := range map[Class]int{Stranger: ExhaustedMax, User: ExhaustedMax, Trusted: 200} {
		w := &world{Limit: New(Config{Max: 400, Exhausted: func() bool { return true }})}
		other := w.enter(300, Stranger)
		for i := range 200 {
			if class == Stranger {
				w.enter(0, Stranger)
			} else {
				w.enter(i, Stranger).Identify("eve", class)
			}
		}
		if evicted := other.Leave(); evicted || w.open-1 != want {
			t.Errorf("class %d has %d connections, want %d; another client was closed: %t", class, w.open-1, want, evicted)
		}
	}
}

func TestShedClosesBusyConnectionsOfTheLargestClient(t *testing.T) {
	w, began := &world{Limit: New(Config{Max: 1000})}, time.Now()
	for i := range 400 {
		c := w.enter(0, Stranger)
		switch {
		case i < 200:
			c.Identify("admin", Trusted)
		case i < 290:
			c.Identify("bob", User)
		default:
			c.Identify("eve", User)
			c.SetBusy(i >= 390)
		}
	}
	if client, closed := w.Shed(began); client != "eve" || closed != 110-ExhaustedMax || w.open != 400-closed {
		t.Errorf("closed %d connections of %s, and %d are open", closed, client, w.open)
	}
	if slices.ContainsFunc(w.conns, func(c *Conn) bool { return c.busy }) {
		t.Error("a busy connection stays")
	}
	if client, _ := w.Shed(began); client != "bob" {
		t.Errorf("the second client is %s", client)
	}
	if _, closed := w.Shed(began); closed != 0 {
		t.Errorf("closed %d connections of a client with %d", closed, ExhaustedMax)
	}
}

// Twenty requests that wait can keep a gigabyte. Shows that they end, although another client has
// more connections, and that quick requests go on.
func TestShedEndsAFewSlowRequests(t *testing.T) {
	w, began := &world{Limit: New(Config{Max: 1000})}, time.Now()
	for i := range 80 {
		c := w.enter(0, Stranger)
		if i < 60 {
			c.Identify("bob", User)
			continue
		}
		c.Identify("eve", User)
		c.SetBusy(true)
	}
	if _, closed := w.Shed(began); closed != 0 {
		t.Errorf("closed %d connections with quick requests", closed)
	}
	if client, closed := w.Shed(time.Now().Add(slowAfter)); client != "eve" || closed != 18 {
		t.Errorf("closed %d connections of %s, want 18 of eve", closed, client)
	}
}

// Without logins, each address is a user, and keeps its connection.
func TestStrangersCountTogetherWhileMemoryIsShort(t *testing.T) {
	for requires, want := range map[bool]int{true: ExhaustedMax, false: 300} {
		for _, exhausted := range []bool{true, false} {
			w := &world{Limit: New(Config{Max: 400, Strangers: 50, RequiresLogin: requires, Exhausted: func() bool { return exhausted }})}
			user := w.enter(0, Stranger)
			user.Identify("alice", User)
			for machine := range 300 {
				w.enter(machine, Stranger)
			}
			if !exhausted {
				w.Shed(time.Now())
			}
			if w.open != want+1 || !slices.Contains(w.conns, user) {
				t.Errorf("login required: %t, exhausted: %t: %d connections are open", requires, exhausted, w.open)
			}
		}
	}
}

// Unfinished requests keep nearly all connections busy, and new ones arrive from the same address.
func TestBusyStrangersLeaveTimeForALogin(t *testing.T) {
	w := &world{Limit: New(Config{Max: 400, Strangers: 50, Trusted: 25, RequiresLogin: true})}
	for range 395 {
		w.enter(1, Stranger).SetBusy(true)
	}
	user := w.enter(1, Stranger)
	for range 300 {
		w.enter(1, Stranger)
	}
	if user.Leave() {
		t.Error("the new client had to go before the older strangers")
	}
}
