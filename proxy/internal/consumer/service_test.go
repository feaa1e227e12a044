package consumer

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/security/auth"
)

// world is three services, the network between them, and one instance's name.
type world struct {
	t        *testing.T
	services map[int32]*Service
	name     Name
	order    []int32 // of the brokers for name

	down    int32 // a broker that is down
	lose    bool  // the next answer
	carried int   // calls that have reached a broker
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, services: map[int32]*Service{}, name: Name{auth.Client{Principal: "User:a", Host: "10.0.0.1"}, "g", "c"}}
	answer := func(_ context.Context, _ auth.Client, _ int32, req kmsg.Request) (kmsg.Response, error) {
		return req.ResponseKind(), nil
	}
	for node := int32(1); node <= 3; node++ {
		w.services[node] = New(Config{
			Node: node, Network: w, Brokers: client.New(node, answer), Memory: limits.NewMemory(memory.New(8<<30, nil)),
			State: fair.New(fair.Config{Max: 1 << 20}), PerUser: 10, Idle: time.Hour,
			Others: func() []int32 {
				return slices.DeleteFunc([]int32{1, 2, 3}, func(other int32) bool { return other == node })
			},
		})
		t.Cleanup(w.services[node].Close)
	}
	w.order = w.services[1].ranked(&w.name)
	return w
}

func (w *world) Up(node int32) (uint64, bool) { return 1, node != w.down }

func (w *world) Call(ctx context.Context, node int32, _ peer.Method, request []byte) ([]byte, error) {
	_, handle := rpc.Consumer.Answer(w.services[node].Answer)
	answer, err := handle(ctx, 0, request)
	if w.carried++; w.lose {
		w.lose = false
		return nil, peer.ErrLost
	}
	return answer, err
}

// want sends a call to the last broker in the order. code is 0 for a success.
func (w *world) want(verb Verb, code fault.Code) {
	w.t.Helper()
	_, err := w.services[w.order[2]].Do(w.t.Context(), &Call{Name: w.name, Verb: verb})
	if (err == nil) != (code == 0) || err != nil && fault.Of(err).Code != code {
		w.t.Fatalf("%s: %v; want code %d", verb, err, code)
	}
}

// A broker that is down owns no instances. An instance stays where it is when that broker comes
// back, and is lost only with its owner.
func TestInstanceStaysWithItsOwner(t *testing.T) {
	w := newWorld(t)
	w.down = w.order[0]
	w.want(Create, 0)
	if n := w.services[w.order[1]].Instances(); n != 1 {
		t.Fatalf("the second broker has %d instances", n)
	}
	w.down = 0
	w.want(Assignment, 0)
	w.want(Create, fault.NameTaken)
	w.down = w.order[1]
	w.want(Assignment, fault.NoInstance)
	w.want(Create, 0)
}

func TestLostCallIsNotRepeated(t *testing.T) {
	w := newWorld(t)
	w.want(Create, 0)
	w.lose, w.carried = true, 0
	if w.want(poll, fault.Unavailable); w.carried != 2 {
		t.Errorf("%d calls, want the poll and one that finds the instance", w.carried)
	}
	w.lose = true
	w.want(Delete, fault.NoInstance)
}

// A client gets its records although each fetch puts it over its quota, and they need more room
// than an attempt has that waits.
func TestPollOverItsQuotaGetsLargeRecords(t *testing.T) {
	w := newWorld(t)
	want, throttled, attempts := new(PollOptions), true, 0
	a, err := w.services[1].await(t.Context(), &w.name.Who, want, time.Minute, func() (Answer, error) {
		if attempts++; attempts > 4 {
			return Answer{}, errors.New("the poll makes no progress")
		}
		if throttled = !throttled; !throttled {
			return Answer{Throttled: true}, nil
		}
		if want.Room == smallMemory {
			return Answer{Larger: true}, nil
		}
		return Answer{Records: 1}, nil
	})
	if a.Memory.Release(); err != nil {
		t.Fatal(err)
	}
}
