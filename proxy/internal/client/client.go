// Package client adds to loopback.Client what only the HTTP proxy needs: its quotas and lanes, the
// metadata of topics, the choice of partitions, and requests to several leaders. It keeps no
// connection, reads nothing ahead, and buffers no record between two HTTP requests.
//
//	proxy, consumer ▸ Client ▸ loopback.Client ▸ quota, lane ▸ the Kafka API of any broker
//
// Each request has the rights of the HTTP client that caused it, and fault.Of has the answer for
// each error. Brokers and Client are safe for concurrent use. A call that needs several brokers
// asks them at once, and returns when its goroutines have ended.
package client

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/security/auth"
)

const (
	// callsMax and waitsMax limit the requests in progress at another broker. They share
	// peer.CallsMaxDefault with the cluster's own calls. This broker gets localFactor times as many.
	callsMax, waitsMax, localFactor = 32, 32, 4
	// retryPause is the time between two attempts, which bridge elections.
	retryPause = 50 * time.Millisecond
)

// Send has a broker answer a request. An error leaves open whether the broker has carried it out.
type Send func(ctx context.Context, who auth.Client, node int32, req kmsg.Request) (kmsg.Response, error)

// Brokers is what all clients of one proxy share.
type Brokers struct {
	node          int32
	send          Send
	local, remote limits.Lanes
	keyless       atomic.Uint32 // chooses the partitions of records without keys

	mu        sync.Mutex
	throttled map[connection]time.Time // until when
}

// connection stands for the Kafka connection that a client would have, which a quota would mute.
type connection struct {
	principal auth.Principal
	host      string
	node      int32
	api       int16
}

// New returns the brokers as the proxy of one node reaches them.
func New(node int32, send Send) *Brokers {
	return &Brokers{
		node: node, send: send, throttled: map[connection]time.Time{},
		local: limits.Lanes{Calls: localFactor * callsMax, Waits: localFactor * waitsMax}, remote: limits.Lanes{Calls: callsMax, Waits: waitsMax},
	}
}

// Sweep forgets the throttle times that are over.
func (b *Brokers) Sweep(now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.throttled, func(_ connection, until time.Time) bool { return until.Before(now) })
}

func (b *Brokers) lane(node int32) *limits.Lane {
	if node == b.node {
		return b.local.To(node)
	}
	return b.remote.To(node)
}

// Client sends requests as one user.
type Client struct {
	Who auth.Client
	// Loopback sends single requests as Who, within the proxy's limits.
	Loopback loopback.Client
	brokers  *Brokers
}

// As returns the client of a user.
func (b *Brokers) As(who auth.Client) *Client {
	c := &Client{Who: who, brokers: b}
	c.Loopback = loopback.Client{Node: b.node, Send: c.send}
	return c
}

// throttledFor returns how long a broker has asked the client to wait.
func (c *Client) throttledFor(node int32, api int16) time.Duration {
	c.brokers.mu.Lock()
	defer c.brokers.mu.Unlock()
	return max(time.Until(c.brokers.throttled[connection{c.Who.Principal, c.Who.Host, node, api}]), 0)
}

func overQuota(wait time.Duration) error {
	e := fault.New(fault.TooMany, "the client is over its quota, or the broker slows it down; try again in %v", wait.Round(time.Millisecond))
	e.RetryAfter = wait
	return e
}

// exchange sends a request, and notes the throttle time of the response. The caller has a place in
// the broker's lane.
func (c *Client) exchange(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
	b := c.brokers
	resp, err := b.send(ctx, c.Who, node, req)
	if wait := loopback.ThrottleTime(resp); wait > 0 {
		key, until := connection{c.Who.Principal, c.Who.Host, node, req.Key()}, time.Now().Add(wait)
		b.mu.Lock()
		if until.After(b.throttled[key]) {
			b.throttled[key] = until
		}
		b.mu.Unlock()
	}
	return resp, err
}

// send sends a request when the client's quota and the broker's lane allow it. Each request has a
// connection of its own, so only this wait enforces quotas.
func (c *Client) send(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		// A Fetch does not wait for a quota: the caller holds memory, and asks again anyway.
		if wait := c.throttledFor(node, req.Key()); wait > 0 {
			return nil, overQuota(wait)
		}
		// The leader waits for records only if the lane has room for one more waiting request.
		if fetch.MaxWaitMillis > 0 {
			if done := c.brokers.lane(node).Wait(&c.Who); done != nil {
				defer done()
				return c.exchange(ctx, node, req)
			}
			fetch.MaxWaitMillis = 0
		}
	}
	for wait := c.throttledFor(node, req.Key()); wait > 0; wait = c.throttledFor(node, req.Key()) {
		// The request itself needs time, too.
		if end, ok := ctx.Deadline(); ok && wait > time.Until(end)/2 || loop.Sleep(ctx, wait) != nil {
			return nil, overQuota(wait)
		}
	}
	done, err := c.brokers.lane(node).Call(ctx, &c.Who)
	if err != nil {
		return nil, err
	}
	defer done()
	return c.exchange(ctx, node, req)
}

// Call sends a request that every broker answers, once.
func Call[R kmsg.Response](ctx context.Context, c *Client, req kmsg.Request) (R, error) {
	return loopback.Call[R](ctx, c.Loopback, c.brokers.node, req)
}

// transient reports whether an error ends by itself, like an election.
func transient(err error) bool { return err != nil && fault.Of(err).Code == fault.Unavailable }

// retry repeats a request while its error is transient and its context lasts.
var retry = loopback.RetryPolicy{Retriable: transient, Pause: retryPause}

// leaderError makes an unknown topic a transient error. A leader learns of a new topic later than
// this broker may, so only the metadata decide that a topic does not exist.
func leaderError(err error) error {
	if e, ok := errors.AsType[*loopback.Error](err); ok && (e.Code == kerr.UnknownTopicID || e.Code == kerr.UnknownTopicOrPartition) {
		return &loopback.Error{Subject: e.Subject, Code: kerr.LeaderNotAvailable, Message: e.Message}
	}
	return err
}

// eachLeader groups items by their leaders, and calls do for all groups at once.
func eachLeader[T any](items []T, leader func(T) int32, do func(node int32, own []T, leaders int)) {
	groups := map[int32][]T{}
	for _, item := range items {
		groups[leader(item)] = append(groups[leader(item)], item)
	}
	var all guard.Group
	for node, own := range groups {
		if len(groups) == 1 {
			do(node, own, 1)
		} else {
			all.Go(func() { do(node, own, len(groups)) })
		}
	}
	all.Wait()
}
