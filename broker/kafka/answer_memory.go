package kafka

import (
	"context"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
)

// An answer is built completely and stays in memory until its client has read it. This memory has
// limits (memory.Answers, memory.FetchAnswers). At a limit:
//
//   - No new answer is built until there is memory. No answer is sent in part.
//   - Fetches that wait for more bytes (fetch.min.bytes) are answered with what there is.
//   - Connections whose clients do not read are closed. A client that reads only waits for a
//     moment.

const (
	// stalledAfter is how long a client may take to read writeStepBytes while others wait for the
	// memory.
	stalledAfter = 2 * time.Second
	// stalledEvery is how often waiting connections look for such clients.
	stalledEvery = 100 * time.Millisecond

	// The size of an answer is estimated before it is built, structs included: for Metadata by
	// partition, for DescribeConfigs by resource, for FindCoordinator by name, for all others by the
	// names in the request. Answers that grow with the cluster count as answerBytes at least.
	answerPartitionBytes = 256
	answerResourceBytes  = 16 << 10
	answerNameBytes      = 512
	answerNamedBytes     = 256
	answerBytes          = 1 << 20
)

// answerEstimate returns how much memory the answer to a request may take; 0 if that is too little
// to count.
func (s *Server) answerEstimate(x *exchange) int {
	n := 0
	switch m := x.msg.(type) {
	case *kmsg.MetadataRequest:
		n = s.partitionsOf(m) * answerPartitionBytes
	case *kmsg.DescribeConfigsRequest:
		n = len(m.Resources) * answerResourceBytes
	case *kmsg.CreateTopicsRequest:
		n = len(m.Topics) * answerResourceBytes / 2
	case *kmsg.FindCoordinatorRequest:
		n = len(m.CoordinatorKeys) * answerNameBytes
	case *kmsg.DeleteRecordsRequest: // these two keep an error for each item while they wait
		for _, t := range m.Topics {
			n += (1 + len(t.Partitions)) * answerNameBytes
		}
	case *kmsg.ShareAcknowledgeRequest:
		n = x.decoded.bytes / namedBytes * answerNamedBytes
		for _, t := range m.Topics {
			n += (1 + len(t.Partitions)) * answerNameBytes
		}
	case *kmsg.JoinGroupRequest, *kmsg.SyncGroupRequest:
		return 0 // they can wait for minutes; awaitEncoding counts their answers afterwards
	case *kmsg.EnvelopeRequest:
		n = answerBytes
	default:
		n = x.decoded.bytes / namedBytes * answerNamedBytes
		if x.api.grows {
			n = max(n, answerBytes)
		}
	}
	if n <= outKeptBytes {
		return 0
	}
	// The request may name things that do not exist, so the answer can be much smaller than that.
	return min(n, int(s.limits.answers.Max()/4)+1)
}

// auditFactor is about how much longer a change can be in the audit log than in its request.
const auditFactor = 4

// adminBytesFew is enough for a few topics. Such requests do not wait for the large ones.
const adminBytesFew = 128 << 10

// adminBytes returns what a request counts in limits.admin; 0 for a small one, and for other APIs.
// The largest of these requests take ten times their estimate while their answers and audit events
// are built, and can run for minutes. So one client must not fill the pool of answers with them.
func (s *Server) adminBytes(x *exchange) int {
	if !x.api.changes && x.key != int16(kmsg.DescribeConfigs) {
		return 0
	}
	if n := s.answerEstimate(x) + auditFactor*(x.bytes+x.decoded.bytes); n > adminBytesFew {
		return n
	}
	return 0
}

// awaitEncoding reserves and allocates the buffer for an answer that exceeds its estimate. Until it
// is encoded, an answer only refers to the state of groups or topics, and can repeat that many
// times. It returns false if the connection must end.
func (c *conn) awaitEncoding(ctx context.Context, x *exchange, resp kmsg.Response) bool {
	if k := kmsg.Key(x.key); !x.api.grows && !answersMember(k) && k != kmsg.DescribeConfigs {
		return true
	}
	const headerBytes = 9
	n := headerBytes + encodedBytesMax(reflect.ValueOf(resp))
	if n <= max(c.answerMemory, outKeptBytes) {
		return true
	}
	c.setAnswerMemory(0) // two connections must not wait for each other
	if c.memory.answers.TryTake(int64(n)) {
		c.answerMemory = n
	} else if !c.waitUnencoded(ctx, x, n) {
		return false
	}
	if !c.hasRoomFor(x, n) {
		return false
	}
	c.out = slices.Grow(c.out, n) // growing in steps would allocate five times as much
	return true
}

// answersMember reports whether an API sends a member its assignment, or all subscriptions. Such
// requests wait for the log or for other members, so they take no turn to build their answer.
func answersMember(k kmsg.Key) bool {
	return k == kmsg.JoinGroup || k == kmsg.SyncGroup || k == kmsg.ConsumerGroupHeartbeat || k == kmsg.ShareGroupHeartbeat
}

// hasRoomFor reports whether an answer of n bytes may be built. If not, the connection must end.
// The pool lets one answer of any size pass, and the last one may still be in memory as garbage.
func (c *conn) hasRoomFor(x *exchange, n int) bool {
	if int64(n) <= c.s.limits.answers.Max()/4 || c.s.cfg.Memory.HasRoom(int64(n)) {
		return true
	}
	c.s.lines.Warn(c.ip, "closed a connection because its answer needs more memory than is free: ask for less at once, or raise 'memory'",
		"user", x.who.Principal, "api", x.api.name, "bytes", n)
	return false
}

// waitUnencoded is awaitAnswerMemory for an answer that is built already. The answer keeps state
// that its group may drop meanwhile, so it counts as a part of its decoded request.
func (c *conn) waitUnencoded(ctx context.Context, x *exchange, n int) bool {
	// No turn limits how many answers to members wait. They join again.
	if pool := c.s.limits.decoded; answersMember(kmsg.Key(x.key)) && pool.UsedBy(c.counted.Load().client) >= pool.Max() {
		c.s.lines.Warn(c.ip, "closed a connection because too many answers of its user wait for memory", "user", x.who.Principal, "api", x.api.name)
		return false
	}
	c.memory.decoded.Add(int64(n))
	defer c.memory.decoded.Add(-int64(n))
	return c.awaitAnswerMemory(ctx, n)
}

// buildingTurns returns the turns that a request takes until its answer is encoded, or nil. The
// broker learns the size of a growing answer only by building it. Requests that wait for other
// brokers would keep a common turn for too long.
func (s *Server) buildingTurns(x *exchange) *fair.Capped {
	switch {
	case x.key == int16(kmsg.Envelope):
		return s.limits.envelopes
	case !x.api.grows, x.api.waits, x.key == int16(kmsg.DescribeQuorum):
		return nil
	case x.key == int16(kmsg.DescribeShareGroupOffsets):
		return s.limits.shareLags
	}
	return s.limits.building
}

// encodedBytesMax returns the size of a value of kmsg in its largest version, without unknown tags.
func encodedBytesMax(v reflect.Value) (n int) {
	const lengthBytes = 4
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return lengthBytes
		}
		return 1 + encodedBytesMax(v.Elem())
	case reflect.String:
		return lengthBytes + v.Len()
	case reflect.Struct:
		for i := range v.NumField() {
			n += encodedBytesMax(v.Field(i))
		}
		return n
	case reflect.Slice:
		if item := v.Type().Elem(); item.Kind() <= reflect.Float64 { // numbers
			return lengthBytes + v.Len()*int(item.Size())
		}
		for i := range v.Len() {
			n += encodedBytesMax(v.Index(i))
		}
		return lengthBytes + n
	}
	return int(v.Type().Size())
}

// partitionsOf counts the partitions that a Metadata request asks for.
func (s *Server) partitionsOf(m *kmsg.MetadataRequest) int {
	n := 0
	if m.Topics == nil || m.Version == 0 && len(m.Topics) == 0 {
		for _, t := range s.cfg.View().Topics() {
			n += 1 + len(t.Partitions)
		}
		return n
	}
	for _, asked := range distinct(m.Topics) {
		t := s.cfg.View().Topic(asked.TopicID)
		if asked.Topic != nil {
			t = s.cfg.View().TopicByName(*asked.Topic)
		}
		if n++; t != nil {
			n += len(t.Partitions)
		}
	}
	return n
}

// awaitAnswerMemory waits until there is memory for an answer of n bytes, and reserves it. It
// returns false if ctx ended first.
func (c *conn) awaitAnswerMemory(ctx context.Context, n int) bool {
	return n == 0 || c.reserveAnswer(ctx, n, n) > 0
}

// reserveAnswer is like awaitAnswerMemory for an answer that can be smaller than want, but not than
// least. It returns the reserved bytes, 0 if ctx ended first.
func (c *conn) reserveAnswer(ctx context.Context, want, least int) int {
	n := c.reserve(ctx, &c.memory.answers, want, least)
	c.answerMemory += n
	return n
}

// setAnswerMemory corrects the connection's reservation to the n bytes that it really uses.
func (c *conn) setAnswerMemory(n int) {
	if n <= outKeptBytes {
		n = 0
	}
	if n != c.answerMemory {
		c.memory.answers.Add(int64(n - c.answerMemory))
		c.answerMemory = n
	}
}

// closeStalled frees memory. Connections call it while they wait for some. It ends the waits of
// Fetches that hold memory, and closes connections whose clients have stalled and which hold at
// least as much as the others. If several connections call it at once, one does the work.
func (cs *connections) closeStalled(now time.Time) {
	last := cs.stalledChecked.Load()
	if now.UnixNano()-last < int64(stalledEvery) || !cs.stalledChecked.CompareAndSwap(last, now.UnixNano()) {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c := range cs.all { // a set
		// Requests behind the Fetch, which the broker has read already, hold memory as well as its records.
		if wake := c.waiting.Load(); wake != nil && (c.inFlight.Load() > 1 || c.memory.fetched.Used() > 0 || c.memory.keepOthers(cs.memory)) {
			c.hurried.Store(true)
			loop.Wake(*wake)
		}
		if why := c.stalled(now); why != "" && c.memory.keepOthers(cs.memory) {
			cs.counters.stalledClosed.Add(1)
			cs.lines.Warn(c.ip, "closed a connection that holds memory for which others wait", "user", c.counted.Load().who.Principal, "reason", why)
			c.evict()
		}
	}
}

// stalled returns why the client has kept its connection waiting for longer than stalledAfter; ""
// if it has not.
func (c *conn) stalled(now time.Time) string {
	long := func(since *atomic.Int64) bool {
		t := since.Load()
		return t != 0 && now.UnixNano()-t > int64(stalledAfter)
	}
	switch {
	case long(&c.writing):
		return "the client does not read its answers"
	case long(&c.awaited):
		return "the client does not send the rest of its request"
	case c.inFlight.Load() > 1 && long(&c.handling):
		return "the client has sent many requests behind one that waits"
	}
	return ""
}
