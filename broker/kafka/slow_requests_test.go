package kafka

import (
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

func TestRebalancesWaitWithoutAnswerMemory(t *testing.T) {
	for _, msg := range []kmsg.Request{&kmsg.JoinGroupRequest{}, &kmsg.SyncGroupRequest{}} {
		x := &exchange{request: request{msg: msg}, decoded: memoryCharge{bytes: 70_000 * namedBytes}}
		if n := new(Server).answerEstimate(x); n != 0 {
			t.Errorf("%T reserves %d bytes", msg, n)
		}
	}
}

func TestUserRunsOneHugeAdminRequestAtATime(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, one := range []struct {
		msg   kmsg.Request
		bytes int
		alone bool
	}{
		{&kmsg.DescribeConfigsRequest{Resources: make([]kmsg.DescribeConfigsRequestResource, 4096)}, 100, true},
		{&kmsg.CreateTopicsRequest{Topics: make([]kmsg.CreateTopicsRequestTopic, 4096)}, 100, true},
		{&kmsg.AlterPartitionAssignmentsRequest{}, 8 << 20, true},
		{&kmsg.CreateTopicsRequest{Topics: make([]kmsg.CreateTopicsRequestTopic, 100)}, 100, false},
	} {
		cfg := newWorld(newFakeCluster()).config()
		cfg.Memory = memory.New(1<<30, nil)
		s := newServer(cfg.withDefaults())
		c, a, alone := entered(s, nil), s.apis[one.msg.Key()], false
		a.handle = func(context.Context, *request) kmsg.Response {
			alone = !s.limits.admin.Do(ended, c.client(), func() {})
			return nil
		}
		x := &exchange{api: a, bytes: one.bytes, request: request{header: header{key: a.key}, from: c, msg: one.msg}}
		x.finish(c, t.Context(), t.Context())
		if alone != one.alone || s.limits.admin.Used() != 0 {
			t.Errorf("%s: a second request waits: %v; %d bytes are left", a.name, alone, s.limits.admin.Used())
		}
	}
}

func TestOnlyLargeVerificationsWaitForThoseOfTheirUser(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	s.cfg.Transactions = fakeTransactions{}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	waits := func(user string, partitions int) bool {
		one := kmsg.AddPartitionsToTxnRequestTransaction{Topics: make([]kmsg.AddPartitionsToTxnRequestTransactionTopic, partitions)}
		req := &kmsg.AddPartitionsToTxnRequest{Transactions: []kmsg.AddPartitionsToTxnRequestTransaction{one}}
		_, err := s.askCoordinator(ended, fair.Client{User: user}, req)
		return err != nil
	}
	defer s.limits.verifying.Reserve(t.Context(), fair.Client{User: "a"}, verifiedPerClientMax).Release()
	if large, small, other := waits("a", 999), waits("a", verifiedFew), waits("b", 999); !large || small || other {
		t.Errorf("a large question waits: %v; a small one: %v; another user's: %v", large, small, other)
	}
}

func TestOneAnswerDecidesRepeatedPartitions(t *testing.T) {
	c := &TransactionCheck{asked: []*CheckedPartition{{Topic: "t"}, {Topic: "t"}, {Topic: "t", Partition: 1}}}
	topics := []kmsg.AddPartitionsToTxnResponseTransactionTopic{{Topic: "t", Partitions: make([]kmsg.AddPartitionsToTxnResponseTransactionTopicPartition, 2)}}
	all, _ := c.Answer(&kmsg.AddPartitionsToTxnResponse{Transactions: []kmsg.AddPartitionsToTxnResponseTransaction{{Topics: topics}}})
	if got := []bool{c.asked[0].Decided, c.asked[1].Decided, c.asked[2].Decided}; all || !slices.Equal(got, []bool{true, true, false}) {
		t.Errorf("decided: %v; all: %v", got, all)
	}
}

func TestDeleteTopicsParsesEachPolicyOnce(t *testing.T) {
	fake, id := newFakeCluster(), record.TopicID{1}
	s := newServer(newWorld(fake).config().withDefaults())
	fake.topics[id] = &cluster.Topic{ID: id, Name: "t", Configs: map[string]string{topicconfig.PolicyMasks: "a: remove; b: remove; c: remove"}}
	r, policies := &request{access: &access{}}, map[topicVersion]error{}
	parsing := testing.AllocsPerRun(10, func() { fake.topics[id].Policy() })
	repeated := testing.AllocsPerRun(10, func() {
		if _, err := s.deletable(r, nil, id, policies); err != nil {
			t.Fatal(err)
		}
	})
	if repeated >= parsing {
		t.Errorf("a repeated topic takes %v allocations, and parsing takes %v", repeated, parsing)
	}
}
