package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// ListTransactions (key 66): v0-v2. A broker lists what it coordinates; tools ask
// all of them.
//
// Versions:
//   - v1 only transactions older than a duration; v2 ids by a pattern (RE2)
func (s *Server) listTransactions(ctx context.Context, r *request, m *kmsg.ListTransactionsRequest) kmsg.Response {
	if s.notServed() != "" {
		return m.ResponseKind() // there are none
	}
	resp, ok := s.transaction(ctx, r).(*kmsg.ListTransactionsResponse)
	if !ok {
		return nil
	}
	resp.TransactionStates = slices.DeleteFunc(resp.TransactionStates, func(t kmsg.ListTransactionsResponseTransactionState) bool {
		return !r.may(auth.Describe, auth.TransactionalID, t.TransactionalID)
	})
	return resp
}
