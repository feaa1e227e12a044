package kafka

import (
	"context"
	"encoding/binary"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// fakePersister is a coordinator of share groups with one leader.
type fakePersister struct{ states sync.Map }

func (k *fakePersister) Take(_ context.Context, key share.Key, _ record.LeaderEpoch) (*share.State, error) {
	kept, _ := k.states.LoadOrStore(key, share.State{Start: share.Unset})
	s := kept.(share.State)
	return &s, nil
}

func (k *fakePersister) Save(_ context.Context, key share.Key, s *share.State) error {
	k.states.Store(key, *s)
	return nil
}

func fakeShares() *share.Shares {
	return share.New(share.Config{Persister: &fakePersister{}, Group: func(string) share.Group {
		return share.Group{Lock: 30 * time.Second, Reset: share.Reset{Earliest: true}}
	}})
}

// sharer is a member of a share group that speaks for itself.
type sharer struct {
	c     rawConn
	name  string
	epoch int32
	topic record.TopicID
}

func (m *sharer) fetch(partitions int32, change func(*kmsg.ShareFetchRequest)) *kmsg.ShareFetchResponse {
	req := kmsg.NewPtrShareFetchRequest()
	group := "g"
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch, req.MaxWaitMillis, req.MaxRecords, req.BatchSize = 2,
		&group, &m.name, m.epoch, 10_000, 500, 500
	topic := kmsg.ShareFetchRequestTopic{TopicID: m.topic}
	for p := range partitions {
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
	}
	req.Topics = append(req.Topics, topic)
	if change != nil {
		change(req)
	}
	m.epoch++
	m.c.send(frameOf(1, req))
	return m.c.answer(1, req).(*kmsg.ShareFetchResponse)
}

func (m *sharer) acknowledge(first, last int64, types ...int8) *kmsg.ShareAcknowledgeResponse {
	req := kmsg.NewPtrShareAcknowledgeRequest()
	group := "g"
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, &group, &m.name, m.epoch
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: m.topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
		AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{FirstOffset: first,
			LastOffset: last, AcknowledgeTypes: types}}}}}}
	m.epoch++
	m.c.send(frameOf(1, req))
	return m.c.answer(1, req).(*kmsg.ShareAcknowledgeResponse)
}

// Shows a share session from its first request to its last: records come with what is
// the member's of them, a fetch waits for some, and those that were not acknowledged go
// to another member when the connection ends.
func TestShareSession(t *testing.T) {
	w := open(t, nil)
	topic := w.topic(t, "t", 1)
	c := w.dial(t)
	produce := func(n int) {
		t.Helper()
		c.send(frameOf(1, produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, n, record.None))))
		c.answer(1, produceOf(9, "t", record.TopicID{}, 0, -1, nil))
	}
	produce(5)
	a, b := &sharer{c: w.dial(t), name: "a", topic: topic.ID}, &sharer{c: w.dial(t), name: "b", topic: topic.ID}
	got := a.fetch(1, nil)
	if got.ErrorCode != 0 || got.AcquisitionLockTimeoutMillis != 30_000 || len(got.Topics) != 1 || len(got.Topics[0].Partitions[0].Records) == 0 {
		t.Fatalf("%+v", got)
	}
	if acquired := got.Topics[0].Partitions[0].AcquiredRecords; len(acquired) != 1 || acquired[0].FirstOffset != 0 ||
		acquired[0].LastOffset != 4 || acquired[0].DeliveryCount != 1 {
		t.Fatalf("acquired %+v", acquired)
	}
	if r := a.acknowledge(0, 1, share.Accept); r.ErrorCode != 0 || r.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatalf("%+v", r)
	}
	if r := a.acknowledge(1, 9, share.Accept); r.Topics[0].Partitions[0].ErrorCode != kerr.InvalidRecordState.Code {
		t.Errorf("acknowledged what was not acquired: %+v", r)
	}
	ended := make(chan *kmsg.ShareFetchResponse)
	go func() { ended <- b.fetch(1, nil) }() // nothing is there for b, until a is gone
	a.c.Close()
	got = <-ended
	if len(got.Topics) != 1 || got.Topics[0].Partitions[0].AcquiredRecords[0].FirstOffset != 2 {
		t.Errorf("b is given %+v", got)
	}
	if r := b.fetch(1, func(r *kmsg.ShareFetchRequest) { r.ShareSessionEpoch = 7 }); r.ErrorCode != kerr.InvalidShareSessionEpoch.Code {
		t.Errorf("a session of another epoch: %+v", r)
	}
	if r := b.fetch(0, func(r *kmsg.ShareFetchRequest) { r.ShareSessionEpoch = -1 }); r.ErrorCode != 0 {
		t.Errorf("the end of a session: %+v", r)
	}
	if r := b.acknowledge(2, 2, share.Accept); r.ErrorCode != kerr.ShareSessionNotFound.Code {
		t.Errorf("a session that is over: %+v", r)
	}
}

// Shows what a member of a share group is told that may not have all it asks for.
func TestShareDenied(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Authorizer = rulesOf(auth.ACL{Resource: auth.Topic, Name: "mine", Operation: auth.Read},
			auth.ACL{Resource: auth.Group, Name: "g", Operation: auth.Read})
	})
	w.topic(t, "mine", 1)
	theirs := w.topic(t, "theirs", 1)
	m := &sharer{c: w.dial(t), name: "m", topic: theirs.ID}
	if r := m.fetch(1, nil); r.ErrorCode != 0 || r.Topics[0].Partitions[0].ErrorCode != kerr.TopicAuthorizationFailed.Code {
		t.Errorf("fetch of another's topic: %+v", r)
	}
	other := "theirs"
	if r := m.fetch(1, func(r *kmsg.ShareFetchRequest) { r.GroupID = &other }); r.ErrorCode != kerr.GroupAuthorizationFailed.Code {
		t.Errorf("fetch in another's group: %+v", r)
	}
}

// Shows that a member is told of no leader where none is known: the number 0 would be a
// broker's, where it would look for the partition for ever.
func TestShareWithoutLeader(t *testing.T) {
	w, topic := threeOf(t, func(cfg *Config) { cfg.Alive = func(int32) bool { return false } })
	w.cluster.mu.Lock()
	w.cluster.lookupErr, w.cluster.led = logio.ErrNotLeader, leaderAndEpoch{-1, 7}
	w.cluster.mu.Unlock()
	m := &sharer{c: w.dial(t), name: "m", topic: topic.ID}
	if p := m.fetch(1, nil).Topics[0].Partitions[0]; p.ErrorCode != kerr.NotLeaderForPartition.Code ||
		p.CurrentLeader.LeaderID != -1 || p.CurrentLeader.LeaderEpoch != -1 {
		t.Errorf("ShareFetch: %+v", p)
	}
	if p := m.acknowledge(0, 0, share.Accept).Topics[0].Partitions[0]; p.ErrorCode != kerr.NotLeaderForPartition.Code ||
		p.CurrentLeader.LeaderID != -1 || p.CurrentLeader.LeaderEpoch != -1 {
		t.Errorf("ShareAcknowledge: %+v", p)
	}
}

// A late heartbeat costs no locks and no acknowledgements. franz-go does not repeat an
// acknowledgement by itself while it has buffered records, so a retriable code blocks FlushAcks.
func TestShareAcknowledgeWithoutLease(t *testing.T) {
	w := open(t, nil)
	m := &sharer{c: w.dial(t), name: "m", topic: w.topic(t, "t", 1).ID}
	produce := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 5, record.None))
	m.c.send(frameOf(1, produce))
	m.c.answer(1, produce)
	m.fetch(1, nil)
	log := w.cluster.log("t", 0)
	for i, step := range []struct {
		name      string
		err       error
		elections record.LeaderEpoch
		want      int16
	}{
		{"without a lease", logio.ErrLeaseEnded, 0, 0},
		{"with the next lease", nil, 0, 0},
		{"in a new epoch without a lease", logio.ErrLeaseEnded, 1, kerr.NotLeaderForPartition.Code},
		{"in a new epoch that is not ready", logio.ErrNotAvailable, 1, kerr.NotLeaderForPartition.Code},
	} {
		log.mu.Lock()
		log.readErr = step.err
		log.offsets.Epoch += step.elections
		log.mu.Unlock()
		w.cfg.Shares.Step()
		if p := m.acknowledge(int64(i), int64(i), share.Release).Topics[0].Partitions[0]; p.ErrorCode != step.want {
			t.Errorf("%s: code %d, want %d", step.name, p.ErrorCode, step.want)
		}
		if step.err == nil {
			continue
		}
		if p := m.fetch(1, nil).Topics[0].Partitions[0]; p.ErrorCode != kerr.OffsetNotAvailable.Code || len(p.AcquiredRecords) > 0 {
			t.Errorf("%s: fetched %+v", step.name, p)
		}
	}
}

// slowPersister counts the goroutines that there are while a share-partition is opened.
type slowPersister struct {
	fakePersister
	most atomic.Int64
}

func (k *slowPersister) Take(ctx context.Context, key share.Key, epoch record.LeaderEpoch) (*share.State, error) {
	time.Sleep(200 * time.Millisecond)
	k.most.Store(int64(runtime.NumGoroutine()))
	return k.fakePersister.Take(ctx, key, epoch)
}

// Shows that a request which names a partition again and again is no more work than one
// that names it once.
func TestAcknowledgedAgainAndAgain(t *testing.T) {
	k := &slowPersister{}
	w := open(t, func(c *Config) {
		c.Shares = share.New(share.Config{Persister: k, Group: func(string) share.Group { return share.Group{Lock: 30 * time.Second} }})
	})
	m := &sharer{c: w.dial(t), name: "m", topic: w.topic(t, "t", 1).ID}
	m.fetch(1, func(r *kmsg.ShareFetchRequest) { r.MaxRecords = 0 })
	req := kmsg.NewPtrShareAcknowledgeRequest()
	group := "g"
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, &group, &m.name, m.epoch
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: m.topic, Partitions: make([]kmsg.ShareAcknowledgeRequestTopicPartition, 100_000)}}
	m.c.send(frameOf(1, req))
	if r := m.c.answer(1, req).(*kmsg.ShareAcknowledgeResponse); r.ErrorCode != 0 || len(r.Topics) != 1 || len(r.Topics[0].Partitions) != 1 {
		t.Errorf("%+v", r)
	}
	if n := k.most.Load(); n > 1000 {
		t.Errorf("%d goroutines", n)
	}
}

// Shows that an answer about very many topics, which need not exist, is soon made.
func TestAcknowledgedTopicsAreMany(t *testing.T) {
	w := open(t, nil)
	m := &sharer{c: w.dial(t), name: "m", topic: w.topic(t, "t", 1).ID}
	m.fetch(1, func(r *kmsg.ShareFetchRequest) { r.MaxRecords = 0 })
	req := kmsg.NewPtrShareAcknowledgeRequest()
	group := "g"
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, &group, &m.name, m.epoch
	for i := range uint32(100_000) {
		one := kmsg.ShareAcknowledgeRequestTopic{Partitions: make([]kmsg.ShareAcknowledgeRequestTopicPartition, 1)}
		binary.BigEndian.PutUint32(one.TopicID[:], i+1)
		req.Topics = append(req.Topics, one)
	}
	m.c.send(frameOf(1, req))
	if r := m.c.answer(1, req).(*kmsg.ShareAcknowledgeResponse); r.ErrorCode != 0 || len(r.Topics) != len(req.Topics) {
		t.Errorf("code %d, %d topics", r.ErrorCode, len(r.Topics))
	}
}

// Shows that other brokers are asked once for the end of a partition, and how lags
// come of it. A partition that one group repeats is answered once.
func TestShareLagsOfOnePartition(t *testing.T) {
	var asked atomic.Int32
	w := open(t, func(c *Config) {
		c.Ends = func(_ context.Context, ids []record.PartitionID) (out []record.Offset) {
			for _, id := range ids {
				asked.Add(1)
				out = append(out, record.Offset(10*id.Partition-1))
			}
			return out
		}
	})
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Version = 1
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g",
		Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "t", Partitions: []int32{1, 2, 0, 1, 1, 2}}}},
		{GroupID: "h", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "t", Partitions: []int32{1, 2}}}}}
	c := w.dial(t)
	c.send(frameOf(1, req))
	var lags []int64
	for _, g := range c.answer(1, req).(*kmsg.DescribeShareGroupOffsetsResponse).Groups {
		for _, p := range g.Topics[0].Partitions {
			lags = append(lags, p.Lag)
		}
	}
	if !slices.Equal(lags, []int64{6, 16, -1, 6, 16}) || asked.Load() != 3 {
		t.Errorf("lags %d, of %d partitions", lags, asked.Load())
	}
}

// A waiting ShareFetch holds memory for its partitions, and gives way to the next request.
func TestPartitionsOfShareFetchesShareALimit(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Memory, c.FetchWaitMax = pools(memory.Sizes{memory.FetchedPartitions: 100 * fetchedBytes}), time.Hour
	})
	m, ended := &sharer{c: w.dial(t), name: "m", topic: w.topic(t, "t", 100).ID}, make(chan struct{})
	go func() {
		defer close(ended)
		m.fetch(100, func(r *kmsg.ShareFetchRequest) { r.MaxWaitMillis = 3_600_000 })
	}()
	until(t, "it is counted", func() bool { return w.limits.partitions.Used() == 100*fetchedBytes })
	if _, err := w.client(t).Request(within(t), wideFetch(100)); err != nil {
		t.Fatal(err)
	}
	<-ended
	until(t, "both are answered", func() bool { return w.limits.partitions.Used() == 0 })
}

func TestShareSessionsChangeInTurns(t *testing.T) {
	var server atomic.Pointer[Server]
	var turns atomic.Int64
	w := open(t, func(c *Config) {
		c.Shares = share.New(share.Config{Group: func(string) share.Group { return share.Group{} }, Now: func() time.Time {
			turns.Add(server.Load().limits.sessions.Used()) // each change reads the clock once
			return time.Now()
		}})
	})
	server.Store(w.Server)
	m := &sharer{c: w.dial(t), name: "m"}
	m.fetch(0, nil)
	if m.acknowledge(0, 0, share.Accept); turns.Load() != 2 {
		t.Errorf("two requests took %d turns", turns.Load())
	}
}
