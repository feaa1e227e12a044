package loopback

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/kafka"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/security/auth"
)

// Caller sends the Kafka requests of transforms and dead letters. Such a request has the rights of
// its user, and can also use what is reserved for transforms (auth.Client.ForTransform). A Caller
// keeps no connection and repeats nothing. It is safe for concurrent use.
type Caller struct{ relay *Relay }

// NewCaller returns the Caller of a broker. network is nil in a cluster of one. Its limits are not
// those of the console.
func NewCaller(node int32, server *kafka.Server, network rpc.Network) *Caller {
	return &Caller{New(node, server, network)}
}

// Client returns a client that acts as a user. timeout limits each request. The client never waits
// for a quota: it reports each throttle time to throttled, and the feature chooses when to wait.
func (c *Caller) Client(who auth.Client, clientID string, timeout time.Duration, throttled func(time.Duration)) Client {
	return Client{Node: c.relay.node, Send: func(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		resp, err := c.send(ctx, who, clientID, node, req)
		if wait := ThrottleTime(resp); wait > 0 {
			throttled(wait)
		}
		return resp, err
	}}
}

// LinkReader returns a client that reads this cluster as auth.LinkReader, like Relay.Client.
func (c *Caller) LinkReader(ctx context.Context) (client *kgo.Client, closeClient func(), err error) {
	return c.relay.Client(ctx, auth.LinkReader, nil, netip.IPv6Loopback(), kgo.ClientID("tidewater-link"))
}

// send waits for the user's share of the requests to a broker, and sends one.
func (c *Caller) send(ctx context.Context, who auth.Client, clientID string, node int32, req kmsg.Request) (kmsg.Response, error) {
	r := c.relay
	if !r.up(node) {
		return nil, fmt.Errorf("broker %d is down", node)
	}
	from, _ := netip.ParseAddr(who.Host) // as in Server.AnswerRelayed
	turn := r.limits.of(node).calls.Reserve(ctx, fair.Client{Address: from, User: string(who.Principal)}, 1)
	if turn == nil {
		return nil, ctx.Err()
	}
	defer turn.Release()
	who.ForTransform = true
	return r.Send(ctx, who, clientID, node, req)
}

// Send sends a request as a user, and returns the response. The caller has to limit its requests to
// each broker.
func (r *Relay) Send(ctx context.Context, who auth.Client, clientID string, node int32, req kmsg.Request) (kmsg.Response, error) {
	if !r.up(node) {
		return nil, fmt.Errorf("broker %d is down", node)
	}
	call := &rpc.Kafka
	if who.ForTransform {
		call = &rpc.TransformKafka
	}
	request := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 0)
	var answer []byte
	var err error
	if node == r.node {
		answer, err = r.server.AnswerRelayed(ctx, &who, request)
	} else {
		answer, err = call.Ask(ctx, r.network, node, append([]string{string(who.Principal), who.Host, string(request)}, who.Groups...))
	}
	if err != nil {
		return nil, fmt.Errorf("send %s to broker %d: %w", kmsg.NameForKey(req.Key()), node, err)
	}
	return decodeResponse(req, answer)
}

// decodeResponse skips the length, the correlation id and the header's empty section of tags.
func decodeResponse(req kmsg.Request, answer []byte) (kmsg.Response, error) {
	resp, header := req.ResponseKind(), 8
	if resp.IsFlexible() {
		header++
	}
	if err := resp.ReadFrom(answer[min(header, len(answer)):]); err != nil {
		return nil, fmt.Errorf("decode the response to %s: %w", kmsg.NameForKey(req.Key()), err)
	}
	return resp, nil
}

// Answer answers rpc.TransformKafka.
func (c *Caller) Answer(ctx context.Context, _ int32, parts []string) ([]byte, error) {
	who, request, err := fromParts(parts)
	if err != nil {
		return nil, err
	}
	who.ForTransform = true
	return c.relay.server.AnswerRelayed(ctx, who, request)
}
