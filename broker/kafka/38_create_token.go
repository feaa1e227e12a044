package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// CreateDelegationToken (key 38): v1-v3.
//
// Behaviour decided:
//   - Who asks must have said who it is, and not by a delegation token: a token makes
//     no further ones, which would outlive it. Nor does a user who was removed since, and
//     whose connection is still there.
//   - A client whose login has groups creates none. The token would have no groups, and so it
//     would escape what their roles deny.
//   - A token for somebody else needs CreateTokens on that user.
//   - The secret is the controller's, random and not made of a key that brokers share,
//     so there is no delegation.token.secret.key to set or to lose.
//
// Versions: v2 flexible; v3 tokens for others (KIP-373).
func (s *Server) createToken(ctx context.Context, r *request, m *kmsg.CreateDelegationTokenRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.CreateDelegationTokenResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	wish, err := wantedToken(r, m)
	if wish.Owner != r.who.Principal {
		if denied := r.need(auth.CreateTokens, auth.User, string(wish.Owner)); denied != nil {
			err = denied
		}
	}
	if err == nil {
		err = r.needOwnLogin()
	}
	if err == nil && r.who.ByPassword && !r.via.Logins.Knows(r.who.Principal.User()) {
		err = refuse(kerr.DelegationTokenRequestNotAllowed, "the user was removed")
	}
	if err == nil && len(r.who.Groups) > 0 {
		err = refuse(kerr.DelegationTokenRequestNotAllowed, "a delegation token cannot have the groups of this login: log in with a password or a certificate")
	}
	wish.ByPassword = r.who.ByPassword
	if login := r.from.login.current.Load(); login != nil {
		wish.SourcePassword = login.SourcePassword
	}
	made := &wish
	if err == nil {
		if made, err = s.cfg.Cluster.Delegate(r.planned(ctx), wish, millis(m.MaxLifetimeMillis)); err != nil {
			made = &wish
		}
	}
	resp.ErrorCode, _ = s.code(r, err)
	resp.PrincipalType, resp.PrincipalName = userType, made.Owner.User()
	resp.TokenRequesterPrincipalType, resp.TokenRequesterPrincipalName = userType, made.Requester.User()
	resp.IssueTimestamp, resp.ExpiryTimestamp, resp.MaxTimestamp = made.IssuedMs, made.ExpiresMs, made.EndsMs
	resp.TokenID, resp.HMAC = made.ID, made.Secret
	return resp
}

// wantedToken is what a request asks for.
func wantedToken(r *request, m *kmsg.CreateDelegationTokenRequest) (t auth.Delegation, err error) {
	t.Owner, t.Requester = r.who.Principal, r.who.Principal
	if m.OwnerPrincipalName != nil && *m.OwnerPrincipalName != "" {
		kind := ""
		if m.OwnerPrincipalType != nil {
			kind = *m.OwnerPrincipalType
		}
		if t.Owner, err = principalOf(kind, *m.OwnerPrincipalName); err != nil {
			return t, err
		}
	}
	for _, one := range m.Renewers {
		renewer, err := principalOf(one.PrincipalType, one.PrincipalName)
		if err != nil {
			return t, err
		}
		t.Renewers = append(t.Renewers, renewer)
	}
	return t, nil
}

// userType is the one type of principals.
const userType = "User"

func principalOf(kind, name string) (auth.Principal, error) {
	if kind != userType {
		return auth.Principal(kind + ":" + name), refuse(kerr.InvalidPrincipalType, fmt.Sprintf("principal %s:%s: the type must be %s", kind, name, userType))
	}
	return auth.UserPrincipal(name), nil
}

// needOwnLogin refuses tokens to who has not said who it is, and to who has said it
// by a token.
func (r *request) needOwnLogin() error {
	if r.who.ByToken || r.who.Principal == auth.Anonymous {
		return refuse(kerr.DelegationTokenRequestNotAllowed, "only clients that authenticated with a password or a certificate can request delegation tokens")
	}
	return nil
}

// millis is a time of a request, within what time.Duration holds.
func millis(n int64) time.Duration {
	const most = int64(1<<63-1) / int64(time.Millisecond)
	return time.Duration(min(max(n, -1), most)) * time.Millisecond
}
