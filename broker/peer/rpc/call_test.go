package rpc

import (
	"context"
	"errors"
	"slices"
	"testing"

	"tidewater/broker/peer"
	"tidewater/internal/record"
)

// nodes is a network whose calls go straight to the handler of each node. A node without one is
// down.
type nodes map[int32]peer.CallHandler

func (n nodes) Call(ctx context.Context, node int32, _ peer.Method, request []byte) ([]byte, error) {
	return n[node](ctx, 1, request)
}

func (n nodes) Up(node int32) (uint64, bool) { return 0, n[node] != nil }

// AskAll returns the answers of all brokers that are up, and says which one failed.
func TestAskAllAsksWhoIsUp(t *testing.T) {
	answer := func(at record.Offset, err error) peer.CallHandler {
		m, h := Watermarks.Answer(func(_ context.Context, from int32, ids []record.PartitionID) ([]record.Offset, error) {
			if from != 1 || !slices.Equal(ids, []record.PartitionID{testID}) {
				t.Errorf("broker %d asks about %v", from, ids)
			}
			return []record.Offset{at}, err
		})
		if m != 0x4d {
			t.Errorf("method %x", m)
		}
		return h
	}
	full := errors.New("disk full")
	network := nodes{2: answer(20, nil), 3: answer(0, full), 5: answer(50, nil)}
	got := map[int32]record.Offset{}
	for r := range Watermarks.AskAll(t.Context(), network, []int32{2, 3, 4, 5}, []record.PartitionID{testID}) {
		if r.Err == nil {
			got[r.Node] = r.Answer[0]
		} else if r.Node != 3 || !errors.Is(r.Err, full) {
			t.Errorf("broker %d: %v", r.Node, r.Err)
		}
	}
	if len(got) != 2 || got[2] != 20 || got[5] != 50 {
		t.Errorf("answers: %v", got)
	}
}

// A request that is not readable never reaches a handler.
func TestUnreadableRequestsAreRefused(t *testing.T) {
	_, handle := Ends.Answer(func(context.Context, int32, EndsRequest) (EndsAnswer, error) {
		t.Error("the handler was called")
		return EndsAnswer{}, nil
	})
	if _, err := handle(t.Context(), 2, []byte{version + 1}); !errors.Is(err, ErrMessage) {
		t.Errorf("a message of another version: %v", err)
	}
}
