package cluster

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/security/auth"
)

// delegating is a controller that makes tokens for an hour, ten minutes each time,
// with a clock to move.
func delegating(t *testing.T) (*Controller, *time.Time) {
	t.Helper()
	c, _, _ := cluster(t, 1)
	now := c.cfg.Now()
	c.cfg.Now = func() time.Time { return now }
	c.cfg.DelegationLifetime, c.cfg.DelegationExpiry = time.Hour, 10*time.Minute
	return c, &now
}

func mustDelegate(t *testing.T, c *Controller, lifetime time.Duration) *auth.Delegation {
	t.Helper()
	made, err := c.Delegate(t.Context(), auth.Delegation{Owner: "User:alice", Requester: "User:admin", Renewers: []auth.Principal{"User:bob"}}, lifetime)
	if err != nil {
		t.Fatal(err)
	}
	if kept := c.View().Delegation(made.ID); kept == nil || !bytes.Equal(kept.Secret, made.Secret) || len(made.Secret) != secretBytes {
		t.Fatalf("kept is %+v", kept)
	}
	return made
}

// Shows how long a token holds, who may move that, and that it is forgotten after
// its end.
func TestDelegationsEnd(t *testing.T) {
	c, now := delegating(t)
	made := mustDelegate(t, c, 15*time.Minute)
	begin := now.UnixMilli()
	const minute = int64(60_000)
	if made.ExpiresMs != begin+10*minute || made.EndsMs != begin+15*minute {
		t.Errorf("it is made for %d ms, and %d", made.ExpiresMs-begin, made.EndsMs-begin)
	}
	if long := mustDelegate(t, c, 0); long.EndsMs != begin+60*minute {
		t.Errorf("the longest there is ends after %d ms", long.EndsMs-begin)
	}
	*now = now.Add(4 * time.Minute)
	for _, step := range []struct {
		by          auth.Principal
		period      time.Duration
		expire      bool
		wantMinutes int64
		want        error
	}{
		{"User:alice", 0, false, 14, nil},
		{"User:bob", time.Minute, false, 5, nil},
		{"User:bob", time.Hour, false, 14, nil},
		{"User:admin", time.Minute, false, 0, ErrForeignDelegation},
		{"User:admin", time.Minute, true, 0, ErrForeignDelegation},
		{auth.Everybody, time.Minute, true, 5, nil},
		{"User:alice", time.Hour, true, 15, nil},
		{"User:alice", -1, true, 4, nil},
		{"User:alice", 0, false, 0, ErrDelegationExpired},
	} {
		move := c.Renew
		if step.expire {
			move = c.Expire
		}
		got, err := move(t.Context(), made.Secret, step.by, step.period)
		if !errors.Is(err, step.want) || err == nil && (got != begin+step.wantMinutes*minute || c.View().Delegation(made.ID).ExpiresMs != got) {
			t.Errorf("%+v: after %d ms, %v", step, got-begin, err)
		}
	}
	if _, err := c.Renew(t.Context(), []byte("another"), "User:alice", 0); !errors.Is(err, ErrUnknownDelegation) {
		t.Errorf("a secret that nobody has: %v", err)
	}
	*now = now.Add(delegationKept)
	if mustDelegate(t, c, 0); c.View().Delegation(made.ID) != nil || len(c.View().delegations) != 2 {
		t.Errorf("%d tokens are kept", len(c.View().delegations))
	}
}

// Shows that a renewal which was planned before a token was ended does not bring it
// back.
func TestEndedDelegationStaysEnded(t *testing.T) {
	c, _ := delegating(t)
	made := mustDelegate(t, c, 0)
	late := c.plan().setDelegation(made.Until(made.EndsMs), made.ExpiresMs)
	if _, err := c.Expire(t.Context(), made.Secret, "User:alice", -1); err != nil {
		t.Fatal(err)
	}
	if _, err := c.do(t.Context(), late); !errors.Is(err, ErrConflict) || c.View().Delegation(made.ID).Holds(c.cfg.Now()) {
		t.Errorf("it holds again: %v", err)
	}
}

// Shows that tokens go with the last password of a user who owns them or had them
// made.
func TestDelegationsGoWithTheirUser(t *testing.T) {
	c, _ := delegating(t)
	first, second := sampleCredential(), sampleCredential()
	second.Mechanism = auth.ScramSHA512
	for _, gone := range []string{"alice", "admin"} {
		made := mustDelegate(t, c, 0)
		first.User, second.User = gone, gone
		for _, step := range []struct {
			set, remove []*UserCredential
			kept        bool
		}{
			{[]*UserCredential{first, second}, nil, true},
			{nil, []*UserCredential{first}, true},
			{[]*UserCredential{second}, []*UserCredential{second}, true},
			{nil, []*UserCredential{second}, false},
		} {
			if _, err := c.do(t.Context(), &AlterCredentials{step.set, step.remove}); err != nil {
				t.Fatal(err)
			}
			if kept := c.View().Delegation(made.ID) != nil; kept != step.kept {
				t.Errorf("%s: %+v: token kept: %v", gone, step, kept)
			}
		}
	}
}

func TestDelegationsAreRefused(t *testing.T) {
	c, _ := delegating(t)
	alice := auth.Delegation{Owner: "User:alice", Requester: "User:alice"}
	many := alice
	many.Renewers = slices.Repeat([]auth.Principal{"User:somebody with a long name"}, 100)
	for _, one := range []struct {
		wish auth.Delegation
		want error
	}{{auth.Delegation{Owner: "alice", Requester: "User:alice"}, ErrInvalidRequest}, {many, ErrPolicy}} {
		if _, err := c.Delegate(t.Context(), one.wish, 0); !errors.Is(err, one.want) {
			t.Errorf("%+v: %v", one.wish, err)
		}
	}
	p := c.plan()
	v := *p.v
	v.delegations = map[string]*auth.Delegation{}
	p.by = requester{user: true, reserved: true}
	for i := range userDelegationsMax {
		other := alice.Until(p.cfg.Now().UnixMilli())
		v.delegations[string(rune(i))] = other
	}
	p.v = &v
	if err := p.canDelegate(&alice); !errors.Is(err, ErrPolicy) {
		t.Errorf("alice has all the tokens that a user may have, and gets more: %v", err)
	}
	if err := p.canDelegate(&auth.Delegation{Owner: "User:alice", Requester: "User:bob"}); err != nil {
		t.Errorf("alice has many tokens, and bob gets none: %v", err)
	}
	admin := p
	admin.by = requester{}
	if err := admin.canDelegate(&alice); err != nil {
		t.Errorf("an administrator has the limit of a user: %v", err)
	}
	for i := range delegationsMax - delegationsMax/reservedPart {
		other := alice.Until(p.cfg.Now().UnixMilli())
		v.delegations[string(rune(i))] = other
	}
	if err := p.canDelegate(&auth.Delegation{Owner: "User:bob", Requester: "User:bob"}); !errors.Is(err, ErrPolicy) ||
		!strings.Contains(err.Error(), "reserved for administrators") {
		t.Errorf("a user gets one of the administrators' tokens: %v", err)
	}
	if err := admin.canDelegate(&alice); err != nil {
		t.Errorf("users have all tokens, and the administrator gets none: %v", err)
	}
	c.cfg.DelegationLifetime = 0
	if _, err := c.Delegate(t.Context(), alice, 0); !errors.Is(err, ErrNoDelegation) {
		t.Errorf("turned off: %v", err)
	}
}

// Shows that what goes to the bucket has no tokens, and what another broker gets has
// them.
func TestDelegationsStayOffTheBucket(t *testing.T) {
	c, _ := delegating(t)
	made := mustDelegate(t, c, 0)
	if exported := c.View().Export(ExportOptions{Keys: testKeys(t)}); bytes.Contains(exported, made.Secret) || bytes.Contains(exported, []byte(made.ID)) {
		t.Error("the bucket has a token")
	}
	data, err := snapshotOf(c.View())
	if err != nil {
		t.Fatal(err)
	}
	if v, err := DecodeView(data); err != nil || v.Delegation(made.ID) == nil {
		t.Errorf("another broker does not know the token: %v", err)
	}
}
