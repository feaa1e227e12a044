package kafka

import (
	"fmt"
	"math"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
)

// heapGrown returns how many bytes more the heap has than when it was called.
func heapGrown() func() int64 {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	return func() int64 { return heap() - before }
}

// suspendCloseStalled makes closeStalled do nothing until resume is called. Otherwise a wait for
// memory can end after 100 ms, and a test that polls for the wait misses it on a busy machine.
func (w *world) suspendCloseStalled() (resume func()) {
	w.conns.stalledChecked.Store(math.MaxInt64)
	return func() { w.conns.stalledChecked.Store(0) }
}

// Shows that a topic that a request names very often is described once.
func TestMetadataNamesATopicOnce(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1000)
	req := kmsg.NewPtrMetadataRequest()
	req.Version, req.Topics = 9, slices.Repeat([]kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr("t")}}, 20_000)
	c := w.dial(t)
	c.send(frameOf(1, req))
	if resp := c.answer(1, req).(*kmsg.MetadataResponse); len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1000 {
		t.Errorf("%d topics", len(resp.Topics))
	}
}

// Shows that clients that ask for much and read nothing cost no more memory than there
// is for answers, whatever they ask for, and that a client that reads is served among them.
func TestUnreadAnswersCostBoundedMemory(t *testing.T) {
	const bound, clients = 16 << 20, 64
	topics := func(w *world) {
		for i := range 200 {
			w.topic(t, fmt.Sprintf("topic-%d", i), 200)
		}
	}
	records := func(w *world) {
		b := record.Builder{}
		b.Add(1, nil, make([]byte, 1<<20))
		batch, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		w.topic(t, "t", 1)
		w.cluster.log("t", 0).with(func(l *fakeLog) { l.append(batch); l.copies = true })
	}
	all := kmsg.NewPtrMetadataRequest()
	all.Version = 9
	for name, k := range map[string]struct {
		prepare func(*world)
		ask     kmsg.Request
	}{
		"metadata": {topics, all},
		"records":  {records, fetchOf(11, "t", record.TopicID{}, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			w := open(t, func(c *Config) { c.Memory = pools(memory.Sizes{memory.Answers: bound, memory.FetchAnswers: bound}) })
			k.prepare(w)
			grown := heapGrown()
			for range clients {
				c := w.dial(t)
				for i := range 8 { // the first few go into the sockets' buffers
					c.send(frameOf(int32(i), k.ask))
				}
			}
			until(t, "the memory for answers is used up", func() bool { return w.limits.answers.Waiting()+w.limits.fetched.Waiting() > 0 })
			time.Sleep(time.Second) // for those that would go on
			if n := w.Stats().AnswerBytes; n > 2*bound {
				t.Errorf("%d MiB of answers are held, there is room for %d MiB", n>>20, bound>>20)
			}
			// What is made while the heap is measured counts as held, and on a busy machine
			// some always is: one good measure shows that clients do not hold more. All that
			// they ask for would be 600 MiB.
			held := grown()
			for range 20 {
				if held <= 4*bound {
					break
				}
				time.Sleep(100 * time.Millisecond)
				held = min(held, grown())
			}
			if held > 4*bound {
				t.Errorf("%d clients that read nothing took %d MiB, there are %d MiB for answers", clients, held>>20, bound>>20)
			}
			honest := w.client(t, kgo.RequestTimeoutOverhead(patience))
			if _, err := honest.Request(within(t), k.ask); err != nil {
				t.Fatalf("a client that reads is not served among them: %v", err)
			}
		})
	}
}

// Shows that clients that wait for more than there is, each with something in hand, keep
// nobody from fetching.
func TestFetchesThatWaitLeaveMemory(t *testing.T) {
	const bound, clients = 16 << 20, 24
	w := open(t, func(c *Config) {
		c.Memory, c.FetchWaitMax = pools(memory.Sizes{memory.FetchAnswers: bound}), 2*patience
	})
	b := record.Builder{}
	b.Add(1, nil, make([]byte, 900<<10))
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	w.topic(t, "t", 1)
	w.cluster.log("t", 0).with(func(l *fakeLog) { l.append(batch) })
	ask := fetchOf(11, "t", record.TopicID{}, 0)
	ask.MinBytes, ask.MaxWaitMillis = 1<<30, int32((2 * patience).Milliseconds())
	resume := w.suspendCloseStalled()
	for range clients {
		w.dial(t).send(frameOf(1, ask))
	}
	until(t, "the memory for answers is used up", func() bool { return w.limits.fetched.Waiting() > 0 })
	resume()
	one := fetchOf(11, "t", record.TopicID{}, 0)
	for range 4 {
		if _, err := w.client(t, kgo.RequestTimeoutOverhead(patience)).Request(within(t), one); err != nil {
			t.Fatalf("a client that does not wait is not served among them: %v", err)
		}
	}
}

// Shows that a few clients whose reads take long, and who would take very much of what
// there is in all but little of a partition, keep nobody from fetching.
func TestSlowReadsLeaveMemory(t *testing.T) {
	w := open(t, func(c *Config) { c.Memory = pools(memory.Sizes{memory.FetchAnswers: 16 << 20}) })
	w.topic(t, "slow", 1)
	w.topic(t, "t", 1)
	w.cluster.log("t", 0).with(func(l *fakeLog) { l.append(batchOf(t, 1, record.None)) })
	locked, end, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go w.cluster.log("slow", 0).with(func(*fakeLog) { close(locked); <-end; close(ended) })
	<-locked
	defer func() { close(end); <-ended }()
	ask := fetchOf(11, "slow", record.TopicID{}, 0)
	ask.MaxBytes = 50 << 20
	for range 8 {
		w.dial(t).send(frameOf(1, ask))
	}
	until(t, "all read", func() bool { return w.Stats().AnswerBytes >= 8<<20 })
	time.Sleep(200 * time.Millisecond)
	if _, err := w.client(t, kgo.RequestTimeoutOverhead(patience)).Request(within(t), fetchOf(11, "t", record.TopicID{}, 0)); err != nil {
		t.Fatalf("a client whose records are at hand waits for the others: %v", err)
	}
}

// Shows the same of members of share groups, who take of the memory for all other answers.
func TestSlowShareReadsLeaveMemory(t *testing.T) {
	w := open(t, func(c *Config) { c.Memory = pools(memory.Sizes{memory.Answers: 16 << 20}) })
	slow := w.topic(t, "slow", 1)
	locked, end, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go w.cluster.log("slow", 0).with(func(*fakeLog) { close(locked); <-end; close(ended) })
	<-locked
	defer func() { close(end); <-ended }()
	for i := range 8 {
		ask, group, member := kmsg.NewPtrShareFetchRequest(), fmt.Sprint("g", i), fmt.Sprint("m", i)
		ask.Version, ask.GroupID, ask.MemberID, ask.MaxWaitMillis, ask.MaxRecords, ask.BatchSize, ask.MaxBytes = 2, &group, &member, 10_000, 500, 500, 50<<20
		ask.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: slow.ID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
		w.dial(t).send(frameOf(1, ask))
	}
	until(t, "all read", func() bool { return w.Stats().AnswerBytes >= 8<<20 })
	time.Sleep(200 * time.Millisecond)
	if _, err := w.client(t, kgo.RequestTimeoutOverhead(patience)).Request(within(t), kmsg.NewPtrDescribeClientQuotasRequest()); err != nil {
		t.Fatalf("a client that asks for something else waits for them: %v", err)
	}
}

// pools returns a budget in which some pools have the given sizes.
func pools(sizes memory.Sizes) *memory.Budget { return memory.New(memory.CoveredMin, sizes) }

// requestPools returns a budget with so many bytes for large requests, and less for the others.
func requestPools(bytes int64) *memory.Budget {
	return pools(memory.Sizes{memory.Requests: bytes, memory.SmallRequests: bytes / 2, memory.DecodedRequests: bytes / 2, memory.Logins: bytes / 16})
}

func TestRepeatedStateCountsBeforeItIsEncoded(t *testing.T) {
	long := make([]byte, 20<<10)
	topics := slices.Repeat([]kmsg.AssignmentTopicPartition{{Topic: string(long[:249]), Partitions: []int32{1, 2}}}, 800)
	for _, resp := range []kmsg.Response{
		&kmsg.DescribeConfigsResponse{Resources: []kmsg.DescribeConfigsResponseResource{
			{Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Value: new(string(long))}, {}}},
		}},
		&kmsg.JoinGroupResponse{Members: []kmsg.JoinGroupResponseMember{{ProtocolMetadata: long}}},
		&kmsg.ConsumerGroupDescribeResponse{Groups: []kmsg.ConsumerGroupDescribeResponseGroup{
			{Members: []kmsg.ConsumerGroupDescribeResponseGroupMember{{Assignment: kmsg.Assignment{TopicPartitions: topics}}}},
		}},
	} {
		for version := range resp.MaxVersion() + 1 {
			resp.SetVersion(version)
			if got, want := encodedBytesMax(reflect.ValueOf(resp)), len(resp.AppendTo(nil)); got < want || got > want*11/10 {
				t.Errorf("%T in version %d has %d bytes, and counts as %d", resp, version, want, got)
			}
		}
	}
}
