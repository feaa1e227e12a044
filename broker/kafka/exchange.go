package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/security/auth"
)

// exchange is a request that was read and not yet answered. The reader creates it, and the writer
// finishes it when it is its turn.
type exchange struct {
	request
	api   *api
	bytes int // of the request
	// held and decoded are the memory reserved for the request and for its decoded message.
	held, decoded memoryCharge
	// produce is set for Produce. Its batches were appended; the results may be outstanding.
	produce *produceCall
	// unsupported marks an ApiVersions request of a version that is not supported.
	unsupported bool
	// made is a login response that the reader has already prepared. token is a raw SASL response,
	// without a Kafka header. last closes the connection after this response, which is held back for
	// hold; unanswered closes it without the response.
	made       kmsg.Response
	token      []byte
	last       bool
	hold       time.Duration
	unanswered bool
	// written is closed when the response was written. It is nil unless the reader waits for that.
	written chan struct{}
}

// request is the argument of a handler.
type request struct {
	header
	came          time.Time // when the request was complete
	clientHost    string
	via           *Listener
	from          *conn // its share sessions end with the connection
	who           *auth.Client
	access        *access
	msg           kmsg.Request // decoded; nil for Produce
	failed        bool         // an error code was answered
	messagesBytes int          // of the error messages so far
	audited       bool         // the audit log has the request, or will get it
	quotaUsage    *quotaUsage
	throttled     error           // if not nil, mutate refuses each change with this error
	pendingGroups map[string]bool // the result of Config.AwaitOffsets
	step          fair.LongStep
}

// reading returns the context for a request's reads. On overloaded brokers, a leader may have no
// lease for minutes. These reads then wait for one round trip to the followers.
func (r *request) reading(ctx context.Context) context.Context {
	return logio.WithArrival(ctx, logio.Arrival{At: r.came, Wait: logio.ConfirmationWait})
}

// nextPartition precedes the work on each partition of a request. It waits now and then while the
// processors are congested, so the caller must hold no lock.
func (r *request) nextPartition() {
	if r.from == nil {
		return
	}
	r.step.Next(r.from.counted.Load().client, func() {
		if u := r.quotaUsage; u != nil && !u.begun.IsZero() { // the wait does not count for the client's quota
			u.stop()
			defer u.start()
		}
		r.from.awaitProcessor(r.from.readerLife)
	})
}

// answer is the result of an exchange. The zero value: the answer was appended to the writer's
// buffer.
type answer struct {
	parts  net.Buffers // write these instead
	silent bool        // there is no answer (acks=0)
	cut    bool        // end the connection
}

// keptClientIDBytesMax limits conn.clientID, which an idle connection keeps outside the pools.
const keptClientIDBytesMax = 512

// receive turns a frame into an exchange. For Produce, it also makes the appends, which keeps those
// of one connection in order.
func (c *conn) receive(ctx context.Context, f frame) (*exchange, error) {
	h, body, err := c.s.parseHeader(f, c.clientID)
	if len(h.clientID) <= keptClientIDBytesMax {
		c.clientID = h.clientID
	}
	x := &exchange{request: request{header: h, clientHost: c.host, via: c.via, from: c, who: c.who, access: &c.answering}, bytes: f.bytes}
	switch {
	case errors.Is(err, errVersion) && h.key == int16(kmsg.ApiVersions):
		x.unsupported = true
	case errors.Is(err, errVersion):
		return nil, fmt.Errorf("%w: %s v%d", errVersion, apiName(h.key), h.version)
	case err != nil:
		return nil, err
	}
	x.api = c.s.apis[h.key]
	c.s.counters.requests[h.key].Add(1)
	if h.key == int16(kmsg.Produce) { // this may wait for the client
		if x.produce, err = walkProduce(h.version, body); err != nil {
			return nil, fmt.Errorf("%w: body of Produce v%d", err, h.version)
		}
		// Each part may get an error, which takes memory in the answer. A long id is a large copy.
		n := len(x.produce.parts)
		if extra := (n + len(x.produce.transactionalID)/producedBytes) * producedBytes; n > namedFew {
			x.decoded, err = c.holdDecoded(ctx, extra)
		} else {
			err = c.admitExtra(extra)
		}
		if err != nil {
			return nil, err
		}
	}
	x.came = time.Now()
	c.awaitProcessor(ctx) // again, because a client can complete thousands of requests at once
	if x.unsupported {
		return x, nil
	}
	x.quotaUsage = c.useOf(h.clientID)
	if x.produce != nil {
		x.access = &c.appending
		c.s.beginProduce(&x.request, x.produce)
		c.countExtra(x.produce.faultsSoFar())
	} else if x.msg, x.decoded, err = c.decode(ctx, h, body.b); err == nil {
		c.logIn(x)
	}
	x.quotaUsage.stop()
	if err != nil {
		return nil, err
	}
	if x.produce != nil {
		if x.produce.recorded != nil {
			c.s.recordProduced(&x.request, x.produce)
		}
		c.throttleProduce(x)
	}
	return x, nil
}

// decode decodes the body of a request. kmsg trusts the counts in it, and its structs can take many
// times the memory of the bytes. So the schema is checked first, and large requests are decoded one
// at a time. If a request names many things, decode first waits for memory for them.
func (c *conn) decode(ctx context.Context, h header, body []byte) (msg kmsg.Request, held memoryCharge, err error) {
	named, err := c.s.apis[h.key].checkSchema(h.version, body)
	if err != nil {
		return nil, held, err
	}
	if h.key == int16(kmsg.Envelope) { // to its schema, the call is plain bytes
		named = min(envelopeMemory(body)/namedBytes, namedMax)
	}
	// A Fetch waits long. So it takes no memory for which others wait, unless it names more than an
	// ordinary one of its size.
	ordinaryFetch := h.key == int16(kmsg.Fetch) && named*fetchPartitionWireBytes <= len(body)
	if named > namedFew && !ordinaryFetch {
		held, err = c.holdDecoded(ctx, named*namedBytes)
	} else {
		err = c.admitExtra(named * namedBytes)
	}
	if err != nil {
		return nil, held, err
	}
	if len(body) > trustBytesMin {
		if n, _ := c.memory.decoding.Take(ctx, 1, 1); n == 0 {
			held.release()
			return nil, held, ctx.Err()
		}
		defer c.memory.decoding.Add(-1)
	}
	msg = kmsg.RequestForKey(h.key)
	msg.SetVersion(h.version)
	var client fair.Client // none before the login, or a user's own new connections would be a second one
	if c.known() {
		client = c.counted.Load().client
	}
	fair.Compute(client, func() { err = guard.Call(func() error { return msg.ReadFrom(body) }) })
	if err != nil {
		held.release()
		return nil, held, fmt.Errorf("%w: body of %s v%d: %v", errMalformed, apiName(h.key), h.version, err)
	}
	cutLongValues(msg)
	return msg, held, nil
}

const (
	// namedBytes is about the memory for each thing that a request names: two bytes in the request can
	// become fifty.
	namedBytes = 64
	// producedBytes is about the memory for a partition in a Produce request, with its answer.
	producedBytes = 512
	// fetchPartitionWireBytes is the least size of a partition in a Fetch request.
	fetchPartitionWireBytes = 16
	// Up to namedFew named things count as bytes of their request.
	namedFew = 1000
)

// ready reports whether finish returns without waiting.
func (x *exchange) ready() bool {
	return x.unsupported || x.token != nil || x.made != nil && !x.last || x.produce != nil && x.produce.ready()
}

// finish handles the request, unless it is under way already, and encodes the answer.
func (x *exchange) finish(c *conn, live, patience context.Context) answer {
	switch {
	case x.unsupported: // not a failure: new clients send it first on every connection
		c.out = appendAnswer(c.out, header{correlation: x.correlation, key: x.key}, unsupportedApiVersions(x.api))
	case x.token != nil:
		c.out = append(c.out, x.token...)
	case x.made != nil:
		if x.last {
			// Delay the answer to the failed login. It is the last answer of the connection.
			_ = loop.Sleep(c.readerLife, x.hold)
		}
		if x.unanswered {
			return answer{cut: true}
		}
		c.out = appendAnswer(c.out, x.header, x.made)
		return answer{cut: x.last}
	case x.produce != nil:
		return c.finishProduce(live, x)
	case x.key == int16(kmsg.Fetch):
		return c.finishFetch(patience, x)
	default:
		if m, ok := x.msg.(*kmsg.OffsetFetchRequest); ok {
			c.s.awaitOffsets(live, &x.request, m)
		}
		if turns := c.s.buildingTurns(x); turns != nil {
			turn := turns.Reserve(live, c.counted.Load().client, 1)
			if turn == nil {
				return answer{cut: true}
			}
			defer turn.Release()
		}
		if n := c.s.adminBytes(x); n > 0 {
			turn := c.s.limits.admin.Reserve(live, c.counted.Load().client, int64(n))
			if turn == nil {
				return answer{cut: true}
			}
			defer turn.Release()
			if m, ok := x.msg.(*kmsg.DescribeConfigsRequest); ok && !c.hasRoomFor(x, c.s.describedBytes(m)) {
				return answer{cut: true}
			}
		}
		respond := c.handle
		if c.s.cfg.Audit != nil && auditlog.RecordsKafka(x.key) && !c.commits.Routine(x.msg, time.Now()) && !x.routineByProxy() {
			respond = c.handleAudited
		}
		resp := respond(x, live, patience)
		if resp == nil {
			return answer{cut: true}
		}
		if !c.awaitEncoding(live, x, resp) {
			return answer{cut: true}
		}
		c.answerHandled(x, resp)
	}
	return answer{}
}

// handle waits for the memory and the turn that a request needs, and calls its handler. It returns
// nil if the connection must end.
func (c *conn) handle(x *exchange, live, patience context.Context) (resp kmsg.Response) {
	if !c.awaitAnswerMemory(live, c.s.answerEstimate(x)) {
		return nil
	}
	ctx := live
	if x.api.waits {
		ctx = patience
		c.handling.Store(time.Now().UnixNano())
		defer c.handling.Store(0)
	}
	if changesPolicy(x.msg) {
		turn := c.s.limits.policies.Reserve(live, c.counted.Load().client, 1)
		if turn == nil {
			return nil
		}
		defer turn.Release()
	}
	if x.api.changes {
		done, ok := c.change(live)
		if !ok {
			return nil
		}
		defer done()
	}
	if x.api.here {
		x.quotaUsage.start()
	}
	defer x.quotaUsage.stop()
	// Patterns, rules and schemas in a request can be nested.
	guard.OnNewStack(func() { resp = x.api.handle(ctx, &x.request) })
	return resp
}

// release releases the memory of the exchange. The last owner calls it once.
func (x *exchange) release(c *conn) {
	if x.failed {
		c.s.counters.errors[x.key].Add(1)
	}
	c.inFlight.Add(-1)
	c.s.counters.pending.Add(-1)
	x.held.release()
	x.decoded.release()
	if x.produce != nil {
		x.produce.release()
	}
}

// appendAnswer encodes an answer with its header.
func appendAnswer(b []byte, h header, resp kmsg.Response) []byte {
	start := len(b)
	b = appendResponseHeader(b, h, resp.IsFlexible())
	b = resp.AppendTo(b)
	return closeFrame(b, start, 0)
}

// closeFrame writes the length of the frame that begins at start. more is the number of its bytes
// that are not in b.
func closeFrame(b []byte, start, more int) []byte {
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4+more))
	return b
}
