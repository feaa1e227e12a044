package kafka

import (
	"context"
	"errors"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/security/auth"
)

// limits are shared by all connections of a server. Most of them limit memory. Each is divided by
// connection, and by user or address (fair.Limit): if a client uses much, its next requests wait,
// and the others are served.
//
// A request waits before it is read, never in the middle: two half-read requests could wait for
// each other. So the requests together can exceed their limit. At overloadFactor times the limit,
// clients that use more than an equal part and still send are closed. The memory never exceeds
// twice that.
type limits struct {
	large    *fair.Limit // bytes of requests
	small    *fair.Limit // bytes of requests up to trustBytesMin: clients that send large ones slowly do not keep the others from asking
	logins   *fair.Limit // bytes of requests before the login
	decoded  *fair.Limit // bytes of requests that name many things
	decoding *fair.Limit // large requests that are decoded at the same time: their structs take many times the memory of their bytes
	fetched  *fair.Limit // bytes of Fetch answers
	cold     *fair.Limit // bytes that are read from the bucket for later answers; apart from fetched, so that new records never wait for them
	answers  *fair.Limit // bytes of all other answers
	changes  *fair.Limit // requests that the controller carries out at the same time

	partitions *fair.Limit  // bytes for the partitions of Fetches; a Fetch takes them before fetched
	kept       *fair.Limit  // bytes that connections keep between requests; nobody waits for them
	building   *fair.Capped // answers of unknown size that are built at the same time
	shareLags  *fair.Capped // the same for DescribeShareGroupOffsets, which waits for other brokers
	envelopes  *fair.Capped // the same for the calls of transforms and links
	groups     *fair.Capped // requests that hold the lock of all groups, or wait for it
	sessions   *fair.Capped // the same for the lock of all share sessions
	shareAcks  *fair.Limit  // goroutines that wait until an acknowledgement is stored
	policies   *fair.Capped // requests that change the policy of a topic
	admin      *fair.Capped // bytes of large requests about topics and properties; see adminBytes
	verifying  *fair.Capped // partitions in large questions to the coordinators of transactions

	exhausted func() bool // memory.Budget.Exhausted
}

const (
	// One part in reserveShare of each limit is reserved for administrators.
	reserveShare = 16
	// ownBytes is the size of a request that each connection may always send, whatever the others use:
	// logins, questions, and the Fetch of a consumer with few partitions.
	ownBytes = readBufferBytes
	// changesMax is half of what the controller accepts from one broker at a time. The other half is
	// for the broker itself. One user gets few of them, because their checks can all compute at once.
	changesMax, changesPerUser = 128, 16
	// turnsMax and turnsPerClient are the limits of limits.building and limits.groups.
	turnsMax, turnsPerClient = 64, 2
	// unlimited is the total of a limit that applies only to each client.
	unlimited = 1 << 50
	// overloadFactor: the memory of requests may reach this many times its limit. One client can begin
	// ten thousand requests while there is memory, and then send them all.
	overloadFactor = 2
)

// errOverload: the connection is closed, and its client sends the request again.
var errOverload = errors.New("requests take too much memory together, and this client's take the most")

func newLimits(cfg *Config, pressed func()) limits {
	bytes := func(pool memory.Pool, own int64) *fair.Limit {
		overdraft := pool != memory.ConnectionBuffers // no request waits for that pool
		return cfg.Memory.Limit(pool, fair.Config{Reserve: cfg.Memory.Size(pool) / reserveShare, Own: own, Overdraft: overdraft, Pressed: pressed})
	}
	return limits{
		large:    bytes(memory.Requests, 0),
		small:    bytes(memory.SmallRequests, ownBytes),
		logins:   bytes(memory.Logins, ownBytes),
		decoded:  bytes(memory.DecodedRequests, 0),
		decoding: fair.New(fair.Config{Max: 1}),
		fetched:  bytes(memory.FetchAnswers, 0),
		cold:     bytes(memory.ColdReads, 0),
		answers:  bytes(memory.Answers, 0),
		changes:  fair.New(fair.Config{Max: changesMax, Reserve: changesMax / reserveShare, UserMax: changesPerUser}),

		partitions: bytes(memory.FetchedPartitions, 0),
		kept:       bytes(memory.ConnectionBuffers, ownBytes),
		building:   fair.NewTurns(turnsMax, turnsPerClient),
		envelopes:  fair.NewTurns(unlimited, envelopesPerClient),
		shareLags:  fair.NewTurns(turnsMax, turnsPerClient),
		shareAcks:  fair.New(fair.Config{Max: shareAcksMax}),
		groups:     fair.NewTurns(turnsMax, turnsPerClient),
		sessions:   fair.NewTurns(turnsMax, 1),
		policies:   fair.NewTurns(turnsMax, 1),
		admin:      fair.NewTurns(unlimited, cfg.Memory.Size(memory.Answers)/4+1),
		verifying:  fair.NewTurns(unlimited, verifiedPerClientMax),

		exhausted: cfg.Memory.Exhausted,
	}
}

// connShares are the parts of the limits that one connection uses.
type connShares struct {
	large, small, logins, decoded, decoding, fetched, cold, answers, changes, partitions, kept fair.Share
}

// all returns each limit with the part that h uses.
func (h *connShares) all(l *limits) [11]struct {
	limit *fair.Limit
	share *fair.Share
} {
	return [...]struct {
		limit *fair.Limit
		share *fair.Share
	}{
		{l.large, &h.large}, {l.small, &h.small}, {l.logins, &h.logins}, {l.decoded, &h.decoded},
		{l.decoding, &h.decoding}, {l.fetched, &h.fetched}, {l.cold, &h.cold}, {l.answers, &h.answers}, {l.changes, &h.changes},
		{l.partitions, &h.partitions}, {l.kept, &h.kept},
	}
}

func (h *connShares) join(l *limits, c fair.Client) {
	for _, one := range h.all(l) {
		one.limit.Join(one.share, c)
	}
}

func (h *connShares) is(l *limits, c fair.Client) {
	for _, one := range h.all(l) {
		one.share.Is(c)
	}
}

func (h *connShares) leave(l *limits) {
	for _, one := range h.all(l) {
		one.share.Leave()
	}
}

// keepOthers reports whether others wait for memory that the connection uses, and it uses no less
// than they do.
func (h *connShares) keepOthers(l *limits) bool {
	for _, one := range h.all(l) {
		if one.share.Blocks() {
			return true
		}
	}
	return false
}

// memoryFor returns the limit against which a request of this size counts.
func (c *conn) memoryFor(size int) *fair.Share {
	switch {
	case !c.known():
		return &c.memory.logins
	case size <= trustBytesMin:
		return &c.memory.small
	}
	return &c.memory.large
}

// memoryCharge is a part of a limit that a request uses.
type memoryCharge struct {
	of    *fair.Share
	bytes int
}

// begin waits until a request of this size may be read. It reserves the memory of a small request,
// and of the first buffer of a large one.
func (c *conn) begin(ctx context.Context, size int) error {
	of, first := c.memoryFor(size), min(size, c.trustBytes)
	if c.s.limits.exhausted() {
		first = size // many first buffers would fit, and all could then grow beyond the soft limit
	}
	n, waited := of.Take(ctx, int64(first), int64(first))
	if waited {
		c.s.counters.memoryWaits.Add(1)
	}
	if n == 0 {
		return ctx.Err()
	}
	c.reading, c.got = memoryCharge{of, first}, 0
	return nil
}

// arrived counts the memory for n more bytes of the request.
func (c *conn) arrived(n int) {
	c.got += n
	c.reading.grow(c.got)
}

// countExtra counts memory that the current request takes besides its bytes, unless that is little.
// It does not wait, but the client's next requests may. It reports whether it has counted n.
func (c *conn) countExtra(n int) bool {
	if n <= producedBytes || c.reading.of == nil {
		return false
	}
	if n <= ownBytes && c.reading.of.Used() <= int64(c.reading.bytes) { // no other request is queued
		return false
	}
	c.arrived(n)
	return true
}

// admitExtra is countExtra before the allocation. A client can complete thousands of admitted
// requests at once, so they are checked again. The error is errOverload.
func (c *conn) admitExtra(n int) error {
	if c.countExtra(n) && c.crowded() {
		return errOverload
	}
	return nil
}

// reserve is fair.Share.Take for a request that has had its turn at the processors. A client can
// let thousands of requests wait for a pool, and then free it. So a wait ends that turn.
func (c *conn) reserve(ctx context.Context, pool *fair.Share, want, least int) int {
	n, waited := pool.Take(ctx, int64(want), int64(least))
	if waited && n > 0 {
		c.awaitProcessor(ctx)
	}
	return int(n)
}

// holdDecoded waits for the memory of a decoded request that names many things.
func (c *conn) holdDecoded(ctx context.Context, n int) (memoryCharge, error) {
	if c.reserve(ctx, &c.memory.decoded, n, n) == 0 {
		return memoryCharge{}, ctx.Err()
	}
	return memoryCharge{&c.memory.decoded, n}, nil
}

// grow raises the charge to at least bytes, even beyond the limit.
func (ch *memoryCharge) grow(bytes int) {
	if bytes > ch.bytes {
		ch.of.Add(int64(bytes - ch.bytes))
		ch.bytes = bytes
	}
}

// tryGrow raises the charge to at least bytes, if that needs no wait.
func (ch *memoryCharge) tryGrow(bytes int) bool {
	if bytes > ch.bytes && !ch.of.TryTake(int64(bytes-ch.bytes)) {
		return false
	}
	ch.bytes = max(ch.bytes, bytes)
	return true
}

// release releases the memory. It can be called again.
func (ch *memoryCharge) release() {
	if ch.bytes > 0 {
		ch.of.Add(-int64(ch.bytes))
		ch.bytes = 0
	}
}

// crowded reports whether the current request must not be read further.
func (c *conn) crowded() bool {
	of := c.reading.of
	// Requests exceed their limit only as far as the broker has free memory.
	most := min(overloadFactor*of.Limit().Max(), max(of.Limit().SoftMax(), of.Limit().Max()))
	// The request's own bytes count only up to half of that, so a single one can have any size.
	full := of.Limit().Used()-max(int64(c.reading.bytes)-most/2, 0) >= most
	// A modest user can have a thousand waiting Fetches, so the part of each connection is tiny.
	return full && of.Over(most) && of.OwnerOver(most)
}

// change waits until the client may change the cluster. If ok, the caller calls done after the
// change.
func (c *conn) change(ctx context.Context) (done func(), ok bool) {
	n, _ := c.memory.changes.Take(ctx, 1, 1)
	return func() { c.memory.changes.Add(-1) }, n > 0
}

// limitIdentity is the client of a connection, as the limits count it.
type limitIdentity struct {
	who    *auth.Client
	client fair.Client
}

// client returns the client for the limits. Anonymous clients count by address only: they have
// nothing in common but a name.
func (c *conn) client() fair.Client {
	out := fair.Client{Address: c.ip}
	if c.who.Principal != auth.Anonymous {
		out.User = string(c.who.Principal)
	}
	out.Admin = c.known() && c.s.cfg.Authorizer.Administers(c.who)
	return out
}
