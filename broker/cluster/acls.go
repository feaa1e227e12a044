package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"tidewater/internal/wire"
	"tidewater/security/auth"
)

const (
	aclsMax = 50_000

	kindAlterACLs = 21
)

var aclTable = table[string, auth.ACL]{
	about: about{letter: 'a', title: "ACLs",
		commands: map[uint64]func() Command{kindAlterACLs: func() Command { return &AlterACLs{} }}},
	rows:      func(v *View) *map[string]auth.ACL { return &v.acls },
	key:       textKeys,
	versionOf: aclVersion,
	codec:     withKey(appendACL, decodeACL, aclKey),
	onChange:  func(v *View) { v.rules = &rules{} },
}

// aclVersion returns the version of a stored ACL. Those of roles have the same fields as others,
// but a version that older builds refuse. Otherwise an older read replica or restore would take the
// ACLs from the bucket, and ignore what a role denies.
func aclVersion(a auth.ACL) byte {
	if a.NeedsRoles() {
		return 10
	}
	return 4
}

// aclKey returns the key of an ACL in its table: the whole ACL.
func aclKey(a auth.ACL) string { return string(appendACL(nil, a)) }

// rules caches the Rules of a view. They are built when they are first needed.
type rules struct {
	once sync.Once
	made *auth.Rules
}

// Rules returns the ACLs. All views return the same Rules until an ACL changes.
func (v *View) Rules() *auth.Rules {
	v.rules.once.Do(func() { v.rules.made = auth.NewRules(slices.Collect(maps.Values(v.acls))) })
	return v.rules.made
}

// AlterACLs adds ACLs and removes others. An ACL that exists is not added again, and a missing one
// need not be removed. All changes of roles and their members come through here.
func (c *Controller) AlterACLs(ctx context.Context, add, remove []auth.ACL) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) { return p.alterACLs(add, remove) })
	return err
}

func (p planner) alterACLs(add, remove []auth.ACL) (Command, error) {
	if err := p.checkCount(len(p.v.acls)+len(add), aclsMax, "ACLs"); err != nil {
		return nil, err
	}
	var canonical []auth.ACL
	for _, a := range add {
		if err := a.Validate(); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalidRequest, err)
		}
		if _, membership := a.MemberOf(); (membership || a.NeedsRoles()) && p.v.featureLevel < levelRoles {
			return nil, fmt.Errorf("%w: roles need level %d, it works at %d: when all brokers have this build, run 'tidewater features raise'",
				ErrLevelTooLow, levelRoles, p.v.featureLevel)
		}
		canonical = append(canonical, a.Canonical())
	}
	return &AlterACLs{Add: canonical, Remove: p.v.storedACLs(remove)}, nil
}

// storedACLs finds the ACLs in their stored form. Older builds stored an address as the client
// wrote it, so several stored ACLs may have the same meaning.
func (v *View) storedACLs(acls []auth.ACL) []auth.ACL {
	if len(acls) == 0 {
		return nil
	}
	wanted := make(map[auth.ACL]bool, len(acls))
	for _, a := range acls {
		wanted[a.Canonical()] = true
	}
	var out []auth.ACL
	for _, at := range slices.Sorted(maps.Keys(v.acls)) {
		if a := v.acls[at]; wanted[a.Canonical()] {
			out = append(out, a)
		}
	}
	return out
}

// AlterACLs adds ACLs and removes others.
type AlterACLs struct{ Add, Remove []auth.ACL }

func (a *AlterACLs) kind() uint64  { return kindAlterACLs }
func (a *AlterACLs) version() byte { return 4 }

func (a *AlterACLs) appendTo(p []byte) []byte {
	return appendList(appendList(p, a.Add, appendACL), a.Remove, appendACL)
}

func (a *AlterACLs) decode(c *cursor) {
	a.Add, a.Remove = list(c, decodeACL), list(c, decodeACL)
}

func (a *AlterACLs) apply(s *state) (any, error) {
	for _, one := range a.Remove {
		aclTable.remove(s, aclKey(one))
	}
	for _, one := range a.Add {
		aclTable.put(s, aclKey(one), one)
	}
	return nil, nil
}

func appendACL(b []byte, a auth.ACL) []byte {
	b = append(b, byte(a.Resource), byte(a.Pattern))
	b = wire.AppendBytes(wire.AppendBytes(wire.AppendBytes(b, a.Name), string(a.Principal)), a.Host)
	return append(b, byte(a.Operation), byte(a.Permission))
}

func decodeACL(c *cursor) auth.ACL {
	return auth.ACL{Resource: auth.ResourceType(c.Uint8()), Pattern: auth.Pattern(c.Uint8()), Name: c.string(), Principal: auth.Principal(c.string()),
		Host: c.string(), Operation: auth.Operation(c.Uint8()), Permission: auth.Permission(c.Uint8())}
}
