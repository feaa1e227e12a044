package tables

import (
	"context"
	"errors"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/iceberg/commit"
	"tidewater/internal/limit/fair"
)

// failingNetwork answers every call with an error.
type failingNetwork struct {
	rpc.Network
	err error
}

func (n failingNetwork) Call(context.Context, int32, peer.Method, []byte) ([]byte, error) {
	return nil, n.err
}

// A reader gets a table as it is only if its writer says that the table fails. A failed call says
// nothing about the table.
func TestWriterThatDoesNotAnswerGivesNoOldTable(t *testing.T) {
	for _, answer := range []error{peer.ErrUnknownMethod, peer.ErrBusy, peer.ErrDown, peer.ErrLost, context.DeadlineExceeded} {
		tables := &Tables{writerCalls: fair.New(fair.Config{Max: 1}), cfg: Config{Network: failingNetwork{err: answer}}}
		if s, err := tables.catchUpAt(t.Context(), 2, &cluster.Topic{Name: "orders"}, commit.Demand{}); !errors.Is(err, answer) {
			t.Errorf("%v: got %+v, %v; want that error", answer, s, err)
		}
	}
}
