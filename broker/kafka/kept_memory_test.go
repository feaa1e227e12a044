package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/policy"
	"tidewater/security/auth"
)

func TestErrorsDoNotRepeatALongName(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	topic := kmsg.DescribeProducersRequestTopic{Topic: strings.Repeat("\x00", 32767)}
	for p := range int32(5000) {
		topic.Partitions = append(topic.Partitions, p)
	}
	answer := s.describeProducers(t.Context(), &request{}, &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{topic}})
	if n := len(answer.AppendTo(nil)); n > 2*messagesBytesMax {
		t.Errorf("the answer has %d bytes", n)
	}
}

func TestIdleConnectionKeepsLittle(t *testing.T) {
	cfg := newWorld(newFakeCluster()).config()
	cfg.Memory, cfg.Authorizer = pools(memory.Sizes{memory.ConnectionBuffers: 1 << 20}), rulesOf()
	c := entered(newServer(cfg.withDefaults()), nil)
	c.fetch.listed = map[fetchKey]int{}
	for i := range 500 {
		name := fmt.Sprintf("%32000d", i)
		c.answering.may(c.who, auth.Read, auth.Topic, name)
		c.fetch.merge(partitionRequest{fetchKey: fetchKey{name: name}})
		c.fetch.head = append(c.fetch.head, name...)
	}
	if c.clearFetch(); len(c.answering.decided) > 33 || len(c.fetch.listed) > 0 || cap(c.fetch.head) > 0 {
		t.Errorf("the connection keeps %d decisions, %d names and %d bytes", len(c.answering.decided), len(c.fetch.listed), cap(c.fetch.head))
	}
}

// wideFetch returns a Fetch for so many partitions of the topic t.
func wideFetch(partitions int32) *kmsg.FetchRequest {
	m := fetchOf(11, "t", record.TopicID{}, 0)
	for p := int32(1); p < partitions; p++ {
		m.Topics[0].Partitions = append(m.Topics[0].Partitions, kmsg.FetchRequestTopicPartition{Partition: p, CurrentLeaderEpoch: -1, PartitionMaxBytes: 1})
	}
	return m
}

// Two long names with the same start once alternated in the answer, which then had 1.3 GB.
func TestAnswerOfFetchRepeatsNoLongName(t *testing.T) {
	m, f := wideFetch(1000), &fetch{}
	m.Topics[0].Topic = strings.Repeat("x", 32_000)
	other := kmsg.FetchRequestTopic{Topic: m.Topics[0].Topic + "y"}
	for i := 0; i < 1000; i += 2 {
		other.Partitions = append(other.Partitions, m.Topics[0].Partitions[i])
	}
	m.Topics = append(m.Topics, other)
	if err := newFetchSessions(10, 10_000).begin(m, f, "", time.Now()); err != nil {
		t.Fatal(err)
	}
	for i := range f.parts {
		f.parts[i].shown = true
	}
	if n := f.topics(); n == 0 || n > len(m.Topics) {
		t.Errorf("the answer has %d names", n)
	}
}

func TestSessionFreesForgottenPartitions(t *testing.T) {
	sessions, m, f := newFetchSessions(10, 10_000), wideFetch(1000), &fetch{}
	if err := sessions.begin(m, f, "", time.Now()); err != nil {
		t.Fatal(err)
	}
	s := sessions.byID[sessions.create(m, f, sessionOwners{}, time.Now())]
	forgotten := kmsg.FetchRequestForgottenTopic{Topic: "t"}
	for p := range int32(999) {
		forgotten.Partitions = append(forgotten.Partitions, p)
	}
	if sessions.change(s, &kmsg.FetchRequest{ForgottenTopics: []kmsg.FetchRequestForgottenTopic{forgotten}}); len(s.parts) != 1 || cap(s.order) > 4 {
		t.Errorf("the session has %d partitions, and memory for %d", len(s.parts), cap(s.order))
	}
}

// A waiting Fetch holds memory for its partitions, and gives way to the next one.
func TestPartitionsOfFetchesShareALimit(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Memory, c.FetchWaitMax = pools(memory.Sizes{memory.FetchedPartitions: 100 * fetchedBytes}), time.Hour
	})
	w.topic(t, "t", 100)
	waits := wideFetch(100)
	waits.MinBytes, waits.MaxWaitMillis = 1, 3_600_000
	w.dial(t).send(frameOf(1, waits))
	until(t, "the first is counted", func() bool { return w.limits.partitions.Used() == 100*fetchedBytes })
	if _, err := w.client(t).Request(within(t), wideFetch(100)); err != nil {
		t.Fatal(err)
	}
	until(t, "both are answered", func() bool { return w.limits.partitions.Used() == 0 })
}

func TestShortElementsAreCounted(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	forgets := fetchOf(12, "t", record.TopicID{}, 0)
	forgets.ForgottenTopics = make([]kmsg.FetchRequestForgottenTopic, 5000)
	tagged := &kmsg.MetadataRequest{Version: 9, Topics: make([]kmsg.MetadataRequestTopic, 900)}
	for i := range tagged.Topics {
		tagged.Topics[i].UnknownTags.Set(9, nil)
	}
	for _, m := range []kmsg.Request{forgets, tagged} {
		_, held, err := entered(s, nil).decode(t.Context(), header{key: m.Key(), version: m.GetVersion()}, m.AppendTo(nil))
		if err != nil || held.bytes < 300_000 {
			t.Errorf("%s holds %d bytes: %v", apiName(m.Key()), held.bytes, err)
		}
	}
}

// inflating is a policy whose masks make each batch a megabyte.
type inflating struct{ Policies }

func (inflating) Apply(context.Context, *cluster.Topic, policy.Request) (record.Batch, error) {
	return make(record.Batch, 1<<20), nil
}

func TestMaskedBatchesCountForTheirRequest(t *testing.T) {
	cfg := newWorld(newFakeCluster()).config()
	cfg.Memory, cfg.Policies = requestPools(4<<20), inflating{}
	c := entered(newServer(cfg.withDefaults()), nil)
	var grown memoryCharge
	for i := range 6 {
		p := producedPartition{records: batchOf(t, 1, record.None)}
		if p.applyPolicy(&request{from: c, who: c.who}, &cluster.Topic{}, &grown); errors.Is(p.refusal, logio.ErrNotChecked) != (i >= 4) {
			t.Errorf("batch %d: %v", i, p.refusal)
		}
	}
}

func TestRequestKeepsFewListsOfRefusedRecords(t *testing.T) {
	call := &produceCall{parts: make([]producedPartition, 100), pending: 100, done: make(chan struct{})}
	var answer []byte
	for i := range call.parts {
		call.finish(i, logio.AppendResult{Err: &logio.BatchError{Err: logio.ErrInvalidRecord, Records: make([]int32, 10_000)}})
		answer = appendAtFault(answer, call.parts[i].err, true)
	}
	counted := len(call.parts)*producedBytes + call.faultsSoFar()
	if len(answer) > 2*counted || len(answer) > 3*faultsBytesMax || !errors.Is(call.parts[99].err, logio.ErrInvalidRecord) {
		t.Errorf("the lists have %d bytes, %d are counted, and the last error is %v", len(answer), counted, call.parts[99].err)
	}
}

// wordy is a policy that refuses 100 records of each batch, with long reasons.
type wordy struct{ Policies }

func (wordy) Apply(context.Context, *cluster.Topic, policy.Request) (record.Batch, error) {
	reasons := slices.Repeat([]string{strings.Repeat("x", 1000)}, 100)
	return nil, &logio.BatchError{Err: fmt.Errorf("%w: %s", logio.ErrInvalidRecord, reasons[0]), Records: make([]int32, 100), Reasons: reasons}
}

func TestRefusalsOfPoliciesCountForTheirRequest(t *testing.T) {
	cfg := newWorld(newFakeCluster()).config()
	cfg.Memory, cfg.Policies = requestPools(1<<20), wordy{}
	c := entered(newServer(cfg.withDefaults()), nil)
	var grown memoryCharge
	kept, reasons := 0, 0
	for range 4000 {
		p := producedPartition{records: batchOf(t, 1, record.None)}
		if p.applyPolicy(&request{from: c, who: c.who}, &cluster.Topic{}, &grown); !errors.Is(p.refusal, logio.ErrInvalidRecord) {
			t.Fatalf("got %v", p.refusal)
		}
		if refused, ok := errors.AsType[*logio.BatchError](p.refusal); ok {
			kept, reasons = kept+len(refused.Error())+1000*len(refused.Reasons), reasons+len(refused.Reasons)
		}
	}
	if counted := c.memory.large.Used(); reasons != 200 || int64(kept) > counted || counted > 2<<20 {
		t.Errorf("the request keeps %d reasons and %d bytes, and %d are counted", reasons, kept, counted)
	}
}

// All connections of a client can complete their requests at once, after each has been admitted.
func TestAdmittedRequestsDoNotGrowBeyondTheLimit(t *testing.T) {
	const room, many = 1 << 20, 200
	produce := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
	produce.Topics[0].Partitions = slices.Repeat(produce.Topics[0].Partitions, 200)
	for _, m := range []kmsg.Request{wideFetch(2000), produce} {
		cfg := newWorld(newFakeCluster()).config()
		cfg.Memory = pools(memory.Sizes{memory.SmallRequests: room})
		s, whole, refused := newServer(cfg.withDefaults()), frameOf(1, m)[4:], 0
		for range many {
			c := entered(s, nil)
			c.reading = memoryCharge{of: &c.memory.small}
			f := frame{whole: whole, bytes: len(whole)}
			if _, err := c.receive(t.Context(), f); err != nil && errors.Is(c.giveUp(f, err), errOverload) {
				refused++
			}
		}
		if used := s.limits.small.Used(); refused == many || used > 2*overloadFactor*room {
			t.Errorf("%s: %d of %d are refused, and the others take %d bytes", apiName(m.Key()), refused, many, used)
		}
	}
}

// A connection can queue many requests, so only the first one has small structs for free.
func TestStructsOfQueuedRequestsCount(t *testing.T) {
	cfg := newWorld(newFakeCluster()).config()
	c := entered(newServer(cfg.withDefaults()), nil)
	for i := range 3 {
		if err := c.begin(t.Context(), 100); err != nil {
			t.Fatal(err)
		}
		if counted := c.countExtra(ownBytes); counted != (i > 0) {
			t.Errorf("request %d: counted is %v", i, counted)
		}
	}
}

func TestFullLimitSparesAModestUserWithManyConnections(t *testing.T) {
	const room = 16 << 20
	cfg := newWorld(newFakeCluster()).config()
	cfg.Memory = pools(memory.Sizes{memory.SmallRequests: room})
	s := newServer(cfg.withDefaults())
	holding := func(user string, n int) *conn {
		c := entered(s, nil)
		c.memory.small.Is(fair.Client{User: user})
		c.reading = memoryCharge{of: &c.memory.small}
		c.arrived(n)
		return c
	}
	for range 64 {
		holding("greedy", overloadFactor*room/64)
	}
	for range 500 {
		holding("modest", 100)
	}
	if err := holding("modest", 100).admitExtra(1 << 20); err != nil {
		t.Errorf("the modest user gets %v", err)
	}
	if err := holding("greedy", 100).admitExtra(1 << 20); !errors.Is(err, errOverload) {
		t.Errorf("the greedy user gets %v", err)
	}
}

// A timer or an append can refer to a connection for a minute after its end.
func TestEndedConnectionKeepsNoBuffers(t *testing.T) {
	cfg := newWorld(newFakeCluster()).config()
	client, socket := net.Pipe()
	c := entered(newServer(cfg.withDefaults()), socket)
	c.answering.decided, c.scratch, c.fetch.head = map[accessCheck]bool{{}: true}, make([]byte, 1), make([]byte, 1)
	client.Close()
	if c.serve(); c.answering.decided != nil || c.scratch != nil || c.fetch.head != nil {
		t.Error("the connection keeps its decisions or buffers")
	}
}
