package loopback

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/security/auth"
)

// brokers is a network whose broker 2 never answers. The others return answer.
type brokers struct {
	answer  []byte
	hanging atomic.Int64
}

func (*brokers) Up(int32) (uint64, bool) { return 1, true }

func (b *brokers) Call(ctx context.Context, node int32, _ peer.Method, _ []byte) ([]byte, error) {
	if node != 2 {
		return b.answer, nil
	}
	b.hanging.Add(1)
	defer b.hanging.Add(-1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func requestOf(key kmsg.Key) []byte {
	return binary.BigEndian.AppendUint16(make([]byte, 4), uint16(key))
}

func person(ctx context.Context, r *Relay, i int) *dialer {
	return r.newDialer(ctx, auth.Principal(fmt.Sprint("User:", i)), nil, netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}))
}

// Many pages leave most of the calls to a broker to the cluster, and a broker that hangs delays no
// call to another.
func TestCallsToABrokerAreLimited(t *testing.T) {
	for key, want := range map[kmsg.Key]int64{kmsg.Fetch: callsMax, kmsg.OffsetFetch: listingsMax} {
		synctest.Test(t, func(t *testing.T) {
			network := &brokers{answer: make([]byte, 4)}
			r, limited := New(1, nil, network), Limited(network, 8)
			for i := range 64 {
				go person(t.Context(), r, i).ask(2, requestOf(key))
				go rpc.Report.Ask(t.Context(), limited, 2, nil)
			}
			if synctest.Wait(); network.hanging.Load() != want+8 {
				t.Errorf("%s: %d calls are in progress, want %d", key.Name(), network.hanging.Load(), want+8)
			}
			if _, err := person(t.Context(), r, 0).ask(3, requestOf(key)); err != nil {
				t.Error(err)
			}
			if _, err := rpc.Report.Ask(t.Context(), limited, 3, nil); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestOneUserLeavesCallsToOthers(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.Fetch, kmsg.OffsetFetch} {
		synctest.Test(t, func(t *testing.T) {
			network := new(brokers)
			r := New(1, nil, network)
			for range 64 {
				go person(t.Context(), r, 0).ask(2, requestOf(key))
			}
			synctest.Wait()
			before := network.hanging.Load()
			go person(t.Context(), r, 1).ask(2, requestOf(key))
			if synctest.Wait(); network.hanging.Load() != before+1 {
				t.Errorf("%s: the second user waits behind %d calls", key.Name(), before)
			}
		})
	}
}

// Pages that get the largest answers share one budget, and pages with small answers still work.
func TestAnswersToListingsShareABudget(t *testing.T) {
	network := &brokers{answer: make([]byte, kafka.RelayedBytesMax)}
	r := New(1, nil, network)
	var pages []*dialer
	held := 0
	for i := range 64 {
		pages = append(pages, person(t.Context(), r, i))
		answer, _ := pages[i].ask(3, requestOf(kmsg.OffsetFetch))
		held += len(answer)
	}
	if held != kafka.RelayedBytesMax {
		t.Errorf("64 pages hold %d bytes, want one answer", held)
	}
	network.answer = make([]byte, 100_000)
	if _, err := pages[1].ask(3, requestOf(kmsg.ListGroups)); err != nil {
		t.Errorf("a small answer: %v", err)
	}
	network.answer = make([]byte, kafka.RelayedBytesMax)
	pages[0].listed.Leave()
	if _, err := pages[2].ask(3, requestOf(kmsg.OffsetFetch)); err != nil {
		t.Errorf("after the first page has ended: %v", err)
	}
}

func TestLastListingPassesTheBudgetByLittle(t *testing.T) {
	r := New(1, nil, nil)
	first, second := person(t.Context(), r, 1), person(t.Context(), r, 2)
	if !r.limits.reserveListed(&first.listed, listedBytesMax-1) || r.limits.reserveListed(&second.listed, listedBytesMax) {
		t.Errorf("the answers hold %d bytes", r.limits.listed.Used())
	}
}
