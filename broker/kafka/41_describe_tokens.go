package kafka

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// DescribeDelegationToken (key 41): v1-v3.
//
// Behaviour decided:
//   - Everybody sees the tokens that it owns, asked for, or may renew; others need
//     Describe on the token or DescribeTokens on its owner. The secret is told, too.
//   - Null owners are all, an empty list is none. Tokens that are over are not shown.
//
// Versions: v2 flexible; v3 who asked for the token.
func (s *Server) describeTokens(_ context.Context, r *request, m *kmsg.DescribeDelegationTokenRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeDelegationTokenResponse)
	now, wanted := time.Now(), wantedOwners(m)
	var found []*auth.Delegation
	s.cfg.View().Delegations(func(t *auth.Delegation) {
		if t.Holds(now) && (t.Concerns(r.who.Principal) || r.may(auth.Describe, auth.DelegationToken, t.ID) ||
			r.may(auth.DescribeTokens, auth.User, string(t.Owner))) && (m.Owners == nil || wanted.some(t)) {
			found = append(found, t)
		}
	})
	if err := r.needOwnLogin(); err != nil {
		resp.ErrorCode, _ = s.code(r, err)
		return resp
	}
	slices.SortFunc(found, func(a, b *auth.Delegation) int {
		return cmp.Or(cmp.Compare(a.IssuedMs, b.IssuedMs), cmp.Compare(a.ID, b.ID))
	})
	for _, t := range found {
		resp.TokenDetails = append(resp.TokenDetails, describedToken(t))
	}
	return resp
}

// tokenOwners are those whose tokens a request is about. It can name very many, and there
// can be very many tokens.
type tokenOwners map[auth.Principal]bool

func wantedOwners(m *kmsg.DescribeDelegationTokenRequest) tokenOwners {
	wanted := tokenOwners{}
	for _, o := range m.Owners {
		if p, err := principalOf(o.PrincipalType, o.PrincipalName); err == nil {
			wanted[p] = true
		}
	}
	return wanted
}

// some says whether a token concerns one of them.
func (w tokenOwners) some(t *auth.Delegation) bool {
	return w[t.Owner] || w[t.Requester] || slices.ContainsFunc(t.Renewers, func(p auth.Principal) bool { return w[p] })
}

func describedToken(t *auth.Delegation) kmsg.DescribeDelegationTokenResponseTokenDetail {
	d := kmsg.DescribeDelegationTokenResponseTokenDetail{
		PrincipalType: userType, PrincipalName: t.Owner.User(),
		TokenRequesterPrincipalType: userType, TokenRequesterPrincipalName: t.Requester.User(),
		IssueTimestamp: t.IssuedMs, ExpiryTimestamp: t.ExpiresMs, MaxTimestamp: t.EndsMs, TokenID: t.ID, HMAC: t.Secret,
	}
	for _, p := range t.Renewers {
		d.Renewers = append(d.Renewers, kmsg.DescribeDelegationTokenResponseTokenDetailRenewer{PrincipalType: userType, PrincipalName: p.User()})
	}
	return d
}
