package loopback

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/coordinator/group"
	"tidewater/broker/kafka"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/pipe"
	"tidewater/security/auth"
)

const (
	// fetchBytesMax is the default size of a Fetch response.
	fetchBytesMax = 4 << 20
	// retryFor is how long a client repeats a request. A page rather shows a gap than waits.
	retryFor = 3 * time.Second
)

// Relay carries Kafka requests. It is safe for concurrent use.
type Relay struct {
	node    int32
	server  *kafka.Server
	network rpc.Network
	limits  *limits
}

// New returns the relay of a broker. network is nil in a cluster of one.
func New(node int32, server *kafka.Server, network rpc.Network) *Relay {
	return &Relay{node: node, server: server, network: network, limits: newLimits()}
}

// Client returns a Kafka client that acts as a principal with its groups at an address, until ctx
// ends. The caller must call closeClient. Producers must not use acks=0.
func (r *Relay) Client(ctx context.Context, who auth.Principal, groups []string, from netip.Addr,
	opts ...kgo.Opt,
) (client *kgo.Client, closeClient func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	d := r.newDialer(ctx, who, groups, from)
	client, err = kgo.NewClient(append([]kgo.Opt{
		kgo.WithContext(ctx), kgo.SeedBrokers(strconv.Itoa(int(r.node)) + ":1"), kgo.Dialer(d.dial), kgo.ClientID(group.ConsoleClientID),
		kgo.DisableClientMetrics(), kgo.DisableFetchSessions(), kgo.FetchMaxBytes(fetchBytesMax), kgo.RetryTimeout(retryFor),
		kgo.MetadataMinAge(100 * time.Millisecond),
	}, opts...)...)
	if err != nil {
		cancel()
		d.listed.Leave()
		return nil, nil, err
	}
	return client, func() {
		d.mu.Lock()
		cancel()
		d.mu.Unlock()
		client.Close()
		d.serving.Wait()
		d.listed.Leave()
	}, nil
}

// dialer makes the connections of one client.
type dialer struct {
	relay  *Relay
	ctx    context.Context
	who    auth.Principal
	groups []string
	from   netip.Addr
	// listed is the memory for the answers that the client has got to listings.
	listed fair.Share

	mu      sync.Mutex // orders the start of a goroutine against the end of ctx
	serving sync.WaitGroup
}

func (r *Relay) newDialer(ctx context.Context, who auth.Principal, groups []string, from netip.Addr) *dialer {
	d := &dialer{relay: r, ctx: ctx, who: who, groups: groups, from: from}
	r.limits.listed.Join(&d.listed, d.client())
	return d
}

// client returns for which user the requests count. People without a login differ by their address.
func (d *dialer) client() fair.Client {
	if d.who == auth.Anonymous {
		return fair.Client{Address: d.from}
	}
	return fair.Client{Address: d.from, User: string(d.who)}
}

// dial connects to the broker whose id is the host of addr.
func (d *dialer) dial(_ context.Context, _, addr string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(addr)
	id, err := strconv.ParseInt(host, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%q is not the address of a broker", addr)
	}
	node := int32(id)
	if !d.relay.up(node) {
		return nil, fmt.Errorf("broker %d is down", node)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.ctx.Err(); err != nil {
		return nil, err
	}
	near, far := pipe.New()
	d.serving.Go(func() { d.serve(node, far) })
	return near, nil
}

// serve answers the requests of a connection, one at a time. An error ends the connection, and the
// client decides whether it tries again.
func (d *dialer) serve(node int32, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(d.ctx, func() { conn.Close() })()
	for {
		request, err := kafka.ReadRelayed(conn)
		if err != nil {
			return
		}
		response, err := d.ask(node, request)
		if err != nil {
			return
		}
		if _, err := conn.Write(response); err != nil {
			return
		}
	}
}

func (d *dialer) ask(node int32, request []byte) ([]byte, error) {
	return d.relay.limits.within(d.ctx, d.client(), &d.listed, node, request, func() ([]byte, error) { return d.send(node, request) })
}

func (d *dialer) send(node int32, request []byte) ([]byte, error) {
	r := d.relay
	if node == r.node {
		return r.server.AnswerRelayed(d.ctx, &auth.Client{Principal: d.who, Host: d.from.String(), Groups: d.groups}, request)
	}
	return rpc.Kafka.Ask(d.ctx, r.network, node, append([]string{string(d.who), d.from.String(), string(request)}, d.groups...))
}

func (r *Relay) up(node int32) bool {
	if node == r.node || r.network == nil {
		return node == r.node
	}
	_, up := r.network.Up(node)
	return up
}

// Answer answers rpc.Kafka.
func (r *Relay) Answer(ctx context.Context, _ int32, parts []string) ([]byte, error) {
	who, request, err := fromParts(parts)
	if err != nil {
		return nil, err
	}
	return r.server.AnswerRelayed(ctx, who, request)
}

// fromParts decodes the names of rpc.Kafka and rpc.TransformKafka.
func fromParts(parts []string) (who *auth.Client, request []byte, _ error) {
	if len(parts) < 3 {
		return nil, nil, fmt.Errorf("%w: %d parts", rpc.ErrMessage, len(parts))
	}
	if _, err := netip.ParseAddr(parts[1]); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	return &auth.Client{Principal: auth.Principal(parts[0]), Host: parts[1], Groups: parts[3:]}, []byte(parts[2]), nil
}
