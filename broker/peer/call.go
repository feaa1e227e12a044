package peer

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
)

// outboundCalls tracks the calls and streams that this broker has started on a connection.
type outboundCalls struct {
	slots chan struct{} // limits the current ones
	// clients limits the calls of each client (fair.WithClient) to half of the slots.
	clients  *fair.Capped
	ofClient int64 // that limit

	mu        sync.Mutex // guards what follows
	last      uint64
	calls     map[uint64]chan reply
	streams   map[uint64]*streamReader
	abandoned map[uint64]*fair.Reservation
	err       error // the connection ended
}

func (a *outboundCalls) init(max int) {
	a.slots = make(chan struct{}, max)
	a.ofClient = int64(max+1) / 2
	a.clients = fair.NewTurns(math.MaxInt32, a.ofClient)
	a.abandoned = map[uint64]*fair.Reservation{}
	a.calls, a.streams = map[uint64]chan reply{}, map[uint64]*streamReader{}
}

// enter waits for a slot.
func (a *outboundCalls) enter(ctx context.Context) error {
	// Try without ctx first. If both cases were ready, select could report ErrBusy despite a free slot.
	select {
	case a.slots <- struct{}{}:
		return nil
	default:
	}
	select {
	case a.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrBusy, ctx.Err())
	}
}

func (a *outboundCalls) leave() { <-a.slots }

func (a *outboundCalls) addCall() (uint64, chan reply, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err != nil {
		return 0, nil, a.err
	}
	a.last++
	ch := make(chan reply, 1)
	a.calls[a.last] = ch
	return a.last, ch, nil
}

func (a *outboundCalls) removeCall(id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.calls, id)
}

// abandon keeps a client's turn, which may be nil, until the handler of its call has ended. A
// client could otherwise start any number of slow handlers, by giving up on each.
func (a *outboundCalls) abandon(id uint64, turn *fair.Reservation) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if turn != nil && a.calls[id] != nil {
		a.abandoned[id] = turn
	} else {
		turn.Release()
	}
}

// answer passes an answer to its caller, if the caller is still waiting.
func (a *outboundCalls) answer(r reply) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.abandoned[r.id].Release()
	delete(a.abandoned, r.id)
	if ch := a.calls[r.id]; ch != nil {
		delete(a.calls, r.id)
		// This cannot block: the channel has one slot, and the call has just left the map.
		ch <- r
	}
}

// fail ends all calls and streams, because the connection has ended.
func (a *outboundCalls) fail(err error) {
	a.mu.Lock()
	a.err = fmt.Errorf("%w: %w", ErrLost, err)
	streams := a.streams
	for id, ch := range a.calls {
		delete(a.calls, id)
		close(ch)
	}
	for id, turn := range a.abandoned {
		delete(a.abandoned, id)
		turn.Release()
	}
	a.streams = nil
	a.mu.Unlock()
	for _, s := range streams {
		s.end(a.err)
	}
}

func (a *outboundCalls) lost() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}

// timeoutOf returns the time until ctx's deadline as it is sent: in milliseconds, rounded up, 0 for
// none.
func timeoutOf(ctx context.Context) uint32 {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	return uint32(min(max(time.Until(deadline).Milliseconds()+1, 1), math.MaxUint32))
}

// withTimeout applies a timeout from timeoutOf to ctx.
func withTimeout(ctx context.Context, ms uint32) (context.Context, context.CancelFunc) {
	if ms == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Duration(ms)*time.Millisecond)
}

// callBytes of a request count as one more call of its client. So a client has about 32 MiB of
// requests on the other broker at most, and one more frame, with the default number of slots.
const callBytes = 256 << 10

// call sends a request and waits for the answer.
func (c *conn) call(ctx context.Context, m Method, body []byte) ([]byte, error) {
	if requestFixed+len(body) > c.n.cfg.FrameBytesMax {
		return nil, fmt.Errorf("%w: request of %d bytes", ErrTooLarge, len(body))
	}
	var turn *fair.Reservation
	defer func() { turn.Release() }()
	if fair.HasClient(ctx) {
		turn = c.asked.clients.Reserve(ctx, fair.ClientOf(ctx), min(1+int64(len(body))/callBytes, c.asked.ofClient))
		if turn == nil {
			return nil, fmt.Errorf("%w: %w", ErrBusy, ctx.Err())
		}
	}
	if err := c.asked.enter(ctx); err != nil {
		return nil, err
	}
	defer c.asked.leave()
	// Register the call before sending it, so that the reader can match even an immediate answer.
	id, ch, err := c.asked.addCall()
	if err != nil {
		return nil, err
	}
	defer c.asked.removeCall(id)
	req := request{id: id, method: m, timeout: timeoutOf(ctx), body: body}
	if err := c.out.put(ctx, false, func(b []byte) []byte { return req.appendTo(b, kindCall) }); err != nil {
		return nil, err
	}
	select {
	case r, ok := <-ch:
		// fail has closed the channel: the connection ended, and the handler may or may not have run.
		if !ok {
			return nil, c.asked.lost()
		}
		if r.code != 0 {
			return nil, &Error{r.code, string(r.body)}
		}
		return r.body, nil
	case <-ctx.Done():
		c.asked.abandon(id, turn)
		turn = nil
		c.sayCancel(id)
		return nil, ctx.Err()
	}
}

// sayCancel tells the other end that the caller no longer waits.
func (c *conn) sayCancel(id uint64) {
	p := streamFrame{id: id}
	// A connection that ended needs no cancel.
	_ = c.out.put(c.ctx, true, func(b []byte) []byte { return p.appendTo(b, kindCancel) })
}

// inboundCalls tracks the calls and streams that this broker answers on a connection.
type inboundCalls struct {
	mu      sync.Mutex // guards what follows
	running map[uint64]*inboundCall
}

// inboundCall is a call or stream that a handler is working on.
type inboundCall struct {
	cancel context.CancelFunc
	stream *streamWriter // nil for a call
}

func (s *inboundCalls) init() { s.running = map[uint64]*inboundCall{} }

// add records a request. It returns false if max requests are running or the id is in use.
func (s *inboundCalls) add(id uint64, r *inboundCall, max int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.running) >= max || s.running[id] != nil {
		return false
	}
	s.running[id] = r
	return true
}

func (s *inboundCalls) remove(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.running, id)
}

// part handles a cancel or a credit. Its call or stream may have ended.
func (s *inboundCalls) part(k kind, p streamFrame) {
	s.mu.Lock()
	r := s.running[p.id]
	s.mu.Unlock()
	switch {
	case r == nil:
	case k == kindCancel:
		r.cancel()
	case r.stream != nil:
		r.stream.grant(p.credit)
	}
}

func (s *inboundCalls) fail() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.running {
		r.cancel()
	}
}

// serve starts the handler of a call or a stream.
func (c *conn) serve(k kind, req request) {
	answer := kindAnswer
	if k == kindOpen {
		answer = kindEnd
	}
	call, stream, started := c.n.handlerOf(req.method)
	if k == kindCall && call == nil || k == kindOpen && stream == nil {
		refusal := &Error{CodeBusy, fmt.Sprintf("node %d is still starting", c.n.cfg.Node)}
		if started {
			refusal = &Error{CodeUnknownMethod, fmt.Sprintf("node %d has no handler for method %d", c.n.cfg.Node, req.method)}
		}
		c.finish(answer, req.id, nil, refusal, func() {})
		return
	}
	ctx, cancel := withTimeout(c.ctx, req.timeout)
	r := &inboundCall{cancel: cancel}
	if k == kindOpen {
		r.stream = newStreamWriter(ctx, c, req.id, int(min(req.window, math.MaxInt32)))
	}
	// serve runs on the connection's reader and must not wait, or heartbeats and cancellations would
	// wait too. So it refuses a request over the limit. It registers the others before it returns, so
	// that a following cancel frame finds them.
	if !c.serving.add(req.id, r, c.n.cfg.CallsMax) {
		cancel()
		c.finish(answer, req.id, nil, ErrBusy, func() {})
		return
	}
	c.n.loops.Go(func() {
		defer cancel()
		// The caller may send its next request as soon as it has the answer, so the slot is freed first.
		// It stays taken while the answer waits for space in the queue.
		free := sync.OnceFunc(func() { c.serving.remove(req.id) })
		defer free()
		var body []byte
		var err error
		if k == kindCall {
			body, err = call(ctx, c.theirs.node, req.body)
		} else {
			err = stream(ctx, c.theirs.node, req.body, r.stream)
		}
		c.finish(answer, req.id, body, err, free)
	})
}

// finish sends the result of a handler. It waits until there is space in the queue, except for an
// error, and calls queued before the result can leave.
func (c *conn) finish(k kind, id uint64, body []byte, err error, queued func()) {
	if err == nil && replyFixed+len(body) > c.n.cfg.FrameBytesMax {
		err = fmt.Errorf("%w: answer of %d bytes", ErrTooLarge, len(body))
	}
	r := reply{id: id, body: body}
	if err != nil {
		e := travel(err)
		r.code, r.body = e.Code, []byte(e.Text[:min(len(e.Text), errorTextMax)])
	}
	// If the caller is gone, nobody needs the answer.
	_ = c.out.put(c.ctx, err != nil, func(b []byte) []byte {
		queued()
		return r.appendTo(b, k)
	})
}

// errorTextMax limits the text of an error that is sent.
const errorTextMax = 4 << 10
