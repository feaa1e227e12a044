package connlimit

import (
	"fmt"
	"net/netip"
	"testing"
)

// The flood comes from more addresses than there are places, and its user has logged in from all.
func TestLoginFromAFamiliarAddressOutlastsAFlood(t *testing.T) {
	const alice, flood = 0, 2000
	w := &world{Limit: New(Config{Max: 100, Strangers: 32})}
	logIn := func(user string, machine int) {
		c := w.enter(machine, Stranger)
		c.Identify(user, User)
		c.Leave()
	}
	logIn("alice", alice)
	for machine := range flood {
		logIn("mallory", 1+machine)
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
	if len(f.userAt) > addressesMax || f.addresses.Len() != addressesMax/8 {
		t.Errorf("it has %d addresses of %d users", len(f.userAt), f.addresses.Len())
	}
	taken := 0
	for i := range 2 * addressesMax {
		if f.Take(address(i)) != nil {
			taken++
		}
	}
	if taken != 16 || len(f.placesOf) != userPlacesShare {
		t.Errorf("%d users have taken %d places", len(f.placesOf), taken)
	}
}
