package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// EndTxn (key 26): v0-v5. It is answered when the decision is committed; until the
// partitions have their markers the producer's next transaction is answered
// CONCURRENT_TRANSACTIONS.
//
// Versions:
//   - v2 fenced producers have their own code; v3 flexible
//   - v5 transactions v2: the producer gets a new epoch with each end
func (s *Server) endTxn(ctx context.Context, r *request, m *kmsg.EndTxnRequest) kmsg.Response {
	if err := r.need(auth.Write, auth.TransactionalID, m.TransactionalID); err != nil {
		resp := m.ResponseKind().(*kmsg.EndTxnResponse)
		resp.ErrorCode, _ = s.code(r, err)
		return resp
	}
	return s.transaction(ctx, r)
}
