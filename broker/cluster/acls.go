package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"tidewater/security/auth"
)

const (
	aclsMax = 50_000

	kindAlterACLs = 21
)

var aclTable = table[string, auth.ACL]{
	tableInfo: tableInfo{letter: 'a', title: "ACLs",
		commands: map[uint64]func() Command{kindAlterACLs: func() Command { return &AlterACLs{} }}},
	rows:     func(v *View) *map[string]auth.ACL { return &v.acls },
	key:      textKeys,
	codec:    withKey(aclKey),
	onChange: func(v *View) { v.rules = &rules{} },
}

// aclKey returns the key of an ACL in its table: the whole ACL.
func aclKey(a auth.ACL) string { return string(marshal(a)) }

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
	cmd := &AlterACLs{}
	for _, a := range add {
		if err := a.Validate(); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalidRequest, err)
		}
		cmd.Add = append(cmd.Add, a.Canonical())
	}
	for _, a := range remove {
		cmd.Remove = append(cmd.Remove, a.Canonical())
	}
	return cmd, nil
}

// AlterACLs adds ACLs and removes others.
type AlterACLs struct {
	Add    []auth.ACL `cbor:"1,keyasint,omitempty"`
	Remove []auth.ACL `cbor:"2,keyasint,omitempty"`
}

func (a *AlterACLs) kind() uint64 { return kindAlterACLs }

func (a *AlterACLs) apply(s *state) (any, error) {
	s.disownACLs(slices.Concat(a.Add, a.Remove)...)
	for _, one := range a.Remove {
		aclTable.remove(s, aclKey(one))
	}
	for _, one := range a.Add {
		aclTable.put(s, aclKey(one), one)
	}
	return nil, nil
}
