package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// CreateAcls (key 30): v1-v3.
//
// Behaviour decided:
//   - Each ACL is judged by itself; the good ones are made together, in one
//     change. One that is there already is no error.
//   - A host is an address: a name would never match.
//
// Versions: v1 pattern types; v2 flexible; v3 user resources.
func (s *Server) createACLs(ctx context.Context, r *request, m *kmsg.CreateACLsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.CreateACLsResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	denied := s.needACLs(r, auth.Alter)
	errs := make([]error, len(m.Creations))
	var good []auth.ACL
	for i, c := range m.Creations {
		a := auth.ACL{Resource: auth.ResourceType(c.ResourceType), Pattern: auth.Pattern(c.ResourcePatternType), Name: c.ResourceName,
			Principal: auth.Principal(c.Principal), Host: c.Host, Operation: auth.Operation(c.Operation), Permission: auth.Permission(c.PermissionType)}
		if errs[i] = denied; denied == nil {
			errs[i] = a.Validate()
		}
		if errs[i] == nil {
			good = append(good, a)
		}
	}
	var failed error
	if len(good) > 0 {
		failed = s.cfg.Cluster.AlterACLs(ctx, good, nil)
	}
	for _, err := range errs {
		if err == nil {
			err = failed
		}
		var one kmsg.CreateACLsResponseResult
		one.ErrorCode, one.ErrorMessage = s.message(r, err)
		resp.Results = append(resp.Results, one)
	}
	return resp
}
