package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/security/auth"
)

const (
	credentialsMax = 50_000
	userBytesMax   = 1 << 10

	kindAlterCredentials = 20
)

// The snapshot in the bucket has credentials only in encrypted form (Export).
var credentialTable = table[string, *UserCredential]{
	tableInfo: tableInfo{letter: 'u', title: "users", secret: true,
		commands: map[uint64]func() Command{kindAlterCredentials: func() Command { return &AlterCredentials{} }}},
	rows:  func(v *View) *map[string]*UserCredential { return &v.credentials },
	key:   textKeys,
	codec: withKey((*UserCredential).key),
}

// UserCredential is what the controller stores for a user's password, for one mechanism.
type UserCredential struct {
	User            string `cbor:"1,keyasint,omitempty"`
	auth.Credential `cbor:"2,keyasint"`
}

// Credential returns the credential of a user for a mechanism.
func (v *View) Credential(user string, m auth.Mechanism) (auth.Credential, bool) {
	c := v.credentials[credentialKey(user, m)]
	if c == nil {
		return auth.Credential{}, false
	}
	return c.Credential, true
}

// Credentials returns the credentials of all users, by name and mechanism.
func (v *View) Credentials() []*UserCredential {
	return slices.SortedFunc(maps.Values(v.credentials), func(a, b *UserCredential) int {
		if a.User != b.User {
			return strings.Compare(a.User, b.User)
		}
		return strings.Compare(string(a.Mechanism), string(b.Mechanism))
	})
}

// AlterCredentials sets credentials and removes others, all or none. For those in remove, only user
// and mechanism count.
func (c *Controller) AlterCredentials(ctx context.Context, set, remove []*UserCredential) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if err := p.checkCount(len(p.v.credentials)+len(set), credentialsMax, "credentials"); err != nil {
			return nil, err
		}
		for _, one := range set {
			if err := one.Validate(); err != nil {
				return nil, fmt.Errorf("%w: user %q: %w", ErrInvalidRequest, one.User, err)
			}
			if one.User == "" || len(one.User) > userBytesMax {
				return nil, fmt.Errorf("%w: a user's name has 1 to %d bytes", ErrInvalidRequest, userBytesMax)
			}
		}
		return &AlterCredentials{Set: set, Remove: remove}, nil
	})
	return err
}

// AlterCredentials sets and removes users' credentials.
type AlterCredentials struct {
	Set    []*UserCredential `cbor:"1,keyasint,omitempty"`
	Remove []*UserCredential `cbor:"2,keyasint,omitempty"` // only user and mechanism count
}

func (a *AlterCredentials) kind() uint64 { return kindAlterCredentials }

func (a *AlterCredentials) apply(s *state) (any, error) {
	for _, u := range a.Remove {
		credentialTable.remove(s, u.key())
	}
	for _, u := range a.Set {
		credentialTable.put(s, u.key(), u)
	}
	for _, u := range a.Remove {
		s.endDelegationsOf(u.User)
	}
	return nil, nil
}

// endDelegationsOf removes the delegation tokens of a removed user: those that are for the user,
// and those that the user created for others, since the user may know them.
func (s *state) endDelegationsOf(user string) {
	for _, m := range []auth.Mechanism{auth.ScramSHA256, auth.ScramSHA512} {
		if _, ok := s.v.Credential(user, m); ok {
			return
		}
	}
	gone := auth.UserPrincipal(user)
	s.endDelegations(func(t *auth.Delegation) bool { return t.Owner == gone || t.Requester == gone })
}

func mechanismByte(m auth.Mechanism) byte {
	if m == auth.ScramSHA512 {
		return 2
	}
	return 1
}

// credentialKey is the key of a credential in its table.
func credentialKey(user string, m auth.Mechanism) string { return string(mechanismByte(m)) + user }

func (u *UserCredential) key() string { return credentialKey(u.User, u.Mechanism) }
