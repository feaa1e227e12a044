package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
	"tidewater/security/quota"
)

// AlterClientQuotas (key 49): v0-v1.
//
// Behaviour decided:
//   - There is one answer for each entry. If anything about an entry is wrong nothing
//     of it is changed; the others are, in one change.
//   - A quota is more than 0, as in Kafka 4. An entity that is in the request more
//     than once is INVALID_REQUEST, each time.
//   - Addresses are IP addresses: names of hosts, which Kafka looks up, are refused.
//
// Versions: v1 flexible.
func (s *Server) alterQuotas(ctx context.Context, r *request, m *kmsg.AlterClientQuotasRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.AlterClientQuotasResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	denied := r.needCluster(auth.AlterConfigs)
	changes, errs := make([]cluster.QuotaChange, len(m.Entries)), make([]error, len(m.Entries))
	times := map[quota.Entity]int{}
	for i := range m.Entries {
		if changes[i], errs[i] = quotaChange(&m.Entries[i]); errs[i] == nil {
			times[changes[i].Entity]++
		}
	}
	var good []cluster.QuotaChange
	for i, c := range changes {
		switch {
		case denied != nil:
			errs[i] = denied
		case errs[i] == nil && times[c.Entity] > 1:
			errs[i] = refuse(kerr.InvalidRequest, fmt.Sprintf("%s is in the request more than once", c.Entity))
		case errs[i] == nil:
			good = append(good, c)
		}
	}
	var failed error
	if len(good) > 0 {
		failed = s.cfg.Cluster.AlterQuotas(ctx, good, m.ValidateOnly)
	}
	for i := range m.Entries {
		one := kmsg.NewAlterClientQuotasResponseEntry()
		for _, e := range m.Entries[i].Entity {
			one.Entity = append(one.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: e.Type, Name: e.Name})
		}
		one.ErrorCode, one.ErrorMessage = s.message(r, cmp.Or(errs[i], failed))
		resp.Entries = append(resp.Entries, one)
	}
	return resp
}

// quotaChange reads what an entry wants.
func quotaChange(m *kmsg.AlterClientQuotasRequestEntry) (cluster.QuotaChange, error) {
	var c cluster.QuotaChange
	for _, e := range m.Entity {
		part := quotaPart(&c.Entity, e.Type)
		switch {
		case part == nil:
			return c, refuse(kerr.InvalidRequest, fmt.Sprintf("unknown quota entity type %q: want one of %q", e.Type, quotaParts()))
		case part.Match != quota.Any:
			return c, refuse(kerr.InvalidRequest, fmt.Sprintf("%s is in the entity more than once", e.Type))
		}
		*part = quotaName(e.Type, e.Name)
	}
	for _, op := range m.Ops {
		k, err := quota.ParseKind(op.Key)
		if err != nil {
			return c, err
		}
		l := cluster.QuotaLimit{Kind: k}
		if !op.Remove {
			if err := k.Check(op.Value); err != nil {
				return c, err
			}
			l.PerSecond = op.Value
		}
		c.Limits = append(c.Limits, l)
	}
	slices.SortFunc(c.Limits, func(a, b cluster.QuotaLimit) int { return cmp.Compare(a.Kind, b.Kind) })
	return c, c.Validate()
}
