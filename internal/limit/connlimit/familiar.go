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
	// Each user, and each address, gets one part in userPlacesShare of the places.
	userPlacesShare = 8
)

// Familiar remembers the addresses from which users have logged in. Before its login, a client
// looks like any connection of a flood from many addresses. So a few places are only for clients at
// familiar addresses. They count for one of the users who have logged in there. No user or address
// can take them all, and no user's logins remove another's address. Familiar is not safe for
// concurrent use.
type Familiar struct {
	usersAt   map[netip.Prefix][]string
	addresses *simplelru.LRU[string, []netip.Prefix] // by user, the oldest first
	listed    int                                    // the sum of these lists

	placesMax, places int
	placesOf          map[string]int
	placesAt          map[netip.Prefix]int
}

// NewFamiliar returns a Familiar with so many places.
func NewFamiliar(places int) *Familiar {
	f := &Familiar{usersAt: map[netip.Prefix][]string{}, placesMax: places, placesOf: map[string]int{}, placesAt: map[netip.Prefix]int{}}
	f.addresses, _ = simplelru.NewLRU[string, []netip.Prefix](math.MaxInt, nil) // fails only for a size below 1
	return f
}

// LoggedIn records a login.
func (f *Familiar) LoggedIn(user string, from netip.Prefix) {
	list, _ := f.addresses.Get(user)
	if i := slices.Index(list, from); i >= 0 {
		list = slices.Delete(list, i, i+1)
	} else {
		f.usersAt[from], f.listed = append(f.usersAt[from], user), f.listed+1
	}
	if len(list) == userAddressesMax {
		f.forget(user, list[:1])
		list = slices.Delete(list, 0, 1)
	}
	f.addresses.Add(user, append(list, from))
	for f.listed > addressesMax {
		oldest, list, _ := f.addresses.RemoveOldest()
		f.forget(oldest, list)
	}
}

func (f *Familiar) forget(user string, list []netip.Prefix) {
	f.listed -= len(list)
	for _, from := range list {
		if f.usersAt[from] = slices.DeleteFunc(f.usersAt[from], func(u string) bool { return u == user }); len(f.usersAt[from]) == 0 {
			delete(f.usersAt, from)
		}
	}
}

// Take returns a place for a connection without a login, or nil. The caller calls the result once,
// after the login or at the end of the connection.
func (f *Familiar) Take(from netip.Prefix) (release func()) {
	part := max(f.placesMax/userPlacesShare, 1)
	if f.places >= f.placesMax || f.placesAt[from] >= part {
		return nil
	}
	// The search is short, because only a few users can have their whole part.
	i := slices.IndexFunc(f.usersAt[from], func(user string) bool { return f.placesOf[user] < part })
	if i < 0 {
		return nil
	}
	user := f.usersAt[from][i]
	f.places++
	f.placesOf[user]++
	f.placesAt[from]++
	return func() {
		f.places--
		countDown(f.placesOf, user)
		countDown(f.placesAt, from)
	}
}

func countDown[K comparable](counts map[K]int, key K) {
	if counts[key]--; counts[key] == 0 {
		delete(counts, key)
	}
}
