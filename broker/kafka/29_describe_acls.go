package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// DescribeAcls (key 29): v1-v3.
//
// Behaviour decided:
//   - Without authorization it is SECURITY_DISABLED, as are CreateAcls and
//     DeleteAcls: who makes a rule is to know whether it holds.
//
// Versions: v1 pattern types; v2 flexible; v3 user resources.
func (s *Server) describeACLs(_ context.Context, r *request, m *kmsg.DescribeACLsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeACLsResponse)
	if err := s.needACLs(r, auth.Describe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
		return resp
	}
	f, err := aclFilter(filterOf(m))
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
		return resp
	}
	for _, a := range s.cfg.View().Rules().Find(&f) {
		n := len(resp.Resources)
		if n == 0 || !sameResource(&resp.Resources[n-1], &a) {
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{ResourceType: kmsg.ACLResourceType(a.Resource),
				ResourceName: a.Name, ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern)})
			n++
		}
		last := &resp.Resources[n-1]
		last.ACLs = append(last.ACLs, kmsg.DescribeACLsResponseResourceACL{Principal: string(a.Principal), Host: a.Host,
			Operation: kmsg.ACLOperation(a.Operation), PermissionType: kmsg.ACLPermissionType(a.Permission)})
	}
	return resp
}

// filterOf returns the request's filter as DeleteAcls has it.
func filterOf(m *kmsg.DescribeACLsRequest) kmsg.DeleteACLsRequestFilter {
	return kmsg.DeleteACLsRequestFilter{ResourceType: m.ResourceType, ResourceName: m.ResourceName, ResourcePatternType: m.ResourcePatternType,
		Principal: m.Principal, Host: m.Host, Operation: m.Operation, PermissionType: m.PermissionType}
}

func sameResource(r *kmsg.DescribeACLsResponseResource, a *auth.ACL) bool {
	return r.ResourceType == kmsg.ACLResourceType(a.Resource) && r.ResourceName == a.Name && r.ResourcePatternType == kmsg.ACLResourcePatternType(a.Pattern)
}

// needACLs lets those see or change ACLs who may see or change the cluster.
func (s *Server) needACLs(r *request, o auth.Operation) error {
	if s.cfg.Authorizer == nil {
		return refuse(kerr.SecurityDisabled, "authorization is disabled on this broker: set authorization to true on all brokers")
	}
	return r.needCluster(o)
}

// aclFilter reads a filter. Its types begin with 1, any; 0 is what a newer
// client's has become on the way.
func aclFilter(f kmsg.DeleteACLsRequestFilter) (auth.Filter, error) {
	out := auth.Filter{Resource: auth.ResourceType(f.ResourceType), Pattern: auth.Pattern(f.ResourcePatternType), Name: f.ResourceName,
		Principal: f.Principal, Host: f.Host, Operation: auth.Operation(f.Operation), Permission: auth.Permission(f.PermissionType)}
	if out.Resource < auth.AnyResource || out.Resource > auth.User || out.Pattern < auth.AnyPattern || out.Pattern > auth.Prefixed ||
		out.Operation < auth.AnyOperation || out.Operation > auth.DescribeTokens || out.Permission < auth.AnyPermission || out.Permission > auth.Allow {
		return out, refuse(kerr.InvalidRequest, "the filter has a type, operation or permission that does not exist")
	}
	return out, nil
}
