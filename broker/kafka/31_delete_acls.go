package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// DeleteAcls (key 31): v1-v3.
//
// Behaviour decided:
//   - What all filters choose goes in one change. An ACL that two filters choose
//     is in the answers of both.
//
// Versions: v1 pattern types; v2 flexible; v3 user resources.
func (s *Server) deleteACLs(ctx context.Context, r *request, m *kmsg.DeleteACLsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DeleteACLsResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	denied := s.needACLs(r, auth.Alter)
	rules := s.cfg.View().Rules()
	errs, found := make([]error, len(m.Filters)), make([][]auth.ACL, len(m.Filters))
	var all []auth.ACL
	for i, f := range m.Filters {
		if errs[i] = denied; denied != nil {
			continue
		}
		var filter auth.Filter
		if filter, errs[i] = aclFilter(f); errs[i] == nil {
			found[i] = rules.Find(&filter)
			all = append(all, found[i]...)
		}
	}
	var failed error
	if len(all) > 0 {
		failed = s.cfg.Cluster.AlterACLs(ctx, nil, all)
	}
	for i, err := range errs {
		if err == nil {
			err = failed
		}
		var one kmsg.DeleteACLsResponseResult
		if one.ErrorCode, one.ErrorMessage = s.message(r, err); err == nil {
			for _, a := range found[i] {
				one.MatchingACLs = append(one.MatchingACLs, kmsg.DeleteACLsResponseResultMatchingACL{ResourceType: kmsg.ACLResourceType(a.Resource),
					ResourceName: a.Name, ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern), Principal: string(a.Principal), Host: a.Host,
					Operation: kmsg.ACLOperation(a.Operation), PermissionType: kmsg.ACLPermissionType(a.Permission)})
			}
		}
		resp.Results = append(resp.Results, one)
	}
	return resp
}
