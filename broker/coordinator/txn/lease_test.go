package txn

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
)

// The coordinator's log has no lease. A verification that can wait gets the coordinator's verdict.
func TestVerificationWithoutALease(t *testing.T) {
	w := newWorld(t)
	w.log.Lease.Ended = true
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version, req.Transactions = 5, []kmsg.AddPartitionsToTxnRequestTransaction{{TransactionalID: "unknown", VerifyOnly: true,
		Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "t", Partitions: []int32{0}}}}}
	check := func(resp kmsg.Response, want *kerr.Error) {
		t.Helper()
		if got := resp.(*kmsg.AddPartitionsToTxnResponse).Transactions[0].Topics[0].Partitions[0].ErrorCode; got != want.Code {
			t.Errorf("got %v, want %v", kerr.ErrorForCode(got), want)
		}
	}
	resp, err := w.c.Do(t.Context(), fair.Client{}, req)
	if err != nil {
		t.Fatal(err)
	}
	check(resp, kerr.InvalidProducerIDMapping)
	w.ask(req, func(resp kmsg.Response) { check(resp, kerr.NotCoordinator) })
}
