package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// AddOffsetsToTxn (key 25): v0-v4. It brings the partition with a group's offsets
// into the transaction, as AddPartitionsToTxn does.
//
// Versions:
//   - v2 fenced producers have their own code; v3 flexible; v4 for transactions v2
func (s *Server) addOffsetsToTxn(ctx context.Context, r *request, m *kmsg.AddOffsetsToTxnRequest) kmsg.Response {
	err := r.need(auth.Write, auth.TransactionalID, m.TransactionalID)
	if err == nil {
		err = r.need(auth.Read, auth.Group, m.Group)
	}
	if err != nil {
		resp := m.ResponseKind().(*kmsg.AddOffsetsToTxnResponse)
		resp.ErrorCode, _ = s.code(r, err)
		return resp
	}
	return s.transaction(ctx, r)
}
