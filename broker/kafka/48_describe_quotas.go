package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
	"tidewater/security/quota"
)

// DescribeClientQuotas (key 48): v0-v1.
//
// Behaviour decided:
//   - All components of the filter must match. With strict an entity has no other
//     parts than those of the filter; without components that is none.
//   - An unknown type of entity is UNSUPPORTED_VERSION, as in Kafka.
//
// Versions: v1 flexible.
func (s *Server) describeQuotas(_ context.Context, r *request, m *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeClientQuotasResponse)
	err := r.needCluster(auth.DescribeConfigs)
	if err == nil {
		err = checkQuotaFilter(m)
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
		return resp
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // null is for errors
	all := s.cfg.View().Quotas()
	for _, e := range all.Entities() {
		if quotaMatches(m, e) {
			resp.Entries = append(resp.Entries, describedQuota(e, all.Limits(e)))
		}
	}
	return resp
}

// Kafka's names of the parts of an entity.
func quotaParts() [3]string { return [3]string{"user", "client-id", "ip"} }

// quotaPart is the part that Kafka calls so, nil if there is none.
func quotaPart(e *quota.Entity, name string) *quota.Name {
	switch name {
	case "user":
		return &e.User
	case "client-id":
		return &e.ClientID
	case "ip":
		return &e.IP
	}
	return nil
}

// Kafka's numbers for how a component of a filter matches.
const (
	quotaExact = iota
	quotaDefault
	quotaAny
)

func checkQuotaFilter(m *kmsg.DescribeClientQuotasRequest) error {
	seen := map[string]bool{}
	for i := range m.Components {
		c := &m.Components[i]
		switch {
		case quotaPart(&quota.Entity{}, c.EntityType) == nil:
			return refuse(kerr.UnsupportedVersion, fmt.Sprintf("unknown quota entity type %q: want one of %q", c.EntityType, quotaParts()))
		case seen[c.EntityType]:
			return refuse(kerr.InvalidRequest, fmt.Sprintf("%s is in the filter more than once", c.EntityType))
		case c.MatchType < quotaExact || c.MatchType > quotaAny:
			return refuse(kerr.InvalidRequest, fmt.Sprintf("match type %d: want 0 for a name, 1 for the default, 2 for any", c.MatchType))
		case (c.MatchType == quotaExact) != (c.Match != nil):
			return refuse(kerr.InvalidRequest, fmt.Sprintf("%s: match type 0 requires a name, the other match types do not allow one", c.EntityType))
		}
		seen[c.EntityType] = true
	}
	if seen["ip"] && len(seen) > 1 {
		return refuse(kerr.InvalidRequest, "IP quotas cannot be combined with a user or client ID")
	}
	return nil
}

func quotaMatches(m *kmsg.DescribeClientQuotasRequest, e quota.Entity) bool {
	for i := range m.Components {
		c := &m.Components[i]
		switch have := *quotaPart(&e, c.EntityType); c.MatchType {
		case quotaExact:
			if have != quotaName(c.EntityType, c.Match) {
				return false
			}
		case quotaDefault:
			if have.Match != quota.Default {
				return false
			}
		case quotaAny:
			if have.Match == quota.Any {
				return false
			}
		}
	}
	parts := 0
	for _, name := range quotaParts() {
		parts += btoi(quotaPart(&e, name).Match != quota.Any)
	}
	return !m.Strict || parts == len(m.Components)
}

// quotaName is a name as it is kept; null is the default.
func quotaName(part string, name *string) quota.Name {
	if name == nil {
		return quota.Name{Match: quota.Default}
	}
	if part == "ip" {
		if ip, err := quota.ParseIP(*name); err == nil {
			return quota.Named(ip)
		}
	}
	return quota.Named(*name)
}

func describedQuota(e quota.Entity, limits quota.Limits) kmsg.DescribeClientQuotasResponseEntry {
	var out kmsg.DescribeClientQuotasResponseEntry
	for _, part := range quotaParts() {
		one := kmsg.DescribeClientQuotasResponseEntryEntity{Type: part}
		switch n := quotaPart(&e, part); n.Match {
		case quota.Any:
			continue
		case quota.Exact:
			one.Name = &n.Text
		}
		out.Entity = append(out.Entity, one)
	}
	for k, perSecond := range limits {
		if perSecond > 0 {
			out.Values = append(out.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: quota.Kind(k).String(), Value: perSecond})
		}
	}
	return out
}
