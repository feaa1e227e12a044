package cluster

import (
	"context"
	"fmt"

	"tidewater/security/auth"
)

// A link may remove only the ACLs that it has added. An ACL becomes an ordinary one when a user
// adds it, too, or when the link is deleted.

const kindCopyACLs = 38

// CopiedACLsAtOnce is how many ACLs of any size fit into one CopyACLs.
const CopiedACLsAtOnce = 200

var copiedACLTable = table[string, CopiedACL]{
	tableInfo: tableInfo{letter: 'j', title: "ACLs of links", commands: map[uint64]func() Command{kindCopyACLs: func() Command { return &CopyACLs{} }}},
	rows:      func(v *View) *map[string]CopiedACL { return &v.copiedACLs },
	key:       textKeys,
	codec:     withKey(func(c CopiedACL) string { return aclKey(c.ACL) }),
}

// CopiedACL says which link has added an ACL.
type CopiedACL struct {
	ACL  auth.ACL `cbor:"1,keyasint"`
	Link string   `cbor:"2,keyasint,omitempty"`
}

// CopiedACLs returns the ACLs that a link has added, in any order.
func (v *View) CopiedACLs(link string) (all []auth.ACL) {
	for _, c := range v.copiedACLs {
		if c.Link == link {
			all = append(all, c.ACL)
		}
	}
	return all
}

// CopyACLs is AlterACLs for a link. The error is ErrLinkChanged unless l is its newest revision.
func (c *Controller) CopyACLs(ctx context.Context, l *Link, change AlterACLs) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.links[l.Name].revision() != l.Revision {
			return nil, ErrLinkChanged
		}
		checked, err := p.alterACLs(change.Add, change.Remove)
		if err != nil {
			return nil, err
		}
		return &CopyACLs{Link: l.Name, Change: *checked.(*AlterACLs)}, nil
	})
	return err
}

// CopyACLs adds missing ACLs as those of a link, and removes ACLs of that link.
type CopyACLs struct {
	Link   string    `cbor:"1,keyasint,omitempty"`
	Change AlterACLs `cbor:"2,keyasint"`
}

func (c *CopyACLs) kind() uint64 { return kindCopyACLs }

func (c *CopyACLs) apply(s *state) (any, error) {
	if s.v.links[c.Link] == nil {
		return nil, fmt.Errorf("%w: link %s", ErrConflict, c.Link)
	}
	for _, a := range c.Change.Remove {
		if s.v.copiedACLs[aclKey(a)].Link == c.Link {
			aclTable.remove(s, aclKey(a))
			s.disownACLs(a)
		}
	}
	for _, a := range c.Change.Add {
		if _, exists := s.v.acls[aclKey(a)]; !exists {
			aclTable.put(s, aclKey(a), a)
			copiedACLTable.put(s, aclKey(a), CopiedACL{a, c.Link})
		}
	}
	return nil, nil
}

// disownACLs records that ACLs belong to no link.
func (s *state) disownACLs(acls ...auth.ACL) {
	for _, a := range acls {
		if key := aclKey(a); s.v.copiedACLs[key].Link != "" {
			copiedACLTable.remove(s, key)
		}
	}
}
