package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// access is what a cluster has about all its users. A pass reads it once.
type access struct {
	reserved []string                 // the names that no resource may own
	acls     map[string]map[rule]bool // by principal; the other maps are by user
	logins   kadm.DescribedUserSCRAMs
	quotas   map[string][]kadm.ClientQuotaValue
	tokens   map[string][]string // the owners of the tokens whose secrets a user may read
}

func (s *session) readAccess(ctx context.Context) error {
	a := access{quotas: map[string][]kadm.ClientQuotaValue{}, tokens: map[string][]string{}}
	var reservedErr, aclsErr, loginsErr error
	a.reserved, reservedErr = s.superUsers(ctx)
	a.acls, aclsErr = s.acls(ctx)
	a.logins, loginsErr = s.kadm.DescribeUserSCRAMs(ctx)
	quotas, quotasErr := s.kadm.DescribeClientQuotas(ctx, true, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchType: kmsg.QuotasMatchTypeAny}})
	for _, quota := range quotas {
		if name := quota.Entity[0].Name; name != nil {
			a.quotas[*name] = quota.Values
		}
	}
	tokens, tokensErr := s.kadm.DescribeDelegationTokens(ctx)
	if errors.Is(tokensErr, kerr.DelegationTokenRequestNotAllowed) { // the cluster has no logins
		tokensErr = nil
	}
	for _, token := range tokens {
		for _, reader := range append(token.Renewers, token.TokenRequesterPrincipal) {
			if reader != token.Owner {
				a.tokens[reader.Name] = append(a.tokens[reader.Name], token.Owner.Name)
			}
		}
	}
	s.access = a
	return cmp.Or(reservedErr, aclsErr, loginsErr, quotasErr, tokensErr)
}

// escalation returns how a user with these ACLs could become a super user, or "".
func (a *access) escalation(name string, acls map[rule]bool) string {
	for _, owner := range a.tokens[name] {
		if slices.Contains(a.reserved, owner) || a.administers(a.acls["User:"+owner]) != "" {
			return "the secret of a delegation token of " + owner
		}
	}
	return a.administers(acls)
}

// administers returns the right that makes an administrator, among some ACLs and those of their
// roles, or "". Denials do not count, because the next change could remove them.
func (a *access) administers(acls map[rule]bool) string {
	var found []string
	for r := range acls {
		if r.administers() {
			found = append(found, r.String())
		} else if r.isMembership() {
			for right := range a.acls[r.name] {
				if right.administers() {
					found = append(found, fmt.Sprintf("%s of %s", right, r.name))
				}
			}
		}
	}
	if len(found) == 0 {
		return ""
	}
	return slices.Min(found) // the same in each pass
}

func (r rule) isMembership() bool {
	return r.resource == kmsg.ACLResourceTypeUser && strings.HasPrefix(r.name, "Role:") && r.pattern == kmsg.ACLResourcePatternTypeLiteral
}

// administers reports whether a rule is not known to be harmless for super users. Alter on the
// cluster changes all passwords and ACLs. A right on a user or a token reveals a login, and that
// user may be an administrator.
func (r rule) administers() bool {
	if r.permission == kmsg.ACLPermissionTypeDeny {
		return false
	}
	switch r.resource {
	case kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup, kmsg.ACLResourceTypeTransactionalId:
		return false
	case kmsg.ACLResourceTypeCluster:
		return !slices.Contains([]kmsg.ACLOperation{kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationCreate,
			kmsg.ACLOperationIdempotentWrite}, r.operation)
	case kmsg.ACLResourceTypeUser:
		return !r.isMembership() && !strings.HasPrefix(r.name, "Transform:") // a transform runs as the user who deploys it
	}
	return true
}

func (r rule) String() string { return fmt.Sprint(r.operation, " on ", r.resource, " ", r.name) }
