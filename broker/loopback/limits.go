package loopback

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
)

const (
	// callsMax limits the requests on their way to one broker. They share peer.CallsMaxDefault with the
	// cluster's own calls. Each broker has its own limit, so one that hangs delays no call to another.
	callsMax = 24
	// callsPerUserMax leaves room for others. A request keeps its turn while it waits for its user's
	// limits at the other broker.
	callsPerUserMax = 16
	// listingsMax limits those of them that are listings. The size of an answer is known only when it
	// has arrived, so this bounds the memory before listedBytesMax applies. A user gets one.
	listingsMax = 2
	// listedBytesMax limits the memory for the answers to listings, until their clients are closed.
	// Each client may have listedBytesOwn in any case, which is enough for most pages.
	listedBytesMax, listedBytesOwn = 64 << 20, 512 << 10
	// listedBytesPeak is how far a large answer may pass listedBytesMax. The largest one fits.
	listedBytesPeak = 80 << 20
	// decodedFactor is about how much memory a client needs for a byte of an answer: it copies the
	// answer, and decodes it.
	decodedFactor = 3
)

// listings are the requests whose answers have what other clients have stored, in any amount. Fetch
// is not among them: the pages that read records take turns.
var listings = []kmsg.Key{
	kmsg.OffsetFetch, kmsg.ListGroups, kmsg.DescribeGroups, kmsg.ConsumerGroupDescribe, kmsg.ShareGroupDescribe,
	kmsg.ListTransactions, kmsg.DescribeTransactions, kmsg.DescribeProducers,
}

// isListing takes a request with its length.
func isListing(request []byte) bool {
	return len(request) >= 6 && slices.Contains(listings, kmsg.Key(binary.BigEndian.Uint16(request[4:])))
}

// limits are shared by all clients of a relay.
type limits struct {
	listed *fair.Limit // in bytes

	mu     sync.Mutex
	toNode map[int32]*nodeLimits // only for brokers that were up
}

type nodeLimits struct{ calls, listings *fair.Capped }

func newLimits() *limits {
	return &limits{listed: fair.New(fair.Config{Max: listedBytesMax, Own: listedBytesOwn}), toNode: map[int32]*nodeLimits{}}
}

func (l *limits) of(node int32) *nodeLimits {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.toNode[node] == nil {
		l.toNode[node] = &nodeLimits{fair.NewTurns(callsMax, callsPerUserMax), fair.NewTurns(listingsMax, 1)}
	}
	return l.toNode[node]
}

// within calls send when the limits allow a request to a node. It adds the answer to a listing to
// held, which is the client's share of listed, or drops the answer if it does not fit.
func (l *limits) within(ctx context.Context, who fair.Client, held *fair.Share, node int32, request []byte, send func() ([]byte, error)) ([]byte, error) {
	to, listing := l.of(node), isListing(request)
	turns := []*fair.Capped{to.calls}
	if listing {
		turns = []*fair.Capped{to.listings, to.calls}
	}
	for _, limit := range turns {
		turn := limit.Reserve(ctx, who, 1)
		if turn == nil {
			return nil, ctx.Err()
		}
		defer turn.Release()
	}
	answer, err := send()
	// Clients that waited here for each other's memory would never release their own.
	if err == nil && listing && !l.reserveListed(held, decodedFactor*int64(len(answer))) {
		return nil, fmt.Errorf("the console has no memory for an answer of %d bytes at the moment", len(answer))
	}
	return answer, err
}

// reserveListed adds the memory of an answer to held, if it fits.
func (l *limits) reserveListed(held *fair.Share, bytes int64) bool {
	l.mu.Lock() // two answers must not get the same room
	defer l.mu.Unlock()
	return (bytes <= listedBytesOwn || l.listed.Used()+bytes <= listedBytesPeak) && held.TryTake(bytes)
}

// Limited returns a network on which at most n calls to each broker are in progress. Further calls
// wait. It is for the console's calls that are not Kafka requests.
func Limited(network rpc.Network, n int) rpc.Network {
	return &limitedNetwork{Network: network, n: n, turns: map[int32]chan struct{}{}}
}

type limitedNetwork struct {
	rpc.Network
	n int

	mu    sync.Mutex
	turns map[int32]chan struct{}
}

// Call implements rpc.Network.
func (l *limitedNetwork) Call(ctx context.Context, node int32, m peer.Method, request []byte) ([]byte, error) {
	l.mu.Lock()
	if l.turns[node] == nil {
		l.turns[node] = make(chan struct{}, l.n)
	}
	turns := l.turns[node]
	l.mu.Unlock()
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
		return l.Network.Call(ctx, node, m, request)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
