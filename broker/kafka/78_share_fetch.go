package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
	"tidewater/broker/kafka/coldread"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/security/quota"
)

// ShareFetch (key 78): v1-v2, for members of share groups (KIP-932).
//
// Behaviour decided:
//   - What the request acknowledges is done first, and kept before it is answered;
//     then the session's partitions are read, each time beginning with another one.
//   - The answer waits until some record is acquired, at most max wait. Min bytes
//     are not waited for: the records' locks would run meanwhile.
//   - An answer holds whole record batches; which of their records are the member's
//     stands beside them. They are copied, unlike those of Fetch: an answer has few.
//   - Records in the bucket are read concurrently, as for Fetch (fetch_cold.go).
//   - A session ends with its connection, and its records go to others then.
//   - Aborted transactions and markers are never given: clients do not look for them.
//
// Versions:
//   - v1 max records and batch size, lock duration
//   - v2 acquire mode (no more than max records), renewal of locks (KIP-1206, KIP-1222)
func (s *Server) shareFetch(ctx context.Context, r *request, m *kmsg.ShareFetchRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.ShareFetchResponse)
	member, err := s.sharer(r, m.GroupID, m.MemberID)
	if err == nil {
		err = checkShareFetch(m)
	}
	var parts []record.PartitionID
	if err == nil {
		add, forget := sharedPartitions(m)
		r.from.shared = true
		r.from.inSessionTurn(func() { parts, err = s.cfg.Shares.Enter(member, m.ShareSessionEpoch, r.sharing(), add, forget) })
	}
	if resp.ErrorCode, resp.ErrorMessage = s.message(r, err); err != nil {
		if errors.Is(err, share.ErrSessions) { // who cannot have a session comes again at once
			_ = loop.Sleep(ctx, shareWait(&s.cfg, m))
		}
		return resp
	}
	a, partitions := newShareAnswer(s, r), len(parts)
	a.acknowledge(ctx, member, acksOfFetch(m), m.IsRenewAck)
	if m.ShareSessionEpoch == share.Closing {
		r.from.inSessionTurn(func() { s.cfg.Shares.Leave(member) })
	} else if !m.IsRenewAck && m.MaxRecords > 0 && m.MaxBytes > 0 && !r.from.throttleFetch(r.quotaUsage) {
		f := shareFetch{answer: a, member: member, m: m}
		f.reserveAndRun(r.reading(r.from.withClient(ctx)), partitions)
	}
	resp.AcquisitionLockTimeoutMillis = int32(s.cfg.Shares.Lock(member.Group).Milliseconds())
	a.fetched(ctx, resp)
	return resp
}

// inSessionTurn runs a change of share sessions in the client's turn, or at once if the server
// stops. All sessions have one lock, and a tiny request can pass over 200,000 partitions. Without
// turns, a client would get the lock once for each of its connections.
func (c *conn) inSessionTurn(change func()) {
	turn := c.s.limits.sessions.Reserve(c.s.cutting, c.counted.Load().client, 1)
	defer turn.Release()
	change()
}

// leaveShareSessions ends the sessions of a closed connection. That passes over all
// share-partitions, and a client can close thousands of connections at once.
func (c *conn) leaveShareSessions() {
	if c.shared {
		c.inSessionTurn(func() { c.s.cfg.Shares.LeaveAll(c) })
	}
}

// sharer finds out who asks for records of a share group, or acknowledges some.
func (s *Server) sharer(r *request, group, member *string) (share.Member, error) {
	if group == nil || member == nil || *group == "" || *member == "" || len(*member) > memberIDBytesMax {
		return share.Member{}, refuse(kerr.InvalidRequest, "group ID or member ID is missing or invalid")
	}
	if len(*group) > shareGroupBytesMax {
		return share.Member{}, refuse(kerr.InvalidRequest, "the group ID is longer than 1 KiB: use a shorter one")
	}
	if err := r.need(auth.Read, auth.Group, *group); err != nil {
		return share.Member{}, err
	}
	return share.Member{Group: *group, ID: *member}, s.sharing()
}

// sharing is whose a share session is: a user's, or an address's where nobody says who he is.
func (r *request) sharing() share.Owner {
	client := string(r.who.Principal)
	payer := fair.Client{Address: r.from.ip, User: client}
	if r.who.Principal == auth.Anonymous {
		client, payer.User = r.clientHost, ""
	}
	return share.Owner{Conn: r.from, Client: client, Payer: payer}
}

// memberIDBytesMax is Kafka's bound: a UUID in text.
const memberIDBytesMax = 36

// shareGroupBytesMax limits the group ID that a session keeps, also if no such group exists.
const shareGroupBytesMax = 1 << 10

// sharing says why there are no share groups, nil if there are.
func (s *Server) sharing() error {
	if s.cfg.Shares == nil {
		return refuse(kerr.UnsupportedVersion, "this broker does not support share groups")
	}
	return nil
}

func checkShareFetch(m *kmsg.ShareFetchRequest) error {
	acks := len(acksOfFetch(m)) > 0
	switch {
	case m.ShareSessionEpoch == share.Opening && acks:
		return refuse(kerr.InvalidRequest, "a request that opens a share session cannot acknowledge records")
	case m.IsRenewAck && (m.MaxBytes != 0 || m.MinBytes != 0 || m.MaxRecords != 0 || m.MaxWaitMillis != 0):
		return refuse(kerr.InvalidRequest, "a request that renews acquisition locks cannot fetch: set max bytes, min bytes, max records and max wait to 0")
	}
	return nil
}

// sharedPartitions are what a request adds to its session and takes from it.
func sharedPartitions(m *kmsg.ShareFetchRequest) (add, forget []record.PartitionID) {
	for i := range m.Topics {
		for j := range m.Topics[i].Partitions {
			add = append(add, record.PartitionID{Topic: m.Topics[i].TopicID, Partition: m.Topics[i].Partitions[j].Partition})
		}
	}
	for _, t := range m.ForgottenTopicsData {
		for _, p := range t.Partitions {
			forget = append(forget, record.PartitionID{Topic: t.TopicID, Partition: p})
		}
	}
	return add, forget
}

func shareWait(c *Config, m *kmsg.ShareFetchRequest) time.Duration {
	return min(time.Duration(max(m.MaxWaitMillis, 0))*time.Millisecond, c.FetchWaitMax)
}

// shareFetch reads a session's partitions for one answer.
type shareFetch struct {
	answer *shareAnswer
	member share.Member
	m      *kmsg.ShareFetchRequest
	parts  []record.PartitionID

	records int // that are acquired
	size    int // bytes of their batches
	max     int
	// starved is coldread.Reader.Starved.
	starved bool
}

const (
	// shareReadBytesMax is what is read of a partition at a time. Of small records
	// a member takes a few hundred, whatever bytes it has room for.
	shareReadBytesMax = 1 << 20
	// shareAgain is how long a fetch waits after it was woken for nothing.
	shareAgain = 5 * time.Millisecond
	// shareMoves is how long it waits for a share-partition that is on its way from
	// one leader or coordinator to another.
	shareMoves = 100 * time.Millisecond
)

// openCold opens the share-partitions that have records in the bucket only, several at a time: a
// new group may search each for its start time. After an error, round opens the rest.
func (f *shareFetch) openCold(ctx context.Context) {
	var keys []share.Key
	var logs []Partition
	for _, id := range f.parts {
		if log, err := f.answer.log(id); err == nil && beginsInBucket(log) {
			keys, logs = append(keys, share.Key{Group: f.member.Group, PartitionID: id}), append(logs, log)
		}
	}
	var failed atomic.Bool
	f.answer.s.withHelpers(f.answer.r, len(keys), func(i int, _ bool) {
		if failed.Load() || ctx.Err() != nil {
			return
		}
		if _, err := f.answer.s.cfg.Shares.Open(ctx, keys[i], logs[i]); err != nil {
			failed.Store(true)
		}
	})
}

// reserveBatch waits for the memory of a large first batch. The answer makes two copies of it, and
// has no room for further batches.
func (f *shareFetch) reserveBatch(ctx context.Context, bytes int) bool {
	c := f.answer.r.from
	f.max = min(f.max, bytes)
	c.setAnswerMemory(0) // two requests must not wait for each other
	return c.awaitAnswerMemory(ctx, 3*bytes)
}

// reserveAndRun waits for the memory of n partitions, and calls run. The limit of sessions does not
// cover that memory: any number of connections can wait in one session.
func (f *shareFetch) reserveAndRun(ctx context.Context, n int) {
	c := f.answer.r.from
	if need := n * fetchedBytes; need > ownBytes {
		c.setAnswerMemory(0) // two requests must not wait for each other
		if c.reserve(ctx, &c.memory.partitions, need, need) == 0 {
			return
		}
		defer c.memory.partitions.Add(-int64(need))
	}
	if f.parts = c.s.cfg.Shares.Partitions(f.member); len(f.parts) > n {
		return // another connection has changed the session
	}
	c.hurried.Store(false)
	c.waiting.Store(new(c.fetch.wakeChannel()))
	defer c.waiting.Store(nil)
	f.run(ctx)
}

// run reads until there is something, time is up, or ctx ends.
func (f *shareFetch) run(ctx context.Context) {
	s, r := f.answer.s, f.answer.r
	wanted := r.quotaUsage.atOnce(quota.ConsumerBytes, min(int(f.m.MaxBytes), s.cfg.FetchBytesMax, len(f.parts)*shareReadBytesMax))
	wait, conn := shareWait(&s.cfg, f.m), &r.from.fetch
	if f.starved = conn.reader != nil && conn.reader.Starved(); f.starved {
		wait = max(wait, starvedWait)
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for woken := 0; ; woken++ {
		room := r.from.reserveAnswer(ctx, max(wanted, grantBytesMin), grantBytesMin)
		if room == 0 {
			break
		}
		f.max = min(wanted, room)
		if woken == 0 && f.m.ShareSessionEpoch == share.Opening {
			f.openCold(ctx)
		}
		open := f.round(ctx)
		r.from.setAnswerMemory(f.size) // until the answer is written
		reading := conn.reader != nil && conn.reader.Start(s.cutting, coldWindowMin)
		if f.records > 0 || f.answer.failed > 0 || len(open) == 0 && !f.answer.later && !reading {
			break
		}
		var again <-chan time.Time
		if f.answer.later {
			f.answer.later, again = false, time.After(shareMoves)
		}
		wake := conn.wakeChannel()
		cancels := make([]func(), len(open))
		for i, p := range open {
			r.nextPartition()
			cancels[i] = p.Listen(wake)
		}
		more := false
		select {
		case <-wake:
			more = !r.from.hurried.Swap(false)
		case <-again:
			more = true
		case <-timer.C:
		case <-ctx.Done():
		}
		for _, cancel := range cancels {
			cancel()
		}
		// Without a session, another round would open share-partitions that count for no user.
		if !more || !s.cfg.Shares.HasSession(f.member) {
			break
		}
		if woken > 0 {
			_ = loop.Sleep(ctx, shareAgain)
		}
		r.from.awaitProcessor(ctx)
	}
	r.quotaUsage.take(quota.ConsumerBytes, float64(f.size))
	conn.answered = nil // only a Fetch counts what its connection keeps
	if conn.reader != nil {
		conn.reader.EndFetch()
	}
}

// inOrder returns the partitions in the order in which a round reads them. The first one has its
// turn. Those that have cold reads follow: an answer is full after a few partitions, and
// their results would expire before their turn.
func (f *shareFetch) inOrder() []record.PartitionID {
	reader := f.answer.r.from.fetch.reader
	if reader == nil || len(f.parts) == 0 {
		return f.parts
	}
	var cold, others []record.PartitionID
	for _, id := range f.parts[1:] {
		if reader.Has(id) {
			cold = append(cold, id)
		} else {
			others = append(others, id)
		}
	}
	return slices.Concat(f.parts[:1], cold, others)
}

// acquire acquires records of one partition. cold reports that they are not yet read from the
// bucket.
func (f *shareFetch) acquire(ctx context.Context, id record.PartitionID, p *share.Partition,
) (given []share.AcquiredRange, batches []byte, cold bool, err error) {
	c := f.answer.r.from
	given, batches, err = p.Fetch(ctx, share.AcquireRequest{
		Member: f.member.ID, Records: int(f.m.MaxRecords) - f.records, Exact: f.m.ShareAcquireMode == 1, BatchSize: int(f.m.BatchSize),
		BytesMax: min(f.max-f.size, shareReadBytesMax), MinOne: f.size == 0, Reserve: f.reserveBatch,
		ReadCold: func(log share.Log, want logio.ReadRequest, o logio.Offsets) (logio.ReadResult, error) {
			res, err := c.coldReader().Read(ctx, coldread.Request{ReadRequest: want, ID: id, Log: log, Offsets: o, PartitionBytes: shareReadBytesMax})
			cold = res.Cold
			return res, err
		},
	})
	if len(given) > 0 && c.fetch.reader != nil {
		// Nothing is read ahead: another member may get the next records.
		c.fetch.reader.Served(id, given[len(given)-1].Last+1, false)
	}
	return given, batches, cold, err
}

// round reads each partition once, and returns those whose logs may have more later.
func (f *shareFetch) round(ctx context.Context) (open []*share.Partition) {
	for _, id := range f.inOrder() {
		if f.records >= int(f.m.MaxRecords) || f.size >= f.max {
			return open
		}
		p, err := f.answer.open(ctx, f.member.Group, id)
		var given []share.AcquiredRange
		var batches []byte
		cold := false
		if err == nil {
			given, batches, cold, err = f.acquire(ctx, id, p)
		}
		switch {
		case errors.Is(err, share.ErrLost), errors.Is(err, share.ErrNotKept), errors.Is(err, share.ErrNoGroup), ctx.Err() != nil:
			// Return nothing: no error code fits, and the next request retries. Stop here,
			// since all partitions share this coordinator.
			f.answer.later = true
			return open
		case err != nil:
			f.answer.fail(id, fmt.Errorf("share records: %w", err))
		case cold && f.starved && f.records+len(given) == 0:
			// It is this partition's turn, and local records of later ones would end the wait for it.
			return open
		case len(given) > 0:
			f.answer.give(id, given, batches)
			f.size += len(batches)
			before := f.records
			for _, g := range given {
				f.records += int(g.Last - g.First + 1)
			}
			f.answer.r.from.fetch.answered.add(f.answer.s, id.Topic, len(batches), f.records-before)
		}
		if err == nil && !cold {
			open = append(open, p)
		}
	}
	return open
}
