package fair

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"tidewater/internal/testwait"
)

func address(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}) }

func join(l *Limit, c Client) *Share {
	s := &Share{}
	l.Join(s, c)
	return s
}

// fill takes n at a time with each share until none gets more.
func fill(n int64, shares ...*Share) {
	for more := true; more; {
		more = false
		for _, s := range shares {
			more = s.TryTake(n) || more
		}
	}
}

// Shows how much one client gets while it is alone, and that another one gets its part while the
// first takes all it can.
func TestGreedyClientsLeaveRoom(t *testing.T) {
	const most, n = 1 << 20, 100
	for name, greedy := range map[string]func(i int) Client{
		"one connection":           func(int) Client { return Client{Address: address(1)} },
		"one address":              func(int) Client { return Client{Address: address(1)} },
		"one user, many addresses": func(i int) Client { return Client{Address: address(i), User: "greedy"} },
	} {
		t.Run(name, func(t *testing.T) {
			l := New(Config{Max: most})
			all := make([]*Share, 50)
			for i := range all {
				all[i] = join(l, greedy(i))
			}
			if name == "one connection" {
				all = all[:1]
			}
			fill(n, all...)
			if used := l.Used(); used < most*7/8 || used > most*31/32+n {
				t.Errorf("greedy clients have %d of %d", used, most)
			}
			newcomer := join(l, Client{Address: address(1000), User: "newcomer"})
			fill(n, newcomer)
			if used := newcomer.Used(); used < most/32*7/8-n {
				t.Errorf("the newcomer has %d of %d", used, most)
			}
		})
	}
}

// Shows that a connection gets a first part although another one of its user and address is greedy,
// and that a user does although another one at its address is greedy on many connections.
func TestConnectionsOfOneAddressShare(t *testing.T) {
	l := New(Config{Max: 1 << 20})
	c := Client{Address: address(1), User: "greedy"}
	fill(100, join(l, c))
	if !join(l, c).TryTake(100) {
		t.Error("one connection of the user keeps the other out")
	}
	for join(l, c).TryTake(100) {
	}
	if !join(l, Client{Address: address(1), User: "other"}).TryTake(100) {
		t.Error("one user keeps the other out")
	}
}

// Users behind one proxy share an address. That must not change what any of them gets, even before
// the login.
func TestSharedAddressCostsAClientNothing(t *testing.T) {
	for _, user := range []string{"honest", ""} {
		connections := func(greedyAt netip.Addr) (n int) {
			l, honest := New(Config{Max: 3200}), Client{Address: address(1), User: user}
			join(l, honest).Add(1)
			for join(l, Client{Address: greedyAt, User: "greedy"}).TryTake(1) {
			}
			for join(l, honest).TryTake(1) {
				n++
			}
			return n
		}
		if shared, apart := connections(address(1)), connections(address(2)); shared != apart || shared < 90 {
			t.Errorf("user %q gets %d connections at the greedy user's address, and %d at another", user, shared, apart)
		}
	}
}

func TestAdministratorsHaveAReserve(t *testing.T) {
	l := New(Config{Max: 1000, Reserve: 100})
	for i := range 1000 { // many addresses, so that only the reserve is left
		join(l, Client{Address: address(i)}).TryTake(10)
	}
	if used := l.Used(); used < 890 || used > 910 {
		t.Errorf("%d are used", used)
	}
	waiting := join(l, Client{Address: address(2000)})
	ctx, end := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); waiting.Take(ctx, 10, 10) }()
	for end := time.Now().Add(testwait.Max); l.Waiting() == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the client does not wait")
		}
	}
	admin := join(l, Client{Address: address(1), Admin: true})
	fill(10, admin)
	if admin.Used() < 90 {
		t.Errorf("the administrator has %d", admin.Used())
	}
	end()
	<-done
	if l.Waiting() != 0 || waiting.Used() != 0 {
		t.Error("a client that gave up still waits, or has something")
	}
}

func TestEachConnectionHasItsOwnPart(t *testing.T) {
	l := New(Config{Max: 100, Own: 10})
	for i := range 1000 {
		s := join(l, Client{Address: address(1)})
		if !s.TryTake(4) || !s.TryTake(6) {
			t.Fatalf("connection %d has no part", i)
		}
		if s.TryTake(1) && i > 10 {
			t.Fatalf("connection %d has more than its part", i)
		}
	}
}

func TestAddressesGainAUserNothing(t *testing.T) {
	l := New(Config{Max: 100, Own: 10, OwnSharesMax: 20})
	greedy := make([]*Share, 1000)
	for i := range greedy {
		greedy[i] = join(l, Client{Address: address(i), User: "greedy"})
	}
	if fill(10, greedy...); l.Used() != 200 {
		t.Errorf("the user has %d, want 20 own parts", l.Used())
	}
	other := join(l, Client{Address: address(1), User: "other"})
	if !other.TryTake(10) {
		t.Error("another user has no own part")
	}
	other.Add(20) // more than each connection of the greedy user
	if other.Excessive() || other.Over(100) || !greedy[0].Excessive() || !greedy[0].Over(100) {
		t.Error("the wrong user has to yield")
	}
}

// Shows that what a connection holds moves to its user when it logs in, and that nothing is left
// when all have gone.
func TestSharesMoveAndEnd(t *testing.T) {
	l := New(Config{Max: 1000})
	s := join(l, Client{Address: address(1)})
	s.Add(500)
	s.Is(Client{Address: address(1), User: "u"})
	if l.accounts[Owner{user: "u"}].used != 500 || l.UsedBy(Client{Address: address(1)}) != 0 || s.Used() != 500 {
		t.Error("the share did not move")
	}
	s.Leave()
	if l.Used() != 0 || len(l.accounts) != 0 || l.owners != 0 {
		t.Errorf("%d are left, %d accounts, %d owners", l.Used(), len(l.accounts), l.owners)
	}
}

// Shows who is over the average, so that cutting those ends any excess and spares the others.
func TestExcessive(t *testing.T) {
	l := New(Config{Max: 10})
	small, large, honest := join(l, Client{Address: address(1)}), join(l, Client{Address: address(1)}), join(l, Client{Address: address(2)})
	small.Add(10)
	large.Add(1000)
	honest.Add(100)
	if small.Excessive() || honest.Excessive() || !large.Excessive() {
		t.Errorf("small %v, large %v, another address %v", small.Excessive(), large.Excessive(), honest.Excessive())
	}
	if small.Over(400) || honest.Over(400) || !large.Over(400) {
		t.Errorf("of 400: small %v, large %v, another address %v", small.Over(400), large.Over(400), honest.Over(400))
	}
	large.Add(-1000)
	if honest.Add(-10); !honest.Excessive() {
		t.Error("nobody is over the average")
	}
}

// Shows that no client starves: many greedy clients always have requests in the queue, hold as much
// as they can, and release in any order. A newcomer gets its turn after at most one turn of each
// other client.
func TestNobodyStarves(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		l := New(Config{Max: 1 + rnd.Int64N(20)})
		clients, each := 1+rnd.IntN(10), 1+rnd.IntN(30)
		var waiting []*waiter
		ask := func(s *Share) *waiter {
			l.mu.Lock()
			defer l.mu.Unlock()
			w := &waiter{share: s, want: 1, least: 1, served: make(chan struct{})}
			if w.got = l.grant(s, 1, 1); w.got == 0 {
				l.enqueue(w)
			}
			return w
		}
		for i := range clients {
			for range each {
				waiting = append(waiting, ask(join(l, Client{Address: address(i)})))
			}
		}
		newcomer := ask(join(l, Client{Address: address(1000)}))
		steps := 0
		for ; newcomer.got == 0; steps++ {
			// One of those that have something releases it, and wants it again at once.
			i := rnd.IntN(len(waiting))
			for waiting[i].got == 0 {
				i = (i + 1) % len(waiting)
			}
			s := waiting[i].share
			s.Add(-1)
			waiting[i] = ask(s)
			if steps > clients {
				t.Fatalf("seed %d: the newcomer still waits after %d turns of %d clients", seed, steps, clients)
			}
		}
	}
}

// Shows that concurrent clients all get what they want, never pass the limit, and leave nothing
// behind.
func TestConcurrentClients(t *testing.T) {
	l := New(Config{Max: 50})
	done := make(chan struct{})
	for i := range 40 {
		s := join(l, Client{Address: address(i % 4)})
		go func() {
			for range 200 {
				n, _ := s.Take(t.Context(), 10, 5)
				if used := l.Used(); n < 5 || used >= 55 {
					t.Errorf("got %d, %d are used", n, used)
				}
				s.Add(-n)
			}
			s.Leave()
			done <- struct{}{}
		}()
	}
	for range 40 {
		<-done
	}
	if l.Used() != 0 || l.Waiting() != 0 {
		t.Errorf("%d are left, %d wait", l.Used(), l.Waiting())
	}
}

func BenchmarkTakeAndRelease(b *testing.B) {
	s := join(New(Config{Max: 1 << 20}), Client{Address: address(1), User: "u"})
	for b.Loop() {
		s.Take(b.Context(), 100, 100)
		s.Add(-100)
	}
}

// Shows that one user far above the limit keeps no other user out, and that the excess is bounded.
func TestOverdraft(t *testing.T) {
	const most = 1600
	for overdraft, want := range map[bool]int64{false: 0, true: most / overdraftOwnerShare} {
		l := New(Config{Max: most, Reserve: 100, Overdraft: overdraft})
		user := func(name string) *Share { return join(l, Client{Address: address(1), User: name}) }
		user("eve").Add(3 * most)
		eve, bob := user("eve"), user("bob")
		fill(10, eve, bob)
		if eve.Used() != 0 || bob.Used() != want {
			t.Errorf("eve got %d and bob %d, want 0 and %d", eve.Used(), bob.Used(), want)
		}
		bob.Is(bob.client)
		fill(10, user("a"), user("b"), user("c"))
		if got := l.Used() - 3*most; got != 2*want {
			t.Errorf("the others got %d, want %d", got, 2*want)
		}
		w := &waiter{share: user("d"), want: 10, least: 10, served: make(chan struct{})}
		l.enqueue(w)
		bob.Leave()
		if (w.got > 0) != overdraft {
			t.Errorf("overdraft %v: a waiter got %d after a release", overdraft, w.got)
		}
	}
}
