package cluster

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"time"

	"tidewater/security/auth"
)

// Delegation tokens are the only secrets that the controller stores unencrypted, because clients
// that may see a token also get its secret. So they are only on the brokers' disks: Export leaves
// them out.

const (
	// delegationsMax limits the number of tokens, which every broker has in memory, and
	// delegationBytesMax the size of each. A user who is not an administrator has at most
	// userDelegationsMax, so that a few users cannot take all tokens.
	delegationsMax     = 10_000
	userDelegationsMax = 200
	delegationBytesMax = 2 << 10
	// delegationKept is how long an expired token is still known. A client that uses it gets the reason
	// for the refusal, even from a broker whose clock is behind.
	delegationKept = time.Hour
	secretBytes    = 64 // as Kafka's, which are HMACs

	kindSetDelegation = 23
)

var delegationTable = table[string, *auth.Delegation]{
	tableInfo: tableInfo{letter: 'o', title: "delegation tokens", secret: true,
		commands: map[uint64]func() Command{kindSetDelegation: func() Command { return &SetDelegation{} }}},
	rows:  func(v *View) *map[string]*auth.Delegation { return &v.delegations },
	key:   textKeys,
	codec: withKey(func(t *auth.Delegation) string { return t.ID }),
	loading: func(_ *View, t *auth.Delegation) error {
		*t = *t.WithSecret(t.Secret) // a decoded token lacks its cache of credentials
		return nil
	},
}

var (
	// ErrNoDelegation: delegation tokens are disabled. Answer DELEGATION_TOKEN_AUTH_DISABLED.
	ErrNoDelegation = errors.New("delegation tokens are disabled")
	// ErrUnknownDelegation: there is no such token. Answer DELEGATION_TOKEN_NOT_FOUND.
	ErrUnknownDelegation = errors.New("delegation token not found")
	// ErrDelegationExpired: the token has expired and cannot be renewed. Answer
	// DELEGATION_TOKEN_EXPIRED.
	ErrDelegationExpired = errors.New("delegation token has expired")
	// ErrForeignDelegation: the client may not change the token. Answer
	// DELEGATION_TOKEN_OWNER_MISMATCH.
	ErrForeignDelegation = errors.New("the delegation token belongs to another user")
)

// Delegation returns a token by its id, nil if there is none. It may have expired.
func (v *View) Delegation(id string) *auth.Delegation { return v.delegations[id] }

// Delegations calls fn with each token, also with expired ones, in no order.
func (v *View) Delegations(fn func(*auth.Delegation)) {
	for _, t := range v.delegations {
		fn(t)
	}
}

// Delegate creates a delegation token with the Owner, Requester and Renewers of t. It can be
// renewed for lifetime, at most Config.DelegationLifetime; 0 stands for the maximum.
func (c *Controller) Delegate(ctx context.Context, t auth.Delegation, lifetime time.Duration) (*auth.Delegation, error) {
	var made *auth.Delegation
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		now, err := p.cfg.Now(), p.canDelegate(&t)
		if err != nil {
			return nil, err
		}
		if most := p.cfg.DelegationLifetime; lifetime <= 0 || lifetime > most {
			lifetime = most
		}
		id, err := newTopicID(p.cfg.Random)
		if err != nil {
			return nil, err
		}
		secret := make([]byte, secretBytes)
		if _, err := io.ReadFull(p.cfg.Random, secret); err != nil {
			return nil, fmt.Errorf("draw secret: %w", err)
		}
		t.ID, t.IssuedMs, t.EndsMs = id.String(), now.UnixMilli(), now.Add(lifetime).UnixMilli()
		t.ExpiresMs = min(now.Add(p.cfg.DelegationExpiry).UnixMilli(), t.EndsMs)
		made = t.WithSecret(secret)
		if size := len(marshal(made)); size > delegationBytesMax {
			return nil, fmt.Errorf("%w: a delegation token of %d bytes, at most %d are kept: name fewer renewers", ErrPolicy, size, delegationBytesMax)
		}
		return p.setDelegation(made, 0), nil
	})
	return made, err
}

// canDelegate returns why the cluster cannot create another token.
func (p planner) canDelegate(t *auth.Delegation) error {
	if p.cfg.DelegationLifetime == 0 {
		return fmt.Errorf("%w: set delegation-token-max-lifetime on the brokers", ErrNoDelegation)
	}
	for _, who := range append([]auth.Principal{t.Owner, t.Requester}, t.Renewers...) {
		if err := who.Validate(); err != nil {
			return fmt.Errorf("%w: %w", ErrInvalidRequest, err)
		}
	}
	all, own, over := 1, 1, p.cfg.Now().Add(-delegationKept)
	for _, o := range p.v.delegations {
		if o.Holds(over) {
			all++
			if o.Requester == t.Requester {
				own++
			}
		}
	}
	if err := p.checkCount(all, delegationsMax, "delegation tokens"); err != nil {
		return err
	}
	if p.by.user && own > userDelegationsMax {
		return fmt.Errorf("%w: %s has %d delegation tokens, at most %d are allowed: end some, or let an administrator (Alter on the cluster) create them",
			ErrPolicy, t.Requester, own-1, userDelegationsMax)
	}
	return nil
}

// Renew extends a token by period from now on. It cannot last longer than the token's lifetime, or
// Config.DelegationExpiry; 0 stands for the maximum. The secret identifies the token.
func (c *Controller) Renew(ctx context.Context, secret []byte, by auth.Principal, period time.Duration) (expiresMs int64, err error) {
	return c.moveExpiry(ctx, secret, by, func(p planner, t *auth.Delegation) int64 {
		if most := p.cfg.DelegationExpiry; period <= 0 || period > most {
			period = most
		}
		return min(p.cfg.Now().Add(period).UnixMilli(), t.EndsMs)
	})
}

// Expire lets a token expire after some time, or at once if that is negative.
func (c *Controller) Expire(ctx context.Context, secret []byte, by auth.Principal, after time.Duration) (expiresMs int64, err error) {
	return c.moveExpiry(ctx, secret, by, func(p planner, t *auth.Delegation) int64 {
		return min(p.cfg.Now().Add(max(after, 0)).UnixMilli(), t.EndsMs)
	})
}

// moveExpiry finds the token with this secret, and changes its expiry.
func (c *Controller) moveExpiry(ctx context.Context, secret []byte, by auth.Principal, to func(planner, *auth.Delegation) int64) (expiresMs int64, err error) {
	_, err = c.change(ctx, false, func(p planner) (Command, error) {
		t, err := p.shown(secret, by)
		if err != nil {
			return nil, err
		}
		expiresMs = to(p, t)
		return p.setDelegation(t.Until(expiresMs), t.ExpiresMs), nil
	})
	return expiresMs, err
}

func (p planner) shown(secret []byte, by auth.Principal) (*auth.Delegation, error) {
	if p.cfg.DelegationLifetime == 0 {
		return nil, ErrNoDelegation
	}
	for _, t := range p.v.delegations {
		if subtle.ConstantTimeCompare(t.Secret, secret) != 1 {
			continue
		}
		switch {
		case !t.Holds(p.cfg.Now()):
			return nil, fmt.Errorf("%w: %s", ErrDelegationExpired, t.ID)
		case by != auth.Everybody && !t.RenewedBy(by):
			return nil, fmt.Errorf("%w: %s is neither its owner nor among its renewers", ErrForeignDelegation, by)
		}
		return t, nil
	}
	return nil, ErrUnknownDelegation
}

func (p planner) setDelegation(t *auth.Delegation, was int64) *SetDelegation {
	return &SetDelegation{Token: t, WasMs: was, OverMs: p.cfg.Now().Add(-delegationKept).UnixMilli()}
}

// SetDelegation creates a delegation token or changes one, and removes those that had expired at
// OverMs.
type SetDelegation struct {
	Token  *auth.Delegation `cbor:"1,keyasint"`
	WasMs  int64            `cbor:"2,keyasint,omitempty"` // the expiry before, 0 for a new token
	OverMs int64            `cbor:"3,keyasint,omitempty"`
}

func (r *SetDelegation) kind() uint64 { return kindSetDelegation }

func (r *SetDelegation) apply(s *state) (any, error) {
	was := int64(0)
	if t := s.v.delegations[r.Token.ID]; t != nil {
		was = t.ExpiresMs
	}
	if was != r.WasMs { // a renewal must not undo that the token was ended
		return nil, fmt.Errorf("%w: delegation token %s", ErrConflict, r.Token.ID)
	}
	delegationTable.put(s, r.Token.ID, r.Token.WithSecret(r.Token.Secret)) // a decoded token lacks its cache of credentials
	s.endDelegations(func(t *auth.Delegation) bool { return t.ExpiresMs <= r.OverMs })
	return nil, nil
}

// endDelegations removes tokens.
func (s *state) endDelegations(which func(*auth.Delegation) bool) {
	for _, t := range s.v.delegations {
		if which(t) {
			delegationTable.remove(s, t.ID)
		}
	}
}
