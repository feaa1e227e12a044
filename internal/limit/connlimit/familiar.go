package connlimit

import (
	"math"
	"net/netip"
	"slices"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// Familiar remembers addressesMax addresses, and the newest userAddressesMax of each user.
	addressesMax, userAddressesMax = 16_384, 1024
	// Each user gets one part in userPlacesShare of the places.
	userPlacesShare = 8
)

// Familiar remembers the addresses from which users have logged in. Before its login, a client
// looks like any connection of a flood from many addresses. So a few places are only for clients at
// familiar addresses. They count for the user who has last logged in there, and one user cannot
// take them all. Familiar is not safe for concurrent use.
type Familiar struct {
	userAt    map[netip.Prefix]string
	addresses *simplelru.LRU[string, []netip.Prefix] // by user, the oldest first
	listed    int                                    // the sum of these lists

	placesMax, places int
	placesOf          map[string]int
}

// NewFamiliar returns a Familiar with so many places.
func NewFamiliar(places int) *Familiar {
	f := &Familiar{userAt: map[netip.Prefix]string{}, placesMax: places, placesOf: map[string]int{}}
	f.addresses, _ = simplelru.NewLRU[string, []netip.Prefix](math.MaxInt, nil) // fails only for a size below 1
	return f
}

// LoggedIn records a login.
func (f *Familiar) LoggedIn(user string, from netip.Prefix) {
	list, _ := f.addresses.Get(user)
	if i := slices.Index(list, from); i >= 0 {
		list, f.listed = slices.Delete(list, i, i+1), f.listed-1
	} else if len(list) == userAddressesMax {
		f.forget(user, list[:1])
		list = slices.Delete(list, 0, 1)
	}
	f.addresses.Add(user, append(list, from))
	for f.userAt[from], f.listed = user, f.listed+1; f.listed > addressesMax; {
		oldest, list, _ := f.addresses.RemoveOldest()
		f.forget(oldest, list)
	}
}

func (f *Familiar) forget(user string, list []netip.Prefix) {
	for _, from := range list {
		if f.listed--; f.userAt[from] == user {
			delete(f.userAt, from)
		}
	}
}

// Take returns a place for a connection without a login, or nil. The caller calls the result once,
// after the login or at the end of the connection.
func (f *Familiar) Take(from netip.Prefix) (release func()) {
	user, ok := f.userAt[from]
	if !ok || f.places >= f.placesMax || f.placesOf[user] >= max(f.placesMax/userPlacesShare, 1) {
		return nil
	}
	f.places++
	f.placesOf[user]++
	return func() {
		f.places--
		if f.placesOf[user]--; f.placesOf[user] == 0 {
			delete(f.placesOf, user)
		}
	}
}
