package connlimit

import (
	"fmt"
	"net/netip"
	"testing"
)

// The flood comes from more addresses than there are places, and its user has logged in from all.
// That user has also logged in from alice's address, before or after those others.
func TestLoginFromAFamiliarAddressOutlastsAFlood(t *testing.T) {
	t.Run("before", func(t *testing.T) { testFlood(t, 0) })
	t.Run("after", func(t *testing.T) { testFlood(t, flood-1) })
}

const alice, flood = 0, 2000

func testFlood(t *testing.T, visitAfter int) {
	w := &world{Limit: New(Config{Max: 100, Strangers: 32})}
	logIn := func(user string, machine int) {
		c := w.enter(machine, Stranger)
		c.Identify(user, User)
		c.Leave()
	}
	logIn("alice", alice)
	for machine := range flood {
		if logIn("mallory", 1+machine); machine == visitAfter {
			logIn("mallory", alice)
		}
	}
	for round := range 5 { // more than the places of one user
		returning, unknown := w.enter(alice, Stranger), w.enter(1+flood, Stranger)
		for machine := range flood {
			w.enter(1+machine, Stranger)
		}
		if returning.Leave() || !unknown.Leave() {
			t.Errorf("round %d: the flood has closed the familiar client, or not the other one", round)
		}
	}
}

func TestFamiliarIsBounded(t *testing.T) {
	f := NewFamiliar(16)
	address := func(i int) netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), 32)
	}
	for i := range 2 * addressesMax {
		f.LoggedIn(fmt.Sprint(i/8), address(i))
		f.LoggedIn(fmt.Sprint(i/8), address(i))
	}
	if len(f.usersAt) > addressesMax || f.addresses.Len() != addressesMax/8 {
		t.Errorf("it has %d addresses of %d users", len(f.usersAt), f.addresses.Len())
	}
	for i := range 2 * addressesMax {
		f.Take(address(i))
	}
	users := map[string]bool{}
	for _, p := range f.places {
		users[p.user] = true
	}
	if len(f.places) != 16 || len(users) != userPlacesShare {
		t.Errorf("%d users have taken %d places", len(users), len(f.places))
	}
}

func TestIdleConnectionsGiveTheirPlacesToNewOnes(t *testing.T) {
	f, shared, own := NewFamiliar(16), netip.MustParsePrefix("10.0.0.1/32"), netip.MustParsePrefix("10.0.0.2/32")
	f.LoggedIn("alice", shared)
	f.LoggedIn("alice", own)
	idle := []*Place{f.Take(shared), f.Take(shared)}
	if !f.Take(shared).Held() || !f.Take(own).Held() || idle[0].Held() || idle[1].Held() {
		t.Errorf("the idle connections keep their places: %v, %v", idle[0], idle[1])
	}
}

func TestAddressWithManyUsersGetsOnePart(t *testing.T) {
	f, shared := NewFamiliar(16), netip.MustParsePrefix("10.0.0.1/32")
	for i := range 16 {
		f.LoggedIn(fmt.Sprint(i), shared)
		f.Take(shared)
	}
	if len(f.places) != 16/userPlacesShare {
		t.Errorf("it has taken %d places", len(f.places))
	}
}
