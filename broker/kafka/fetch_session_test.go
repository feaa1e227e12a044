package kafka

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/internal/testrace"
	"tidewater/security/auth"
)

// One client opens as many fetch sessions as it can. Shows that alone it can have all, that another
// client still gets one, and that the first one cannot take it back.
func TestFetchSessionsAreSharedOut(t *testing.T) {
	const most = 8
	for name, another := range map[string]string{"another user": "bob", "another connection of the user": "alice"} {
		t.Run(name, func(t *testing.T) {
			w := guardedWith(t, func(l *auth.Logins) {
				known := l.Credential
				l.Credential = func(_ string, m auth.Mechanism) (auth.Credential, bool) { return known("alice", m) }
			}, func(c *Config) { c.FetchSessionsMax, c.Authorizer = most, nil })
			w.topic(t, "t", 1)
			login := func(user string) *fetcher {
				f := &fetcher{rawConn: w.dial(t), next: 2}
				if r := f.logIn("\x00" + user + "\x00pencil"); r.ErrorCode != 0 {
					t.Fatalf("login: %+v", r)
				}
				return f
			}
			first := func(f *fetcher) *kmsg.FetchResponse {
				req := fetchOf(11, "t", record.TopicID{}, 0)
				req.SessionEpoch = 0
				return f.fetch(req)
			}
			greedy := login("alice")
			for i := range most {
				if first(greedy).SessionID == 0 {
					t.Fatalf("alone, a client has %d of %d sessions", i, most)
				}
			}
			ordinary := login(another)
			id := first(ordinary).SessionID
			if id == 0 {
				t.Fatal("the other client gets no session")
			}
			for range 2 * most {
				first(greedy)
			}
			next := fetchOf(11, "t", record.TopicID{}, 0)
			next.SessionID, next.SessionEpoch, next.Topics = id, 1, nil
			if r := ordinary.fetch(next); r.ErrorCode != 0 || r.SessionID != id {
				t.Errorf("the other client lost its session: %+v", r)
			}
		})
	}
}

// Shows that the partitions in sessions are shared out, too: large sessions of one client make room
// for those of others that are opened or grow, but not the other way round.
func TestPartitionsOfFetchSessionsAreSharedOut(t *testing.T) {
	c := newFetchSessions(100, 100)
	now := time.Unix(1000, 0)
	address := func(last byte) fair.Client { return fair.Client{Address: netip.AddrFrom4([4]byte{10, 0, 0, last})} }
	open := func(who fair.Client, parts int) int32 {
		f := &fetch{wantSession: true}
		for p := range parts {
			f.add(partitionRequest{fetchKey: fetchKey{name: "t", partition: int32(p)}}, nil)
		}
		return c.create(fetchOf(11, "t", record.TopicID{}, 0), f, sessionOwnersOf(who, ""), now)
	}
	greedy, ordinary := address(1), address(2)
	first := open(greedy, 50)
	if first == 0 || open(greedy, 50) == 0 || open(greedy, 1) != 0 {
		t.Error("alone, the client does not have all partitions")
	}
	id := open(ordinary, 10)
	if id == 0 || c.byID[first] != nil {
		t.Fatal("the other client has no session")
	}
	if open(greedy, 40) == 0 || open(greedy, 1) != 0 {
		t.Error("the client cannot use what is free")
	}
	more := fetchOf(11, "t", record.TopicID{}, 0)
	more.SessionID, more.SessionEpoch, more.Topics[0].Partitions[0].Partition = id, 1, 77
	if c.begin(more, &fetch{}, "User:eve", now) == nil {
		t.Error("another user can use the session")
	}
	if err := c.begin(more, &fetch{partsMemory: memoryCharge{bytes: 11 * fetchedBytes}}, "", now); err != nil || c.partitions > 100 {
		t.Errorf("the other client's session does not grow: %v; there are %d partitions", err, c.partitions)
	}
}

// Shows, over random histories, that a client which opens sessions without end pushes out nobody
// who has fewer, and that all counts stay right.
func TestFewFetchSessionsAreSafe(t *testing.T) {
	for seed := range uint64(50) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		c := newFetchSessions(20, 200)
		now := time.Unix(1000, 0)
		var small []int32 // of clients with one small session each
		for i := range 400 {
			client, parts := 0, 1+rnd.IntN(20)
			if i%40 == 39 {
				client, parts = i, 1
			}
			who := fair.Client{Address: netip.AddrFrom4([4]byte{10, 0, byte(client >> 8), byte(client)}), User: []string{"", "u"}[min(client, 1)]}
			if client > 0 {
				who.User += who.Address.String()
			}
			f := &fetch{wantSession: true}
			for p := range parts {
				f.add(partitionRequest{fetchKey: fetchKey{name: "t", partition: int32(p)}}, nil)
			}
			id := c.create(fetchOf(11, "t", record.TopicID{}, 0), f, sessionOwnersOf(who, string(rune('a'+rnd.IntN(3)))), now)
			if client > 0 {
				small = append(small, id)
			}
			sessions, partitions := 0, 0
			for key, h := range c.held {
				if key.level == 0 {
					sessions, partitions = sessions+h.sessions, partitions+h.partitions
				}
			}
			if sessions != len(c.byID) || partitions != c.partitions || sessions > 20 || partitions > 200 {
				t.Fatalf("seed %d: %d sessions and %d partitions are counted, there are %d and %d", seed, sessions, partitions, len(c.byID), c.partitions)
			}
		}
		for i, id := range small {
			if c.byID[id] == nil {
				t.Errorf("seed %d: small client %d has no session", seed, i)
			}
		}
		for _, s := range c.byID {
			c.remove(s)
		}
		if len(c.held) != 0 || c.partitions != 0 {
			t.Errorf("seed %d: %d holders and %d partitions are left", seed, len(c.held), c.partitions)
		}
	}
}

// After the largest epoch, a session continues with 1, as in Kafka.
func TestFetchSessionEpochWraps(t *testing.T) {
	w := open(t, nil)
	topic := w.topic(t, "t", 1)
	w.cluster.log("t", 0).add(t, batchOf(t, 1, record.None))
	f, req := fetcher{rawConn: w.dial(t)}, fetchOf(13, "", topic.ID, 0)
	req.SessionEpoch = 0
	req.SessionID = f.fetch(req).SessionID
	w.sessions.mu.Lock()
	w.sessions.byID[req.SessionID].epoch = math.MaxInt32
	w.sessions.mu.Unlock()
	for _, req.SessionEpoch = range []int32{math.MaxInt32, 1} {
		if r := f.fetch(req); r.ErrorCode != 0 || r.SessionID != req.SessionID {
			t.Fatalf("epoch %d: code %d, session %d", req.SessionEpoch, r.ErrorCode, r.SessionID)
		}
	}
}

// A slice that grows step by step would allocate five times its final size.
func TestPartitionsOfAFetchFitTheirReservation(t *testing.T) {
	testrace.SkipAllocations(t)
	const n = 50_000
	m := &kmsg.FetchRequest{Version: 4, Topics: []kmsg.FetchRequestTopic{{Topic: "t", Partitions: make([]kmsg.FetchRequestTopicPartition, n)}}}
	for i := range int32(n) {
		m.Topics[0].Partitions[i].Partition = i
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := newFetchSessions(1, 1).begin(m, new(fetch), "", time.Now())
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / n; err != nil || each > fetchedBytes {
		t.Errorf("each partition takes %d bytes, and %d are reserved; error: %v", each, fetchedBytes, err)
	}
}

func TestWideFetchNeedsFreeMemory(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Memory = memory.New(memory.CoveredMin, memory.Sizes{memory.FetchedPartitions: 4000 * fetchedBytes})
		c.Memory.Measure(func() int64 { return memory.CoveredMin }, func() {})
	})
	f := &fetcher{rawConn: w.dial(t), next: 2}
	for _, partitions := range []int{2000, 2001, 1} {
		req := fetchOf(11, "t", record.TopicID{}, 0)
		req.Topics[0].Partitions = slices.Repeat(req.Topics[0].Partitions, partitions)
		if code := f.fetch(req).ErrorCode; (code != 0) != (partitions > 2000) {
			t.Errorf("%d partitions get code %d", partitions, code)
		}
	}
}

func TestDefragmentFreesTheNamesInSessions(t *testing.T) {
	c, texts := newFetchSessions(1, 10), new(testalloc.Texts)
	fetchFrom := func(id, epoch int32, topic string) (*kmsg.FetchRequest, *fetch) {
		req, f := fetchOf(11, texts.New(topic), record.TopicID{}, 0), new(fetch)
		req.SessionID, req.SessionEpoch = id, epoch
		if err := c.begin(req, f, "", time.Time{}); err != nil {
			t.Fatal(err)
		}
		return req, f
	}
	req, f := fetchFrom(0, 0, "a")
	id := c.create(req, f, sessionOwnersOf(fair.Client{}, "connection"), time.Time{})
	fetchFrom(id, 1, "b")
	if kept := texts.Kept(); len(kept) != 2 {
		t.Fatalf("the session keeps %q", kept)
	}
	if c.defragment(); len(texts.Kept()) > 0 {
		t.Errorf("these were not moved: %q", texts.Kept())
	}
	if _, f := fetchFrom(id, 2, "a"); len(f.parts) != 2 {
		t.Errorf("the session has %d partitions, want 2", len(f.parts))
	}
}

// sessionFetch begins a Fetch of so many partitions of "t". The Fetch has reserved their memory.
func sessionFetch(c *fetchSessions, id, epoch int32, partitions int) (*kmsg.FetchRequest, *fetch, error) {
	req, f := fetchOf(11, "t", record.TopicID{}, 0), new(fetch)
	for n := range int32(partitions - 1) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.FetchRequestTopicPartition{Partition: n + 1})
	}
	req.SessionID, req.SessionEpoch, f.partsMemory.bytes = id, epoch, partitions*fetchedBytes
	return req, f, c.begin(req, f, "", time.Time{})
}

// Several connections can use one session. It grows after their Fetches have reserved memory.
func TestSmallFetchNeitherReadsNorKeepsASessionThatHasGrown(t *testing.T) {
	c := newFetchSessions(1, 100_000)
	req, f, _ := sessionFetch(c, 0, sessionEpochFirst, 1)
	id := c.create(req, f, sessionOwnersOf(fair.Client{}, "connection"), time.Time{})
	_, waiting, err := sessionFetch(c, id, 1, 1)
	if _, _, grown := sessionFetch(c, id, 2, 10_000); err != nil || grown != nil {
		t.Fatal(err, grown)
	}
	if _, late, err := sessionFetch(c, id, 3, 1); err == nil {
		t.Errorf("a Fetch that has reserved for one partition gets %d", len(late.parts))
	}
	waiting.parts[0].size = 1
	if c.end(waiting); waiting.session.order[0] != waiting.parts[0].remembered {
		t.Error("the small Fetch has sorted the large session")
	}
	if _, _, err := sessionFetch(c, id, sessionEpochFinal, 1); err != nil || len(waiting.session.parts)+len(waiting.session.order) > 0 {
		t.Errorf("the waiting Fetch keeps %d partitions of a closed session: %v", len(waiting.session.parts), err)
	}
}

func TestIdleConnectionKeepsNoLongTextsOfItsLastFetch(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	const connections = 100
	long := strings.Repeat("x", math.MaxInt16)
	liveBytes := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // the second collection empties each sync.Pool
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	withTexts := func(text string) int64 {
		before := liveBytes()
		for range connections {
			c, req := w.dial(t), fetchOf(11, "t", record.TopicID{}, 0)
			req.Rack = text
			c.send(kmsg.NewRequestFormatter(kmsg.FormatterClientID(text)).AppendRequest(nil, req, 1))
			c.answer(1, req)
		}
		return (liveBytes() - before) / connections
	}
	if short, long := withTexts("x"), withTexts(long); long > short+16<<10 {
		t.Errorf("a connection keeps %d bytes after long texts, and %d after short ones", long, short)
	}
}
