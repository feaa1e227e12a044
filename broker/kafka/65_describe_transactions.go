package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// DescribeTransactions (key 65): v0. Each id is answered by its coordinator, others
// say NOT_COORDINATOR.
func (s *Server) describeTransactions(ctx context.Context, r *request, m *kmsg.DescribeTransactionsRequest) kmsg.Response {
	once(&m.TransactionalIDs, func(id string) string { return id })
	var denied []string
	m.TransactionalIDs = slices.DeleteFunc(m.TransactionalIDs, func(id string) bool {
		allowed := r.may(auth.Describe, auth.TransactionalID, id)
		if !allowed {
			denied = append(denied, id)
		}
		return !allowed
	})
	if len(denied) > 0 {
		r.failed = true
		r.recordRefusal(r.need(auth.Describe, auth.TransactionalID, denied[0]))
	}
	resp := m.ResponseKind().(*kmsg.DescribeTransactionsResponse)
	refuse := func(ids []string, code int16) {
		for _, id := range ids {
			one := kmsg.NewDescribeTransactionsResponseTransactionState()
			one.TransactionalID, one.ErrorCode = id, code
			resp.TransactionStates = append(resp.TransactionStates, one)
		}
	}
	if s.notServed() != "" {
		refuse(m.TransactionalIDs, kerr.TransactionalIDNotFound.Code)
	} else if known, ok := s.transaction(ctx, r).(*kmsg.DescribeTransactionsResponse); ok {
		resp = known
	} else {
		return nil
	}
	for i := range resp.TransactionStates {
		one := &resp.TransactionStates[i]
		one.Topics = slices.DeleteFunc(one.Topics, func(t kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
			return !r.may(auth.Describe, auth.Topic, t.Topic)
		})
	}
	refuse(denied, kerr.TransactionalIDAuthorizationFailed.Code)
	return resp
}
