package quota

import (
	"cmp"
	"maps"
	"slices"
)

// Limits are an entity's quotas by Kind, a second; 0 is none.
type Limits [Kinds]float64

// Table is every quota that is set. A nil Table has none.
type Table struct {
	limits map[Entity]Limits
	set    [Kinds]bool // there is a quota of that kind
}

// NewTable returns a table of limits, which must not change afterwards.
func NewTable(limits map[Entity]Limits) *Table {
	t := &Table{limits: limits}
	for _, l := range limits {
		for k, perSecond := range l {
			t.set[k] = t.set[k] || perSecond > 0
		}
	}
	return t
}

// Has reports whether there is any quota of this kind.
func (t *Table) Has(k Kind) bool { return t != nil && t.set[k] }

// Entities lists the entities that have quotas: users with their client ids, client ids,
// addresses, by name.
func (t *Table) Entities() []Entity {
	if t == nil {
		return nil
	}
	return slices.SortedFunc(maps.Keys(t.limits), func(a, b Entity) int {
		return cmp.Or(a.User.compare(b.User), a.ClientID.compare(b.ClientID), a.IP.compare(b.IP))
	})
}

// Limits are the quotas of one entity.
func (t *Table) Limits(e Entity) Limits { return t.limits[e] }

// Client is the client that uses something. For Connections, only its address counts.
type Client struct{ User, ClientID, IP string }

// account identifies clients whose use is counted together: those of one quota. If the quota is for
// each user or client id, it has one account for each.
type account struct {
	kind Kind
	Client
}

// find returns the most specific quota for a client, and its account. perSecond is 0 if there is
// none.
func (t *Table) find(k Kind, c Client) (perSecond float64, a account) {
	if !t.Has(k) {
		return 0, a
	}
	each := Name{Match: Default}
	if k == Connections {
		if perSecond = t.limits[Entity{IP: Named(c.IP)}][k]; perSecond == 0 {
			perSecond = t.limits[Entity{IP: each}][k]
		}
		return perSecond, account{k, Client{IP: c.IP}}
	}
	user, id := Named(c.User), Named(c.ClientID)
	for _, e := range [...]Entity{
		{User: user, ClientID: id}, {User: user, ClientID: each}, {User: user},
		{User: each, ClientID: id}, {User: each, ClientID: each}, {User: each},
		{ClientID: id}, {ClientID: each},
	} {
		if perSecond = t.limits[e][k]; perSecond == 0 {
			continue
		}
		a.kind = k
		if e.User.Match != Any {
			a.User = c.User
		}
		if e.ClientID.Match != Any {
			a.ClientID = c.ClientID
		}
		return perSecond, a
	}
	return 0, a
}

// WindowOf is what a client may use at once, 0 for no bound.
func (t *Table) WindowOf(k Kind, c Client) float64 {
	perSecond, _ := t.find(k, c)
	return perSecond * Window.Seconds()
}
