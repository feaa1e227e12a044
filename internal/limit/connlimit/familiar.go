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

	placesMax int
	places    []*Place // the oldest first
}

// Place protects one connection without a login. A nil Place protects nothing.
type Place struct {
	user string
	from netip.Prefix
	held bool
}

// Held reports whether the connection still has the place.
func (p *Place) Held() bool { return p != nil && p.held }

// NewFamiliar returns a Familiar with so many places.
func NewFamiliar(places int) *Familiar {
	f := &Familiar{usersAt: map[netip.Prefix][]string{}, placesMax: places}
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

// Take returns a place for a connection without a login, or nil. The caller calls Release after the
// login, or at the end of the connection. A new connection can take the place of an older one of
// its address or user. Otherwise a few idle connections would keep these places.
func (f *Familiar) Take(from netip.Prefix) *Place {
	users := f.usersAt[from]
	if len(users) == 0 {
		return nil
	}
	isHere := func(p *Place) bool { return p.from == from }
	if f.hasPart(isHere) {
		f.Release(f.places[slices.IndexFunc(f.places, isHere)])
	}
	// The search is short, because only a few users can have their whole part.
	i := slices.IndexFunc(users, func(user string) bool { return !f.hasPart(ofUser(user)) })
	if i < 0 {
		i = 0
		f.Release(f.places[slices.IndexFunc(f.places, ofUser(users[0]))])
	}
	if len(f.places) >= f.placesMax {
		return nil
	}
	p := &Place{user: users[i], from: from, held: true}
	f.places = append(f.places, p)
	return p
}

// Release frees a place, if it is held.
func (f *Familiar) Release(p *Place) {
	if p.Held() {
		p.held = false
		f.places = slices.DeleteFunc(f.places, func(other *Place) bool { return other == p })
	}
}

func ofUser(user string) func(*Place) bool { return func(p *Place) bool { return p.user == user } }

// hasPart reports whether the places that match are as many as one user or address may have.
func (f *Familiar) hasPart(matches func(*Place) bool) bool {
	n := 0
	for _, p := range f.places {
		if matches(p) {
			n++
		}
	}
	return n >= max(f.placesMax/userPlacesShare, 1)
}
