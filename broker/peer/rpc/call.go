package rpc

import (
	"context"
	"sync"

	"tidewater/broker/peer"
)

// Network carries calls to other brokers: peer.Network, or a simulated one.
type Network interface {
	// Call sends a request to a node and returns its answer. An error leaves open whether the
	// request arrived.
	Call(ctx context.Context, node int32, m peer.Method, request []byte) ([]byte, error)
	// Up reports whether a node answers heartbeats.
	Up(node int32) (session uint64, ok bool)
}

var _ Network = (*peer.Network)(nil)

// Call is one kind of call between brokers. Request and Answer are the types of its messages.
type Call[Request, Answer any] struct {
	method  peer.Method
	request codec[Request]
	answer  codec[Answer]
}

// codec writes and reads one kind of message.
type codec[T any] struct {
	encode func(T) []byte
	decode func([]byte) (T, error)
}

// Ask sends the request to a node and returns its answer.
func (c *Call[Request, Answer]) Ask(ctx context.Context, n Network, node int32, r Request) (Answer, error) {
	answer, err := n.Call(ctx, node, c.method, c.request.encode(r))
	if err != nil {
		var none Answer
		return none, err
	}
	return c.answer.decode(answer)
}

// AskAt is Ask for the broker at an address, which need not be a member of this one's cluster yet.
func (c *Call[Request, Answer]) AskAt(ctx context.Context, n *peer.Network, addr string, r Request) (Answer, error) {
	answer, err := n.Ask(ctx, addr, c.method, c.request.encode(r))
	if err != nil {
		var none Answer
		return none, err
	}
	return c.answer.decode(answer)
}

// Reply is what one of several brokers answered.
type Reply[Answer any] struct {
	Node   int32
	Answer Answer
	Err    error
}

// AskAll sends the request to several nodes at once. The channel returns each reply as it arrives,
// and is closed after the last one. Nodes that are down are left out: they lead nothing.
func (c *Call[Request, Answer]) AskAll(ctx context.Context, n Network, nodes []int32, r Request) <-chan Reply[Answer] {
	replies := make(chan Reply[Answer], len(nodes)) // no goroutine waits for a caller that stopped reading
	var asking sync.WaitGroup
	for _, node := range nodes {
		if _, up := n.Up(node); !up {
			continue
		}
		asking.Go(func() {
			answer, err := c.Ask(ctx, n, node, r)
			replies <- Reply[Answer]{Node: node, Answer: answer, Err: err}
		})
	}
	go func() {
		asking.Wait()
		close(replies)
	}()
	return replies
}

// Answer returns what peer.Network.Handle takes: the call's number, and a handler that decodes the
// request and encodes the answer. from is the node that asks, -1 if it has no id yet.
func (c *Call[Request, Answer]) Answer(handle func(ctx context.Context, from int32, r Request) (Answer, error)) (peer.Method, peer.CallHandler) {
	return c.method, func(ctx context.Context, from int32, request []byte) ([]byte, error) {
		r, err := c.request.decode(request)
		if err != nil {
			return nil, err
		}
		answer, err := handle(ctx, from, r)
		if err != nil {
			return nil, err
		}
		return c.answer.encode(answer), nil
	}
}
