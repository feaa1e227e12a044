package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
	"tidewater/security/quota"
)

// Client quotas work as in KIP-219: a request is answered at once, and the answer says how long the
// client has to wait. Until then the broker does not read its further requests. Each broker counts
// only what it serves itself.

// quotaUsage counts what a request uses of its client's quotas. It is nil while no quotas are set,
// and for clients that have not logged in yet. The methods of a nil use do nothing.
type quotaUsage struct {
	s      *Server
	quotas *quota.Table // when the request came; nil if only request.slow slows the client
	client quota.Client
	wait   time.Duration // how long the client has to wait, as the answer says

	// The time that the connection's loops worked for the request, if the client has a quota for it. It
	// does not count waits: for commits, records, other brokers, coordinators and the controller.
	timed bool
	begun time.Time // zero while it does not count
	spent time.Duration
}

// useOf starts to count a request.
func (c *conn) useOf(clientID string) *quotaUsage {
	t := c.s.cfg.View().Quotas()
	if t == nil || !c.known() {
		return nil
	}
	u := &quotaUsage{s: c.s, quotas: t, client: quota.Client{User: c.who.Principal.User(), ClientID: clientID}, timed: t.Has(quota.RequestTime)}
	u.start()
	return u
}

func (u *quotaUsage) start() {
	if u != nil && u.timed {
		u.begun = time.Now()
	}
}

func (u *quotaUsage) stop() {
	if u != nil && !u.begun.IsZero() {
		u.spent += time.Since(u.begun)
		u.begun = time.Time{}
	}
}

// take uses n of a quota. It returns how long the client has to wait until it is within the quota
// again.
func (u *quotaUsage) take(k quota.Kind, n float64) time.Duration {
	if u == nil || !u.quotas.Has(k) {
		return 0
	}
	return u.s.ledger.Take(u.quotas, k, u.client, n, time.Now())
}

// atOnce returns how much of n the client may use with one request.
func (u *quotaUsage) atOnce(k quota.Kind, n int) int {
	if u == nil {
		return n
	}
	if most := u.quotas.WindowOf(k, u.client); most > 0 {
		return int(min(float64(n), most))
	}
	return n
}

// takeTime uses the quota for time, in hundredths of a second.
func (u *quotaUsage) takeTime() time.Duration {
	if u == nil {
		return 0
	}
	return u.take(quota.RequestTime, 100*u.spent.Seconds())
}

// throttle makes the client wait after this request.
func (u *quotaUsage) throttle(k quota.Kind, wait time.Duration) {
	if wait > 0 {
		u.s.counters.throttle(k, wait)
		u.wait = max(u.wait, wait)
	}
}

// throttleMs returns the wait for the answer.
func (u *quotaUsage) throttleMs() int32 {
	if u == nil {
		return 0
	}
	return int32(u.wait.Milliseconds())
}

// throttleProduce counts a Produce after its appends. The reader calls it, so that it reads nothing
// further if the client has to wait.
func (c *conn) throttleProduce(x *exchange) {
	x.quotaUsage.throttle(quota.ProducerBytes, x.quotaUsage.take(quota.ProducerBytes, float64(x.bytes)))
	x.quotaUsage.throttle(quota.RequestTime, x.quotaUsage.takeTime())
	// A table or a disk can slow producers, too. Clients see no difference to a quota.
	if x.produce.delay > 0 {
		x.slow(c.s, x.produce.delay)
	}
	c.mute(x.quotaUsage)
}

// slow makes the client wait after this request, whether it has a quota or not.
func (r *request) slow(s *Server, wait time.Duration) {
	if r.quotaUsage == nil {
		r.quotaUsage = &quotaUsage{s: s}
	}
	r.quotaUsage.wait = max(r.quotaUsage.wait, wait)
}

// throttleFetch reports whether a Fetch returns no records because its client is over its quota.
// Otherwise countFetch counts the records, and the next Fetch may have to wait.
func (c *conn) throttleFetch(u *quotaUsage) bool {
	u.throttle(quota.ConsumerBytes, u.take(quota.ConsumerBytes, 0))
	u.throttle(quota.RequestTime, u.take(quota.RequestTime, 0))
	if u.throttleMs() == 0 {
		return false
	}
	c.mute(u)
	c.s.throttled.add(Consumer{u.client.ClientID, c.host}, time.Now().Add(u.wait))
	return true
}

func (u *quotaUsage) countFetch(bytes int) {
	u.take(quota.ConsumerBytes, float64(bytes))
	u.takeTime()
}

// answerHandled finishes a request that a handler has answered.
func (c *conn) answerHandled(x *exchange, resp kmsg.Response) {
	x.quotaUsage.throttle(quota.RequestTime, x.quotaUsage.takeTime())
	if t, ok := resp.(kmsg.SetThrottleResponse); ok && x.quotaUsage.throttleMs() > 0 {
		t.SetThrottle(x.quotaUsage.throttleMs())
	}
	c.mute(x.quotaUsage)
	c.out = appendAnswer(c.out, x.header, resp)
}

// mutate makes a change that creates or deletes n partitions, or as many as it returns. If the
// client is over its quota and its version of the request has the error for it, the change is
// refused (KIP-599). Otherwise it is made, and the client waits.
func (r *request) mutate(n int, change func() (int, error)) error {
	if r.throttled != nil {
		return r.throttled
	}
	u := r.quotaUsage
	if u == nil || !u.quotas.Has(quota.Mutations) {
		_, err := change()
		return err
	}
	if !hasThrottlingError(r) {
		u.throttle(quota.Mutations, u.take(quota.Mutations, float64(n)))
	} else if wait := u.s.ledger.TryTake(u.quotas, quota.Mutations, u.client, float64(n), time.Now()); wait > 0 {
		u.throttle(quota.Mutations, wait)
		return refuse(kerr.ThrottlingQuotaExceeded, fmt.Sprintf("quota %s exceeded: retry in %v", quota.Mutations, wait))
	}
	done, err := change()
	if err != nil {
		done = 0
	}
	u.take(quota.Mutations, float64(done-n))
	return err
}

// mute stops reading requests while the client has to wait. Requests that were read ahead are
// answered.
func (c *conn) mute(u *quotaUsage) {
	if u.throttleMs() == 0 {
		return
	}
	until := time.Now().Add(u.wait)
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.muted.Load(); old == nil || old.Before(until) {
		c.muted.Store(&until)
	}
}

// awaitQuota waits until the client may send requests again.
func (c *conn) awaitQuota(ctx context.Context) error {
	for until := c.muted.Load(); until != nil; until = c.muted.Load() {
		select {
		case <-time.After(time.Until(*until)):
			c.muted.CompareAndSwap(until, nil)
		case <-c.s.draining.Done():
			return c.s.draining.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// tooSoon returns how long an address has to wait for another connection.
func (s *Server) tooSoon(c *conn) time.Duration {
	t := s.cfg.View().Quotas()
	if !t.Has(quota.Connections) {
		return 0
	}
	wait := s.ledger.TryTake(t, quota.Connections, quota.Client{IP: c.ip.String()}, 1, time.Now())
	if wait > 0 {
		s.counters.throttle(quota.Connections, wait)
	}
	return wait
}

// turnAway closes a connection that came too soon. It keeps the connection open until the address
// may have another one. This slows down clients that reconnect at once (KIP-612).
func (c *conn) turnAway(wait time.Duration) {
	defer c.s.conns.exit(c)
	_ = loop.Sleep(c.s.draining, wait)
	c.cut()
}
