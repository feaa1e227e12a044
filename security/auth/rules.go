package auth

import (
	"cmp"
	"slices"
	"strings"
)

// Rules are ACLs in a form that answers questions. They never change.
type Rules struct {
	all []ACL // sorted
	// literal and prefixed are by name; lengths are those of the prefixes.
	literal, prefixed map[resource][]ACL
	lengths           map[ResourceType][]int
	// roles has the principals of the roles of each user and group.
	roles map[Principal][]Principal
}

type resource struct {
	kind ResourceType
	name string
}

// NewRules makes rules of ACLs, which it keeps, changes and sorts. Their hosts may be in any form:
// the rules have the canonical one.
func NewRules(acls []ACL) *Rules {
	for i := range acls {
		acls[i] = acls[i].Canonical()
	}
	slices.SortFunc(acls, compareACLs)
	acls = slices.Compact(acls)
	r := &Rules{all: acls, literal: map[resource][]ACL{}, prefixed: map[resource][]ACL{}, lengths: map[ResourceType][]int{}}
	r.roles = map[Principal][]Principal{}
	for _, a := range acls {
		if role, ok := a.MemberOf(); ok {
			r.roles[a.Principal] = append(r.roles[a.Principal], RolePrincipal(role))
			continue
		}
		at := resource{a.Resource, a.Name}
		if a.Pattern == Literal {
			r.literal[at] = append(r.literal[at], a)
			continue
		}
		r.prefixed[at] = append(r.prefixed[at], a)
		if n := len(a.Name); !slices.Contains(r.lengths[a.Resource], n) {
			r.lengths[a.Resource] = append(r.lengths[a.Resource], n)
		}
	}
	return r
}

func compareACLs(a, b ACL) int {
	return cmp.Or(cmp.Compare(a.Resource, b.Resource), strings.Compare(a.Name, b.Name), cmp.Compare(a.Pattern, b.Pattern),
		strings.Compare(string(a.Principal), string(b.Principal)), strings.Compare(a.Host, b.Host),
		cmp.Compare(a.Operation, b.Operation), cmp.Compare(a.Permission, b.Permission))
}

// All returns the ACLs, sorted. The caller must not change them.
func (r *Rules) All() []ACL { return r.all }

// Find lists the ACLs that a filter chooses, by resource.
func (r *Rules) Find(f *Filter) []ACL {
	var out []ACL
	for i := range r.all {
		if f.Matches(&r.all[i]) {
			out = append(out, r.all[i])
		}
	}
	return out
}

// about calls fn with the ACLs that are about a resource, a list for each name.
func (r *Rules) about(kind ResourceType, name string, fn func([]ACL)) {
	fn(r.literal[resource{kind, name}])
	if name != wildcard {
		fn(r.literal[resource{kind, wildcard}])
	}
	for _, n := range r.lengths[kind] {
		if n <= len(name) {
			fn(r.prefixed[resource{kind, name[:n]}])
		}
	}
}

// Client is somebody who asks.
type Client struct {
	Principal Principal `cbor:"1,keyasint,omitempty"`
	Host      string    `cbor:"2,keyasint,omitempty"` // the address it comes from, as netip.Addr writes it, without a zone
	// How it logged in, as in Login.
	ByToken    bool `cbor:"-"`
	ByPassword bool `cbor:"3,keyasint,omitempty"`
	// Groups are those of Login. They must not be changed.
	Groups []string `cbor:"4,keyasint,omitempty"`
	// ForTransform is set if a broker sends the request for a transform. No login sets it.
	ForTransform bool `cbor:"-"`
}

// speaksOf says whether an ACL is about an operation. What lets somebody read,
// write, delete or alter lets them describe, too; a denial is of itself alone.
func (a *ACL) speaksOf(o Operation) bool {
	if a.Operation == o || a.Operation == All {
		return true
	}
	if a.Permission == Deny {
		return false
	}
	switch o {
	case Describe:
		return a.Operation == Read || a.Operation == Write || a.Operation == Delete || a.Operation == Alter
	case DescribeConfigs:
		return a.Operation == AlterConfigs
	}
	return false
}

// Authorizer decides what clients may do.
type Authorizer struct {
	// Rules returns the newest rules; it must be cheap.
	Rules func() *Rules
	// SuperUsers may do everything, whatever the rules say.
	SuperUsers map[Principal]bool
	// AllowWithoutACL lets everybody use what no ACL is about
	// (allow.everyone.if.no.acl.found), but for delegation tokens: nobody is to be
	// somebody else because an ACL was forgotten.
	AllowWithoutACL bool
	// ClosedTopic is a topic that AllowWithoutACL does not open: the audit log.
	ClosedTopic string
	// SecretTopic is a topic that only administrators read, whatever its ACLs allow: the code of
	// transforms.
	SecretTopic string
}

// Allows decides by rules, which are given so that a caller can keep the answer
// as long as they are the newest.
func (z *Authorizer) Allows(rules *Rules, c *Client, o Operation, kind ResourceType, name string) bool {
	if z.SuperUsers[c.Principal] {
		return true
	}
	if o == Read && kind == Topic && name != "" && name == z.SecretTopic && !z.Administers(c) {
		return false
	}
	if c.Principal == LinkReader {
		return o == Describe || kind == Topic && (o == Read || o == DescribeConfigs)
	}
	who := subject{client: c, rules: rules}
	known, allowed, denied := false, false, false
	rules.about(kind, name, func(acls []ACL) {
		for i := range acls {
			a := &acls[i]
			known = true
			if who.matches(a) && a.speaksOf(o) {
				allowed = allowed || a.Permission == Allow
				denied = denied || a.Permission == Deny
			}
		}
	})
	open := z.AllowWithoutACL && kind != DelegationToken && kind != User && (kind != Topic || name == "" || name != z.ClosedTopic)
	return !denied && (allowed || !known && open)
}

// Administers reports whether a client is an administrator: a super user, or a client that ACLs let
// alter the cluster. Without an Authorizer, nobody is.
func (z *Authorizer) Administers(c *Client) bool {
	return z != nil && (z.SuperUsers[c.Principal] || !z.AllowWithoutACL && z.Allows(z.Rules(), c, Alter, Cluster, ClusterName))
}

// AllowsSome says whether there is any name that Allows would find allowed. An
// idempotent producer needs that of topics to write to.
func (z *Authorizer) AllowsSome(rules *Rules, c *Client, o Operation, kind ResourceType) bool {
	// A name that nobody has: super users, and everybody where no ACL is needed.
	if z.Allows(rules, c, o, kind, "\x00") {
		return true
	}
	who := subject{client: c, rules: rules}
	var denied []*ACL
	for i := range rules.all {
		if a := &rules.all[i]; a.Resource == kind && a.Permission == Deny && who.matches(a) && a.speaksOf(o) {
			denied = append(denied, a)
		}
	}
	return slices.ContainsFunc(rules.all, func(a ACL) bool {
		return a.Resource == kind && a.Permission == Allow && who.matches(&a) && a.speaksOf(o) &&
			!slices.ContainsFunc(denied, func(d *ACL) bool { return d.hides(&a) })
	})
}

// hides says whether a denial covers everything that a permission names.
func (a *ACL) hides(b *ACL) bool {
	switch {
	case a.Pattern == Literal && a.Name == wildcard:
		return true
	case a.Pattern == Prefixed:
		return strings.HasPrefix(b.Name, a.Name) && (b.Pattern == Prefixed || b.Name != wildcard)
	}
	return b.Pattern == Literal && a.Name == b.Name
}

// Operations are what a client may do to a resource, as the bits of Kafka's
// "authorized operations".
func (z *Authorizer) Operations(rules *Rules, c *Client, kind ResourceType, name string) int32 {
	bits := int32(0)
	for _, o := range operations(kind) {
		if z.Allows(rules, c, o, kind, name) {
			bits |= 1 << o
		}
	}
	return bits
}

// EveryOperation are the bits of a resource's operations, all of them.
func EveryOperation(kind ResourceType) int32 {
	bits := int32(0)
	for _, o := range operations(kind) {
		bits |= 1 << o
	}
	return bits
}
