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
	"tidewater/internal/topicconfig"
)

// earlierBuild is a broker that lacks rpc.CatchUp, and answers rpc.Freshen with an error.
type earlierBuild struct {
	rpc.Network
	freshen error
}

func (b earlierBuild) Call(_ context.Context, _ int32, m peer.Method, _ []byte) ([]byte, error) {
	const freshen = 0x42 // docs/formats/rpc.md
	if m != freshen {
		return nil, peer.ErrUnknownMethod
	}
	return nil, b.freshen
}

// A reader gets a table as it is only if its writer says that the table fails. A writer of an
// earlier build that is starting knows no call at all, which says nothing about the table.
func TestWriterThatDoesNotAnswerGivesNoOldTable(t *testing.T) {
	stopped := &peer.Error{Code: peer.CodeFailed, Text: "the table is stopped"}
	for _, answer := range []error{stopped, peer.ErrUnknownMethod, peer.ErrBusy, peer.ErrDown, peer.ErrLost, context.DeadlineExceeded} {
		tables := &Tables{writerCalls: fair.New(fair.Config{Max: 1}), cfg: Config{
			Network:  earlierBuild{freshen: answer},
			Settings: func(*cluster.Topic) topicconfig.Settings { return topicconfig.Settings{} },
		}}
		s, err := tables.catchUpAt(t.Context(), 2, &cluster.Topic{Name: "orders"}, commit.Demand{})
		if errors.Is(answer, stopped) {
			if s.Kind != stallFailing || err != nil {
				t.Errorf("%v: got %+v, %v; want the table as it is", answer, s, err)
			}
		} else if !errors.Is(err, answer) {
			t.Errorf("%v: got %+v, %v; want that error", answer, s, err)
		}
	}
}
