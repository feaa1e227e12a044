package quota

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
)

// Match says which users, client ids or addresses a Name selects. The numbers are stored.
type Match uint8

const (
	// Any: the Entity does not look at them.
	Any Match = iota
	// Default: those without a quota under their own name.
	Default
	// Exact: the one of that name.
	Exact
)

// Name is one part of an Entity.
type Name struct {
	Match Match  `cbor:"1,keyasint,omitempty"`
	Text  string `cbor:"2,keyasint,omitempty"` // of Exact only, not empty
}

// Named is the Name of one user, client id or address.
func Named(text string) Name { return Name{Exact, text} }

// compare puts names before the default, and that before nothing.
func (n Name) compare(m Name) int {
	return cmp.Or(cmp.Compare(m.Match, n.Match), strings.Compare(n.Text, m.Text))
}

// Entity is what a quota applies to: a user, a client id, a user's client id, or an
// address.
type Entity struct {
	User     Name `cbor:"1,keyasint,omitempty"`
	ClientID Name `cbor:"2,keyasint,omitempty"`
	IP       Name `cbor:"3,keyasint,omitempty"`
}

// nameBytesMax bounds names, in quotas and in accounts.
const nameBytesMax = 1 << 10

// Check returns why e cannot have a quota.
func (e Entity) Check() error {
	for _, n := range [...]Name{e.User, e.ClientID, e.IP} {
		if n.Match > Exact || (n.Match == Exact) != (n.Text != "") || len(n.Text) > nameBytesMax {
			return fmt.Errorf("%w: a name has 1 to %d bytes", ErrInvalid, nameBytesMax)
		}
	}
	switch clients := e.User.Match != Any || e.ClientID.Match != Any; {
	case clients && e.IP.Match != Any:
		return fmt.Errorf("%w: an address has quotas of its own, not together with a user or client id", ErrInvalid)
	case !clients && e.IP.Match == Any:
		return fmt.Errorf("%w: nobody is named: want a user, a client id, both, or an address", ErrInvalid)
	case e.IP.Match == Exact:
		if ip, err := ParseIP(e.IP.Text); err != nil || ip != e.IP.Text {
			return fmt.Errorf("%w: %q is no address in its shortest form", ErrInvalid, e.IP.Text)
		}
	}
	return nil
}

// Has returns an error if quotas of a kind do not apply to such entities.
func (e Entity) Has(k Kind) error {
	if (k == Connections) != (e.IP.Match != Any) {
		return fmt.Errorf("%w: %s is not for %s", ErrInvalid, k, e)
	}
	return nil
}

// String names the entity for people.
func (e Entity) String() string {
	var out []string
	for _, part := range [...]struct {
		what string
		Name
	}{{"user", e.User}, {"client id", e.ClientID}, {"address", e.IP}} {
		switch part.Match {
		case Default:
			out = append(out, "every other "+part.what)
		case Exact:
			out = append(out, fmt.Sprintf("%s %q", part.what, part.Text))
		}
	}
	return strings.Join(out, " with ")
}

// ParseIP returns an address in the form that connections have.
func ParseIP(text string) (string, error) {
	ip, err := netip.ParseAddr(text)
	if err != nil {
		return "", fmt.Errorf("%w: %q is no IP address", ErrInvalid, text)
	}
	return ip.Unmap().String(), nil
}
