package auth

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A role consists of ordinary ACLs (docs/decisions/0031-roles.md):
//
//	principal     resource            meaning
//	Role:ops      Topic orders        a right of the role, or a denial
//	User:alice    User "Role:ops"     alice is a member
//	Group:sre     User "Role:ops"     every client whose token lists the group sre is a member
//	Role:ops      User "Role:ops"     the role exists, even without rights and members
//
// The principal of a client always begins with "User:". So no name of a user can be mistaken for a
// role or a group.

const (
	rolePrefix  = "Role:"
	groupPrefix = "Group:"
	// roleBytesMax limits the name of a role.
	roleBytesMax = 128
)

// RolePrincipal returns the principal that stands for a role in ACLs.
func RolePrincipal(role string) Principal { return Principal(rolePrefix + role) }

// GroupPrincipal returns the principal that stands for a group of the OpenID provider. It can only
// be a member of roles.
func GroupPrincipal(group string) Principal { return Principal(groupPrefix + group) }

// IsRole reports whether the principal stands for a role.
func (p Principal) IsRole() bool { return strings.HasPrefix(string(p), rolePrefix) }

// Membership returns the ACL that makes a user or a group a member of a role. With the role's own
// principal as the member, it returns the ACL that keeps an empty role in existence.
func Membership(role string, member Principal) ACL {
	return ACL{Resource: User, Pattern: Literal, Name: rolePrefix + role, Principal: member, Host: wildcard, Operation: All, Permission: Allow}
}

// MemberOf returns the role of an ACL that Membership has made, and false for all other ACLs.
func (a *ACL) MemberOf() (role string, ok bool) {
	role, ok = strings.CutPrefix(a.Name, rolePrefix)
	return role, ok && *a == Membership(role, a.Principal)
}

// ValidateRole returns why a text is not the name of a role.
func ValidateRole(name string) error {
	foreign := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("._-", r)
	}
	if name == "" || len(name) > roleBytesMax || strings.ContainsFunc(name, foreign) {
		return fmt.Errorf("role %q: want 1 to %d letters, digits, dots, hyphens and underscores", name, roleBytesMax)
	}
	return nil
}

// validatePrincipal returns why the ACL's principal does not fit its resource.
func (a *ACL) validatePrincipal() error {
	if a.Resource == User && strings.HasPrefix(a.Name, rolePrefix) {
		return a.validateMembership()
	}
	if role, ok := strings.CutPrefix(string(a.Principal), rolePrefix); ok {
		return ValidateRole(role)
	}
	if strings.HasPrefix(string(a.Principal), groupPrefix) {
		return fmt.Errorf("principal %q: a group gets its rights from roles: use 'tidewater role add-member'", a.Principal)
	}
	if a.Principal.Validate() != nil {
		return fmt.Errorf("principal %q: want %sNAME or %sNAME", a.Principal, userPrefix, rolePrefix)
	}
	return nil
}

func (a *ACL) validateMembership() error {
	role, ok := a.MemberOf()
	if !ok {
		return fmt.Errorf("the membership of %s must be literal, and allow all operations from all hosts: use 'tidewater role add-member'", a.Name)
	}
	if err := ValidateRole(role); err != nil {
		return err
	}
	group, isGroup := strings.CutPrefix(string(a.Principal), groupPrefix)
	switch {
	case a.Principal == RolePrincipal(role):
	case a.Principal.IsRole():
		return errors.New("a role cannot be a member of another role: add its members instead")
	case isGroup && group == wildcard:
		return fmt.Errorf("member %q: groups have no wildcard: name a group, or use %s for all users", a.Principal, Everybody)
	case isGroup && (group == "" || len(group) > nameBytesMax), !isGroup && a.Principal.Validate() != nil:
		return fmt.Errorf("member %q: want %sNAME or %sNAME", a.Principal, userPrefix, groupPrefix)
	}
	return nil
}

// Role is what the ACLs say about one role.
type Role struct {
	Name    string
	Members []Principal // users and groups, sorted
	ACLs    []ACL       // its rights and denials
}

// Roles returns all roles that an ACL mentions, sorted by name.
func (r *Rules) Roles() []Role {
	found := map[string]Role{}
	for _, a := range r.all {
		name, membership := a.MemberOf()
		if !membership && !a.Principal.IsRole() {
			continue
		}
		if !membership {
			name = strings.TrimPrefix(string(a.Principal), rolePrefix)
		}
		role := found[name]
		switch {
		case !membership:
			role.ACLs = append(role.ACLs, a)
		case !a.Principal.IsRole():
			role.Members = append(role.Members, a.Principal)
		}
		role.Name = name
		found[name] = role
	}
	return slices.SortedFunc(maps.Values(found), func(a, b Role) int { return strings.Compare(a.Name, b.Name) })
}

// RolesOf returns the principals of a client's roles, sorted.
func (r *Rules) RolesOf(c *Client) []Principal {
	roles := slices.Concat(r.roles[c.Principal], r.roles[Everybody])
	for _, group := range c.Groups {
		roles = append(roles, r.roles[GroupPrincipal(group)]...)
	}
	slices.Sort(roles)
	return slices.Compact(roles)
}

// Names reports whether a client is a super user, or an ACL names the client or one of its groups.
// ACLs for all users do not count.
func (z *Authorizer) Names(c *Client) bool {
	rules := z.Rules()
	return c.Principal != Everybody && (z.SuperUsers[c.Principal] ||
		slices.ContainsFunc(c.Groups, func(group string) bool { return len(rules.roles[GroupPrincipal(group)]) > 0 }) ||
		slices.ContainsFunc(rules.all, func(a ACL) bool { return a.Principal == c.Principal }))
}

// subject is a client during one decision. It looks up the client's roles when the first ACL of a
// role needs them, so decisions without roles cost nothing more.
type subject struct {
	client   *Client
	rules    *Rules
	roles    []Principal
	hasRoles bool // roles has been looked up
}

// matches reports whether an ACL applies to the client.
func (s *subject) matches(a *ACL) bool {
	if a.Host != wildcard && a.Host != s.client.Host {
		return false
	}
	if !a.Principal.IsRole() {
		return a.Principal == s.client.Principal || a.Principal == Everybody
	}
	if !s.hasRoles {
		s.roles, s.hasRoles = s.rules.RolesOf(s.client), true
	}
	_, member := slices.BinarySearch(s.roles, a.Principal)
	return member
}
