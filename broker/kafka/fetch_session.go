package kafka

import (
	"container/list"
	crand "crypto/rand"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"sync"
	"time"
	"unique"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// fetchSessions remembers what clients fetch, so that they send only changes (KIP-227). The number
// of sessions and of their partitions is limited, and divided fairly among clients
// (fetch_session_limit.go).
type fetchSessions struct {
	sessionsMax, partitionsMax int
	exhausted                  func() bool // memory.Budget.Exhausted

	mu         sync.Mutex // guards everything below and all sessions
	byID       map[int32]*fetchSession
	byUse      *list.List // of *fetchSession, the least recently used first
	held       map[sessionOwner]*sessionUsage
	partitions int // in all sessions
	evictions  int64
}

// Special values of a request's session epoch.
const (
	sessionEpochFinal = -1 // the client wants no session; an old one ends
	sessionEpochFirst = 0  // the client wants a session
)

// fetchSession is the session of one client. Its partitions have the order in which they are
// answered: those that had records last go to the end.
type fetchSession struct {
	id    int32
	epoch int32 // of the next request
	byIDs bool  // its topics are named by id
	parts map[fetchKey]*sessionPart
	order []*sessionPart
	used  time.Time
	place *list.Element
	of    [len(sessionOwners{})]*sessionUsage
}

// fetchKey identifies a partition as the client does: by topic name or by topic id.
type fetchKey struct {
	name      string
	id        record.TopicID
	partition int32
}

// partitionRequest is what a client requests from a partition.
type partitionRequest struct {
	fetchKey
	offset       record.Offset
	currentEpoch record.LeaderEpoch // -1: not known
	lastEpoch    record.LeaderEpoch // of the record before offset; -1: not known
	bytesMax     int
}

// sessionPart is a partition of a session, with the values that the client got last.
type sessionPart struct {
	partitionRequest
	highWatermark, logStart record.Offset
	removed                 bool
	answered                bool // part of the answer that is being built, with records
}

func newFetchSessions(sessionsMax, partitionsMax int) *fetchSessions {
	return &fetchSessions{sessionsMax: sessionsMax, partitionsMax: partitionsMax, byID: map[int32]*fetchSession{}, byUse: list.New(),
		held: map[sessionOwner]*sessionUsage{}, exhausted: func() bool { return false }}
}

func (c *fetchSessions) stats() (sessions, partitions, evictions int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.byID)), int64(c.partitions), c.evictions
}

// size returns how many partitions a request has at most, with those of its session.
func (c *fetchSessions) size(m *kmsg.FetchRequest) int {
	n := countFetched(m)
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[m.SessionID]; s != nil {
		n += len(s.order)
	}
	return n
}

func countFetched(m *kmsg.FetchRequest) (n int) {
	for i := range m.Topics {
		n += len(m.Topics[i].Partitions)
	}
	return n
}

// own returns a session if it is one of this user, else nil. It needs mu.
func (c *fetchSessions) own(id int32, user string) *fetchSession {
	if s := c.byID[id]; s != nil && s.of[0].user == user {
		return s
	}
	return nil
}

// begin fills f with the partitions to fetch: those of the request itself, or those of its session
// with the changes in the request.
func (c *fetchSessions) begin(m *kmsg.FetchRequest, f *fetch, user string, now time.Time) error {
	if m.Version < 7 || m.SessionEpoch == sessionEpochFinal || m.SessionEpoch == sessionEpochFirst {
		if m.Version >= 7 && m.SessionID != 0 {
			c.mu.Lock()
			c.remove(c.own(m.SessionID, user))
			c.mu.Unlock()
		}
		f.wantSession = m.Version >= 7 && m.SessionEpoch == sessionEpochFirst
		// Both get their size at once. To grow step by step takes several times the reserved memory.
		n := countFetched(m)
		if f.parts = slices.Grow(f.parts, n); f.listed == nil {
			f.listed = make(map[fetchKey]int, n)
		}
		eachWant(m, f.merge)
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.own(m.SessionID, user)
	switch {
	case s == nil:
		return refuse(kerr.FetchSessionIDNotFound, "fetch session not found")
	case s.epoch != m.SessionEpoch:
		return refuse(kerr.InvalidFetchSessionEpoch, "fetch session epoch does not match")
	case s.byIDs != (m.Version >= fetchIDsMin):
		return refuse(kerr.FetchSessionTopicIDError, "a fetch session cannot mix topic names and topic IDs")
	case !f.hasReserved((len(s.order) + countFetched(m)) * fetchedBytes):
		return refuse(kerr.InvalidFetchSessionEpoch, "another request has changed the fetch session meanwhile")
	}
	if longNames(m) {
		c.remove(s)
		return refuse(kerr.FetchSessionIDNotFound, "no topic has a name as long as one in the request")
	}
	s.used = now
	c.byUse.MoveToBack(s.place)
	before := c.partitions
	c.change(s, m)
	if c.partitions > before && !c.mayGrow(s.holders(), 0) || c.partitions > c.partitionsMax && !c.makeRoom(s.holders(), 0, 0, now) {
		c.remove(s)
		return refuse(kerr.FetchSessionIDNotFound, "the limit of fetch sessions is reached")
	}
	s.epoch = nextSessionEpoch(s.epoch)
	f.session, f.nextEpoch, f.parts = s, s.epoch, slices.Grow(f.parts, len(s.order))
	for _, p := range s.order {
		f.add(p.partitionRequest, p)
	}
	return nil
}

// longNames reports whether a request has names that are too long for a topic. A session would
// store them or look them up: 32 KB for each of its partitions.
func longNames(m *kmsg.FetchRequest) bool {
	return slices.ContainsFunc(m.Topics, func(t kmsg.FetchRequestTopic) bool { return len(t.Topic) > cluster.TopicNameBytesMax }) ||
		slices.ContainsFunc(m.ForgottenTopics, func(t kmsg.FetchRequestForgottenTopic) bool { return len(t.Topic) > cluster.TopicNameBytesMax })
}

func nextSessionEpoch(e int32) int32 {
	if e == math.MaxInt32 {
		return 1
	}
	return e + 1
}

// change applies an incremental request to its session.
func (c *fetchSessions) change(s *fetchSession, m *kmsg.FetchRequest) {
	eachWant(m, func(w partitionRequest) {
		p := s.parts[w.fetchKey]
		if p == nil {
			p = &sessionPart{highWatermark: -1, logStart: -1}
			s.parts[w.fetchKey] = p
			s.order = append(s.order, p)
			c.count(s, 0, 1)
		}
		p.partitionRequest = w
	})
	forgotten := false
	for _, t := range m.ForgottenTopics {
		for _, partition := range t.Partitions {
			key := fetchKey{t.Topic, t.TopicID, partition}
			if p := s.parts[key]; p != nil {
				delete(s.parts, key)
				p.removed, forgotten = true, true
				c.count(s, 0, -1)
			}
		}
	}
	if forgotten {
		s.order = slices.DeleteFunc(s.order, func(p *sessionPart) bool { return p.removed })
	}
	if len(s.order) < cap(s.order)/4 { // neither frees memory by itself
		s.order, s.parts = append([]*sessionPart(nil), s.order...), maps.Collect(maps.All(s.parts))
	}
}

// create makes a session for the partitions of f, if there is space. It returns its id, 0 for none.
func (c *fetchSessions) create(m *kmsg.FetchRequest, f *fetch, who sessionOwners, now time.Time) int32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(f.parts) == 0 || longNames(m) || !c.mayGrow(who, len(f.parts)) || !c.makeRoom(who, 1, len(f.parts), now) {
		return 0
	}
	s := &fetchSession{id: c.freeID(), epoch: 1, byIDs: m.Version >= fetchIDsMin, used: now,
		parts: make(map[fetchKey]*sessionPart, len(f.parts)), order: make([]*sessionPart, 0, len(f.parts))}
	for i := range f.parts {
		p := &f.parts[i]
		if s.parts[p.want.fetchKey] != nil {
			continue
		}
		remembered := &sessionPart{partitionRequest: p.want}
		remembered.told(p)
		s.parts[p.want.fetchKey] = remembered
		s.order = append(s.order, remembered)
	}
	c.join(s, who)
	c.count(s, 1, len(s.order))
	s.place = c.byUse.PushBack(s)
	c.byID[s.id] = s
	return s.id
}

func (c *fetchSessions) remove(s *fetchSession) {
	if s == nil {
		return
	}
	delete(c.byID, s.id)
	c.byUse.Remove(s.place)
	c.count(s, -1, -len(s.parts))
	s.parts, s.order = nil, nil // a waiting Fetch keeps s, which may have grown since its reservation
}

// defragment moves the topic names to new memory (memory.Budget.OnFragmented).
func (c *fetchSessions) defragment() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.byID {
		for _, p := range s.order {
			p.name = unique.Make(p.name).Value()
			s.parts[p.fetchKey] = p // this also replaces the key
		}
	}
}

// freeID returns an unused random id, so that a client cannot reach another client's session by
// counting.
func (c *fetchSessions) freeID() int32 {
	for {
		var b [4]byte
		crand.Read(b[:]) // never fails
		id := int32(binary.BigEndian.Uint32(b[:]) & math.MaxInt32)
		if id != 0 && c.byID[id] == nil {
			return id
		}
	}
}

// end decides which partitions of f are in the answer. In a session, partitions without changes are
// left out. Those with records go to the end of the order, so that each one gets its share of the
// answer's bytes.
func (c *fetchSessions) end(f *fetch) {
	if f.session == nil {
		for i := range f.parts {
			f.parts[i].shown = true
		}
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	moved := false
	for i := range f.parts {
		p := &f.parts[i]
		p.shown = p.code != 0 || p.size > 0 || p.diverging() || p.preferred >= 0 ||
			p.offsets.HighWatermark != p.remembered.highWatermark || p.offsets.LogStart != p.remembered.logStart
		p.remembered.told(p)
		p.remembered.answered = p.size > 0
		moved = moved || p.size > 0
	}
	// After a later request, the session can be far larger than this Fetch has reserved.
	if moved && f.session.epoch == f.nextEpoch {
		slices.SortStableFunc(f.session.order, func(a, b *sessionPart) int { return btoi(a.answered) - btoi(b.answered) })
		for _, p := range f.session.order {
			p.answered = false
		}
	}
}

// told stores what the client knows after this answer. After an error that is nothing, so that the
// next answer includes the partition in any case.
func (p *sessionPart) told(f *fetchedPartition) {
	p.highWatermark, p.logStart = f.offsets.HighWatermark, f.offsets.LogStart
	if f.code != 0 {
		p.highWatermark, p.logStart = -1, -1
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// eachWant calls fn for every partition a request names.
func eachWant(m *kmsg.FetchRequest, fn func(partitionRequest)) {
	for i := range m.Topics {
		t := &m.Topics[i]
		for j := range t.Partitions {
			p := &t.Partitions[j]
			fn(partitionRequest{
				fetchKey:     fetchKey{t.Topic, t.TopicID, p.Partition},
				offset:       record.Offset(p.FetchOffset),
				currentEpoch: record.LeaderEpoch(p.CurrentLeaderEpoch),
				lastEpoch:    record.LeaderEpoch(p.LastFetchedEpoch),
				bytesMax:     int(max(p.PartitionMaxBytes, 0)),
			})
		}
	}
}
