package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka/coldread"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/security/quota"
)

// Fetch (key 1): v4-v18, for consumers.
//
// Behaviour decided:
//   - The answer waits for min bytes, but no longer than max wait, which Config.FetchWaitMax
//     limits. An error of any partition ends the wait.
//   - A replica that cannot serve reads for a moment is asked again before the client gets
//     OFFSET_NOT_AVAILABLE (fetch.askAgain). A leader without a lease waits for its followers, even
//     beyond max wait (request.reading).
//   - If the request has a partition more than once, the last entry counts.
//   - Max bytes limit the answer and each partition. The first batch of an answer is complete,
//     whatever its size is. If the memory for answers is short, answers get smaller. If it is used
//     up, they wait (answer_memory.go).
//   - Records in the bucket are read concurrently, and the answer has those that are ready
//     (fetch_cold.go). With such records, it waits for min bytes only while further reads run.
//   - Batches are sent as the log stores them, with vectored writes. Those without records are
//     omitted (fetch_gaps.go).
//   - The rights of the client are checked when the request comes, and again after a wait during
//     which ACLs have changed.
//   - The number of sessions (fetch_session.go) is limited. A client without one sends all
//     partitions with each request.
//   - read_committed stops at the last stable offset, and the answer lists the aborted
//     transactions.
//   - If a consumer names its rack, a leader in another rack refers it to a replica in that rack
//     (KIP-392). A replica returns the records that it knows to be committed. For a later offset it
//     answers OFFSET_NOT_AVAILABLE, never out of range, because it may only be behind. Without a
//     rack, only leaders serve the consumer.
//   - Followers do not replicate with Fetch: a replica id is INVALID_REQUEST.
//   - If the client has used up its quota, the answer is empty (throttle.go). Apart from its first
//     batch, an answer has no more than the client may use at once.
//   - If the last fetched epoch (v12) ended before the fetch offset, the answer has the diverging
//     epoch.
//
// Versions:
//   - v4 isolation level; v5 log start offset; v7 sessions; v9 current leader
//     epoch; v11 rack and preferred read replica; v12 flexible, last fetched
//     epoch; v13 topic ids; v15 replica state; v16 node endpoints; v17 replica
//     directory; v18 the fetcher's high watermark

const (
	fetchIDsMin       = 13 // the first version that names topics by id
	fetchLeaderMin    = 12
	fetchEndpointsMin = 16
	// grantBytesMin is the least memory that is reserved for an answer. Few batches are larger.
	grantBytesMin = 1 << 20
	// fetchedBytes is about the memory for a partition while the answer is written, in addition to its
	// records.
	fetchedBytes = 512
	// unavailableWait bounds how long one Fetch waits for new leaders and lagging followers.
	unavailableWait = 250 * time.Millisecond
)

// fetch is the Fetch that a connection answers at the moment. Its writer reuses it.
type fetch struct {
	session     *fetchSession // nil without a session
	nextEpoch   int32         // of session, when the Fetch began
	wantSession bool
	parts       []fetchedPartition
	listed      map[fetchKey]int // the index in parts of each partition, for a request without a session
	isolation   logio.Isolation
	rack        string // of the consumer; "" if it is not known
	wanted      int    // bytes that the client accepts
	granted     int    // bytes that are reserved for the answer
	size        int    // bytes of the records that were read
	batchLimit  int    // see BatchLimitTag; 0 for none
	tooLarge    bool   // a batch has passed batchLimit, so no other one may pass the limits
	stored      bool   // see logio.StoredBatchesTag
	failed      bool
	patience    time.Duration // what is left of unavailableWait
	wake        chan struct{} // has a token if some partition is dirty, or a cold read has ended
	head        []byte        // the encoded answer without records
	cuts        []int         // the offsets in head where the records of each shown partition belong
	endpoints   []byte        // the tags of the answer; nil for none
	answered    answeredTopics
	cold        coldFetch
	reserve     func(context.Context, int) bool // conn.reserveBatch
	partsMemory memoryCharge                    // of parts, until the answer is written
	kept        memoryCharge                    // of the buffers that the next Fetch reuses
	reader      *coldread.Reader                // outlasts the Fetch; nil until a partition is cold
}

// fetchedPartition is one partition of a Fetch, with its result.
type fetchedPartition struct {
	want       partitionRequest
	remembered *sessionPart // nil without a session
	log        Partition
	topic      record.TopicID
	meta       cluster.Partition

	batches [][]byte
	release func() // releases the memory of the batches; may be nil
	size    int    // of batches
	aborted []logio.AbortedTxn
	offsets logio.Offsets
	sources [logio.SourceCount]int64
	end     logio.EpochEnd // the diverging epoch; Epoch -1 for none
	code    int16
	leader  leaderAndEpoch // sent together with an error; node -1 for none
	// preferred is the replica to read from instead, -1 for none.
	preferred int32
	shown     bool // in the answer
	cold      bool // only the bucket has the records

	dirty  *atomic.Bool // the log has changed since it was read
	cancel func()       // cancels the notification
}

func (f *fetch) add(w partitionRequest, remembered *sessionPart) {
	f.parts = append(f.parts, fetchedPartition{want: w, remembered: remembered})
}

// merge adds a partition. If the request had it before, the new entry replaces the old one.
func (f *fetch) merge(w partitionRequest) {
	key := w.fetchKey
	key.name = key.name[:min(len(key.name), cluster.TopicNameBytesMax+1)] // as in cutName, but without a copy
	if i, again := f.listed[key]; again {
		// The name stays. Otherwise two long ones could alternate, and the answer would repeat them.
		w.fetchKey = f.parts[i].want.fetchKey
		f.parts[i].want = w
		return
	}
	f.listed[key] = len(f.parts)
	f.add(w, nil)
}

func (p *fetchedPartition) id() record.PartitionID {
	return record.PartitionID{Topic: p.topic, Partition: p.want.partition}
}

func (p *fetchedPartition) diverging() bool { return p.end.Epoch >= 0 }

// finishFetch answers a Fetch when it is its turn. ctx ends the wait early.
func (c *conn) finishFetch(ctx context.Context, x *exchange) answer {
	m := x.msg.(*kmsg.FetchRequest)
	f := &c.fetch
	x.quotaUsage.start()
	id, err := c.runFetch(x.reading(c.withClient(ctx)), &x.request, m)
	code, _ := c.s.code(&x.request, err)
	parts := f.encode(&x.request, code, id)
	x.quotaUsage.stop()
	c.holdFetch(f.size + len(f.head))
	if x.quotaUsage.throttleMs() == 0 {
		x.quotaUsage.countFetch(len(f.head) + f.size)
	}
	f.count(c.s)
	if c.s.cfg.Tracer != nil {
		c.s.traceFetch(x, f, err)
	}
	return answer{parts: parts}
}

// runFetch reads until there are enough bytes. It returns the id of the session.
func (c *conn) runFetch(ctx context.Context, r *request, m *kmsg.FetchRequest) (session int32, err error) {
	f := &c.fetch
	if m.ReplicaID >= 0 || m.ReplicaState.ID >= 0 {
		return 0, refuse(kerr.InvalidRequest, "this broker does not serve Fetch requests of replicas")
	}
	if !c.reserveParts(ctx, m) {
		return 0, refuse(kerr.FetchSessionIDNotFound, "the connection is closing")
	}
	if n := int64(f.partsMemory.bytes); n > c.s.limits.partitions.Max()/2 && !c.s.cfg.Memory.HasRoom(n) {
		c.s.lines.Warn(c.ip, "refused a Fetch whose partitions need more memory than is free: fetch fewer at once, or raise 'memory'", "user", r.who.Principal)
		return 0, refuse(kerr.FetchSessionIDNotFound, "too little memory is free") // clients retry
	}
	if err := c.s.sessions.begin(m, f, c.counted.Load().client.User, time.Now()); err != nil {
		f.parts = f.parts[:0]
		return 0, err
	}
	if c.throttleFetch(r.quotaUsage) {
		return f.nothing(), nil
	}
	f.isolation, f.rack, f.batchLimit, f.tooLarge = isolation(m.IsolationLevel), m.Rack, r.batchLimit(m), false
	f.stored = wantsStoredBatches(m)
	wait := min(time.Duration(m.MaxWaitMillis)*time.Millisecond, c.s.cfg.FetchWaitMax)
	f.patience = min(wait, unavailableWait)
	f.wanted = min(int(max(m.MaxBytes, 0)), c.s.cfg.FetchBytesMax)
	f.wanted = r.quotaUsage.atOnce(quota.ConsumerBytes, f.within(f.wanted))
	if !c.grantFetch(ctx) {
		return f.nothing(), nil
	}
	c.readAll(ctx, r, m.Version)
	enough := min(int(m.MinBytes), f.wanted, f.granted)
	if f.cold.firstBytes > 0 {
		c.awaitRelayedCold(ctx, r)
	}
	if f.cold.starved && f.size > 0 {
		wait, enough = starvedWait, 1
	} else if f.cold.starved {
		wait, enough = max(wait, starvedWait), 1
	}
	c.startCold(enough)
	if wait > 0 && !f.done(enough) {
		c.holdFetch(f.size)
		c.waitFetch(ctx, r, wait, enough)
		if r.access.old() {
			c.s.forbidFetch(r, f, m.Version)
		}
	}
	c.endCold()
	c.s.nameLeaders(ctx, r, f)
	c.s.sessions.end(f)
	if f.session != nil {
		return f.session.id, nil
	}
	if !f.wantSession {
		return 0, nil
	}
	who := sessionOwnersOf(c.counted.Load().client, c.nc.RemoteAddr().String())
	return c.s.sessions.create(m, f, who, time.Now()), nil
}

// nothing empties the answer, and returns the id of the session. An existing session continues, and
// the next answer has its changes. A client that asked for a new session asks again (KIP-219).
func (f *fetch) nothing() (session int32) {
	clear(f.parts)
	f.parts = f.parts[:0]
	if f.session == nil {
		return 0
	}
	return f.session.id
}

// done reports whether the answer need not wait.
func (f *fetch) done(enough int) bool {
	if f.cold.starved && f.cold.pending && !f.failed {
		return false
	}
	// When no cold read runs any more, the client has to fetch again to get further.
	return f.size >= enough || f.failed || len(f.parts) == 0 || f.cold.any && !f.cold.pending
}

// openFetch finds the log of a partition.
func (s *Server) openFetch(r *request, f *fetch, p *fetchedPartition, version int16) {
	p.end.Epoch, p.leader.node, p.preferred = -1, -1, -1
	t, err := s.resolveFor(r, auth.Read, cutName(p.want.name), p.want.id, version >= fetchIDsMin)
	if err == nil {
		p.topic = t.id
		p.log, err = s.partition(t, p.want.partition)
	}
	if err == nil {
		p.meta = t.partitions[p.want.partition]
	}
	if err != nil {
		s.failFetch(r, f, p, err)
	}
}

// forbidFetch checks the rights of the client again, because ACLs changed during the wait.
func (s *Server) forbidFetch(r *request, f *fetch, version int16) {
	for i := range f.parts {
		p := &f.parts[i]
		if p.log == nil {
			continue
		}
		if _, err := s.resolveFor(r, auth.Read, cutName(p.want.name), p.want.id, version >= fetchIDsMin); err != nil {
			s.failFetch(r, f, p, err)
		}
	}
}

func (s *Server) failFetch(r *request, f *fetch, p *fetchedPartition, err error) {
	p.code, _ = s.code(r, err)
	p.log, p.batches, p.aborted, p.release = nil, nil, nil, nil
	f.size -= p.size
	p.size = 0
	p.offsets = logio.Offsets{LogStart: -1, LastStable: -1, HighWatermark: -1}
	f.failed = true
}

// readFetch reads a partition, or reads it again, within the bytes that the other partitions have
// left.
func (s *Server) readFetch(ctx context.Context, r *request, f *fetch, p *fetchedPartition) {
	if p.log == nil {
		return
	}
	if p.want.lastEpoch >= 0 && s.checkDiverging(ctx, r, f, p) {
		return
	}
	others := f.size - p.size
	want := logio.ReadRequest{
		Offset: p.want.offset, Isolation: f.isolation, CurrentEpoch: p.want.currentEpoch, Follower: f.rack != "", Bucket: logio.SkipBucket,
		BytesMax: max(min(p.want.bytesMax, f.wanted-others, f.granted-others), 0), MinOne: others == 0 && !f.tooLarge, Reserve: f.reserve,
	}
	log := consumerLog{p.log, f.stored}
	res, err := r.from.readReserved(ctx, log, want)
	for f.askAgain(ctx, r, err) {
		res, err = r.from.readReserved(ctx, log, want)
	}
	if p.offsets, p.cold = res.Offsets, false; err == nil && !res.Followed {
		if p.preferred = s.leaders.preferred(f.rack, p.id(), &p.meta); p.preferred >= 0 {
			f.failed = true // the records exist, but not on this replica
			return
		}
	}
	if err == nil && res.Cold {
		res, err = r.from.readCold(ctx, p, want)
	}
	if err == nil && f.batchLimit > 0 && res.Size() > f.batchLimit {
		f.tooLarge = true
		res.Drop()
		// The client asks again with more room, so the metrics do not count this as a failed request.
		failed := r.failed
		s.failFetch(r, f, p, refuse(kerr.MessageTooLarge, "the batch is too large for this client inside the broker"))
		r.failed = failed
		return
	}
	if err != nil {
		s.failFetch(r, f, p, err)
		return
	}
	p.offsets = res.Offsets
	p.batches, p.aborted, p.sources, p.release = res.Batches, res.Aborted, res.Bytes, res.Release
	p.size = res.Size()
	f.size = others + p.size
}

// askAgain waits a moment and returns true if err says that a replica cannot serve reads just now:
// a leader is new, or a follower is behind. That usually passes within milliseconds.
// The error would cost the client a backoff and a metadata refresh, and some clients refresh only
// every few seconds.
func (f *fetch) askAgain(ctx context.Context, r *request, err error) bool {
	if f.patience <= 0 || !errors.Is(err, logio.ErrNotAvailable) {
		return false
	}
	began := time.Now()
	waited := newLeaderHints(ctx, r, f.patience).sleep()
	f.patience -= time.Since(began)
	return waited
}

// nameLeaders adds the leaders of the partitions that this broker does not lead, with their
// addresses.
func (s *Server) nameLeaders(ctx context.Context, r *request, f *fetch) {
	if !f.failed || r.version < fetchLeaderMin {
		return
	}
	h := newLeaderHints(ctx, r, hintWait)
	for i := range f.parts {
		p := &f.parts[i]
		p.leader = s.hint(h, p.code, cutName(p.want.name), p.want.id, r.version >= fetchIDsMin, p.want.partition)
	}
	if h.named != nil && r.version >= fetchEndpointsMin {
		f.endpoints = s.appendEndpoints(r, nil, h.named)
	}
}

// checkDiverging checks whether the client's log is a prefix of this one: whether the epoch of its
// last record reaches up to its fetch offset here. If the client knows a newer epoch than this
// leader, it gets an error. Otherwise it could take the records of the new leader for diverged or
// lost.
func (s *Server) checkDiverging(ctx context.Context, r *request, f *fetch, p *fetchedPartition) bool {
	end, current, err := findEpochEnd(ctx, p.log, p.want.lastEpoch, p.want.currentEpoch)
	for f.askAgain(ctx, r, err) {
		end, current, err = findEpochEnd(ctx, p.log, p.want.lastEpoch, p.want.currentEpoch)
	}
	if err == nil && p.want.lastEpoch > current {
		err = fmt.Errorf("%w: last fetched epoch is %d, the partition's is %d", logio.ErrUnknownEpoch, p.want.lastEpoch, current)
	}
	switch {
	case errors.Is(err, logio.ErrNotLeader) && f.rack != "":
		return false // a replica returns committed records only, from which no log diverges
	case err != nil:
		s.failFetch(r, f, p, err)
		return true
	case end.Epoch < 0:
		s.failFetch(r, f, p, fmt.Errorf("%w: leader epoch %d is unknown", logio.ErrOffsetOutOfRange, p.want.lastEpoch))
		return true
	case end.Epoch == p.want.lastEpoch && end.End >= p.want.offset:
		return false
	}
	p.end = end
	p.offsets, _ = p.log.Offsets() // only for the answer
	f.failed = true
	return true
}

// waitFetch waits until there are enough bytes, the time is up, or ctx ends. It reads only those
// partitions again that have changed.
func (c *conn) waitFetch(ctx context.Context, r *request, wait time.Duration, enough int) {
	f := &c.fetch
	wake := f.wakeChannel()
	defer func() {
		for i := range f.parts {
			f.parts[i].forget()
		}
	}()
	for i := range f.parts {
		f.parts[i].listen(f.isolation, wake)
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	defer r.quotaUsage.start()
	defer c.waiting.Store(nil)
	c.hurried.Store(false)
	c.waiting.Store(&f.wake)
	for !f.done(enough) {
		r.quotaUsage.stop()
		select {
		case <-wake:
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		}
		c.awaitProcessor(ctx) // one record can wake thousands of requests
		if c.hurried.Swap(false) || !c.grantFetch(ctx) {
			return
		}
		r.quotaUsage.start()
		for i := range f.parts {
			p := &f.parts[i]
			if !p.changed() {
				continue
			}
			c.s.readFetch(ctx, r, f, p)
			if f.size < enough && !f.failed {
				p.listen(f.isolation, wake)
			}
		}
		c.startCold(enough)
		c.holdFetch(f.size)
	}
}

// changed reports whether another read of the partition may return more.
func (p *fetchedPartition) changed() bool {
	if p.cold {
		return p.size == 0
	}
	return p.log != nil && (p.dirty == nil || p.dirty.Swap(false))
}

// listen asks the log to wake the writer when it has more than was read. wake may get a late token
// from a log that is no longer watched. Then the writer checks the dirty flags once for nothing.
func (p *fetchedPartition) listen(iso logio.Isolation, wake chan struct{}) {
	if p.log == nil || p.cold {
		return
	}
	p.forget()
	dirty := new(atomic.Bool)
	p.dirty = dirty
	p.cancel = p.log.Notify(iso, p.offsets.End(iso), func() {
		dirty.Store(true)
		loop.Wake(wake)
	})
}

func (p *fetchedPartition) forget() {
	if p.cancel != nil {
		p.cancel()
		p.cancel = nil
	}
}

// dropLogs precedes the write of an answer. A client can make that take minutes, and the state of a
// deleted partition counts in no pool.
func (f *fetch) dropLogs() {
	for i := range f.parts {
		f.parts[i].log = nil
	}
}

// clearFetch releases the batches and their memory after they were written.
func (c *conn) clearFetch() {
	f := &c.fetch
	c.holdFetch(0)
	for i := range f.parts {
		if release := f.parts[i].release; release != nil {
			release()
		}
	}
	clear(f.parts)
	f.parts = f.parts[:0]
	clear(f.listed)
	f.partsMemory.release()
	if bytes := cap(f.parts)*fetchedBytes + cap(f.head); bytes > fetchKeptBytes || !f.kept.tryGrow(bytes) {
		f.parts, f.head, f.cuts, f.listed, f.answered = nil, nil, nil, nil, nil
		f.kept.release()
	}
	f.session, f.wantSession, f.rack, f.failed, f.size, f.endpoints, f.cold = nil, false, "", false, 0, nil, coldFetch{}
}

// fetchKeptBytes limits the memory that a connection keeps between two Fetches.
const fetchKeptBytes = 1 << 20
