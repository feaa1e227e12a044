package quota

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
	"unsafe"
)

var start = time.Unix(1_700_000_000, 0)

// Shows Kafka's order: the quota of a user's client id comes first, then the user's,
// then the client id's, each by name before the default; and that all clients that share
// a quota share one account.
func TestTheMostExactQuotaHolds(t *testing.T) {
	each := Name{Match: Default}
	alice, app := Named("alice"), Named("app")
	limits := map[Entity]Limits{}
	// From the last to the first: each one that is added takes over.
	for i, c := range []struct {
		e    Entity
		want Client
	}{
		{Entity{ClientID: each}, Client{ClientID: "app"}},
		{Entity{ClientID: app}, Client{ClientID: "app"}},
		{Entity{User: each}, Client{User: "alice"}},
		{Entity{User: each, ClientID: each}, Client{User: "alice", ClientID: "app"}},
		{Entity{User: each, ClientID: app}, Client{User: "alice", ClientID: "app"}},
		{Entity{User: alice}, Client{User: "alice"}},
		{Entity{User: alice, ClientID: each}, Client{User: "alice", ClientID: "app"}},
		{Entity{User: alice, ClientID: app}, Client{User: "alice", ClientID: "app"}},
	} {
		limits[c.e] = Limits{ConsumerBytes: float64(i + 1)}
		table := NewTable(limits)
		perSecond, a := table.find(ConsumerBytes, Client{User: "alice", ClientID: "app", IP: "10.0.0.1"})
		if perSecond != float64(i+1) || a != (account{ConsumerBytes, c.want}) {
			t.Errorf("with a quota for %s: %v a second for %+v", c.e, perSecond, a)
		}
		if perSecond, _ := table.find(ProducerBytes, Client{User: "alice", ClientID: "app"}); perSecond != 0 {
			t.Errorf("a quota of another kind holds: %v", perSecond)
		}
	}
	if perSecond, _ := NewTable(limits).find(ConsumerBytes, Client{User: "bob"}); perSecond != 4 {
		t.Errorf("a client that does not say its id has %v, want the default's 4", perSecond)
	}
}

func TestAddresses(t *testing.T) {
	table := NewTable(map[Entity]Limits{{IP: Name{Match: Default}}: {Connections: 5}, {IP: Named("10.0.0.1")}: {Connections: 1}})
	for ip, want := range map[string]float64{"10.0.0.1": 1, "10.0.0.2": 5} {
		if perSecond, a := table.find(Connections, Client{IP: ip}); perSecond != want || a.IP != ip {
			t.Errorf("%s: %v for %+v", ip, perSecond, a)
		}
	}
	var none *Table
	if none.Has(Connections) || none.WindowOf(Connections, Client{IP: "10.0.0.1"}) != 0 {
		t.Error("there is a quota where there is none")
	}
}

// Shows that a client that waits as long as it is told owes nothing then, and that
// over any time it gets what its quota gives, the window, and one request.
func TestRateIsKept(t *testing.T) {
	const perSecond, request = 1000, 7001
	table := NewTable(map[Entity]Limits{{ClientID: Name{Match: Default}}: {ProducerBytes: perSecond}})
	var l Ledger
	c := Client{User: "alice", ClientID: "app"}
	now, used := start, 0.0
	for range 1000 {
		wait := l.Take(table, ProducerBytes, c, request, now)
		used += request
		now = now.Add(wait)
		if owed := l.Take(table, ProducerBytes, c, 0, now); owed != 0 {
			t.Fatalf("after a wait of %v it owes %v", wait, owed)
		}
		if most := perSecond*(now.Sub(start)+Window).Seconds() + request; used > most {
			t.Fatalf("%v used in %v", used, now.Sub(start))
		}
	}
	if least := perSecond * now.Sub(start).Seconds(); used < least {
		t.Errorf("it got %v, its quota is %v", used, least)
	}
	if wait := l.Take(table, ProducerBytes, Client{User: "alice", ClientID: "other"}, request, now); wait != 0 {
		t.Errorf("another client waits %v", wait)
	}
}

// Shows a wait as Kafka computes it, what a change of the quota does to it, and its
// bounds.
func TestWaits(t *testing.T) {
	var l Ledger
	c := Client{User: "alice"}
	of := func(k Kind, perSecond float64) *Table {
		var limits Limits
		limits[k] = perSecond
		return NewTable(map[Entity]Limits{{User: Named("alice")}: limits})
	}
	if wait := l.Take(of(ProducerBytes, 100), ProducerBytes, c, 1500, start); wait != 5*time.Second {
		t.Errorf("1500 bytes at 100 a second: %v", wait)
	}
	if wait := l.Take(of(ProducerBytes, 100), ProducerBytes, c, -400, start); wait != time.Second {
		t.Errorf("with 400 given back: %v", wait)
	}
	if wait := l.Take(of(ProducerBytes, 200), ProducerBytes, c, 0, start); wait != 0 {
		t.Errorf("the quota was raised, and it waits %v", wait)
	}
	if wait := l.Take(of(ProducerBytes, 1), ProducerBytes, c, 1e300, start); wait != 10*time.Minute {
		t.Errorf("the longest wait is %v", wait)
	}
	if wait := l.Take(of(RequestTime, 1), RequestTime, c, 1000, start); wait != time.Second {
		t.Errorf("for time it is %v", wait)
	}
	if wait := l.Take(nil, ProducerBytes, c, 1e9, start); wait != 0 {
		t.Errorf("without a quota: %v", wait)
	}
}

// Shows that who owes nothing may take any number at once, and the next is refused
// until that is paid, without being counted.
func TestTryTake(t *testing.T) {
	table := NewTable(map[Entity]Limits{{User: Name{Match: Default}}: {Mutations: 2}})
	var l Ledger
	c := Client{User: "alice"}
	for i, want := range []time.Duration{0, 5 * time.Second, 5 * time.Second} {
		if wait := l.TryTake(table, Mutations, c, 30, start); wait != want {
			t.Errorf("%d: %v", i, wait)
		}
	}
	if wait := l.TryTake(table, Mutations, c, 1, start.Add(5*time.Second)); wait != 0 {
		t.Errorf("when all is paid: %v", wait)
	}
}

// Shows that accounts do not pile up: idle ones go, and clients that change their
// names all the time cannot take more than the bound.
func TestAccountsAreBounded(t *testing.T) {
	table := NewTable(map[Entity]Limits{{ClientID: Name{Match: Default}}: {ProducerBytes: 1}})
	var l Ledger
	now := start
	for i := range accountsMax + 1000 {
		l.Take(table, ProducerBytes, Client{ClientID: fmt.Sprint(i)}, 1, now)
	}
	if n := len(l.accounts); n > accountsMax {
		t.Errorf("%d accounts", n)
	}
	for i := range 100 {
		now = now.Add(time.Second)
		l.Take(table, ProducerBytes, Client{ClientID: fmt.Sprint(i)}, 1, now)
	}
	if n := len(l.accounts); n > 11 {
		t.Errorf("%d accounts, one is in use", n)
	}
	long := strings.Repeat("x", 2*nameBytesMax)
	l.Take(table, ProducerBytes, Client{ClientID: long}, 20, now)
	if wait := l.Take(table, ProducerBytes, Client{ClientID: long}, 0, now); wait != 10*time.Second {
		t.Errorf("a client with a long name waits %v", wait)
	}
}

// Shows that using a quota costs no memory.
func TestTakeAllocatesNothing(t *testing.T) {
	table := NewTable(map[Entity]Limits{{ClientID: Name{Match: Default}}: {ProducerBytes: 1}})
	var l Ledger
	c := Client{User: "alice", ClientID: "app"}
	l.Take(table, ProducerBytes, c, 1, start)
	if n := testing.AllocsPerRun(100, func() { l.Take(table, ProducerBytes, c, 1, start) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestWhatCanBeAQuota(t *testing.T) {
	each := Name{Match: Default}
	for _, c := range []struct {
		e         Entity
		kind      string
		perSecond float64
		bad       string
	}{
		{Entity{User: Named("alice")}, "producer_byte_rate", 1024, ""},
		{Entity{User: each, ClientID: each}, "request_percentage", 0.5, ""},
		{Entity{ClientID: Named("app")}, "controller_mutation_rate", 0.1, ""},
		{Entity{IP: Named("::1")}, "connection_creation_rate", 10, ""},
		{Entity{}, "producer_byte_rate", 1, "nobody"},
		{Entity{User: Name{Match: Exact}}, "producer_byte_rate", 1, "a name has"},
		{Entity{User: each, IP: each}, "producer_byte_rate", 1, "quotas of its own"},
		{Entity{IP: Named("example.com")}, "connection_creation_rate", 1, "no address"},
		{Entity{IP: Named("0:0::1")}, "connection_creation_rate", 1, "no address"},
		{Entity{IP: each}, "consumer_byte_rate", 1, "is not for every other address"},
		{Entity{User: each}, "connection_creation_rate", 1, "is not for every other user"},
		{Entity{User: each}, "byte_rate", 1, `no "byte_rate"`},
		{Entity{User: each}, "producer_byte_rate", 0.9, "whole number"},
		{Entity{User: each}, "producer_byte_rate", 0, "more than 0"},
		{Entity{User: each}, "producer_byte_rate", math.NaN(), "more than 0"},
		{Entity{User: each}, "request_percentage", math.Inf(1), "at most"},
		{Entity{IP: each}, "connection_creation_rate", 1 << 31, "at most"},
	} {
		kind, err := ParseKind(c.kind)
		if err == nil {
			err = errors.Join(c.e.Check(), c.e.Has(kind), kind.Check(c.perSecond))
		}
		if (err == nil) != (c.bad == "") || err != nil && (!errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.bad)) {
			t.Errorf("%s %v for %s: %v", c.kind, c.perSecond, c.e, err)
		}
		if err == nil && kind.String() != c.kind {
			t.Errorf("%s is called %s", c.kind, kind)
		}
	}
}

func TestAccountKeepsNoLongName(t *testing.T) {
	table := NewTable(map[Entity]Limits{{ClientID: Name{Match: Default}}: {ProducerBytes: 1}})
	var l Ledger
	long := strings.Repeat("x", math.MaxInt16)
	for range 2 {
		l.Take(table, ProducerBytes, Client{ClientID: long}, 1, start)
	}
	for a := range l.accounts {
		if unsafe.StringData(a.ClientID) == unsafe.StringData(long) {
			t.Error("the account refers to the whole client id")
		}
	}
}
