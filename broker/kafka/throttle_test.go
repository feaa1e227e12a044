package kafka

import (
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/security/quota"
)

// limit sets a quota for each client.
func (w *world) limit(t *testing.T, k quota.Kind, perSecond float64) {
	t.Helper()
	e := quota.Entity{User: quota.Name{Match: quota.Default}}
	if k == quota.Connections {
		e = quota.Entity{IP: quota.Name{Match: quota.Default}}
	}
	if err := w.cluster.AlterQuotas(t.Context(), []cluster.QuotaChange{{Entity: e, Limits: []cluster.QuotaLimit{{Kind: k, PerSecond: perSecond}}}},
		false); err != nil {
		t.Fatal(err)
	}
}

func sizedBatch(t *testing.T, size int) record.Batch {
	t.Helper()
	b := record.Builder{}
	b.Add(1, nil, make([]byte, size))
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// Shows KIP-219: who produces more than its quota is answered at once, is told how
// long to wait, and what it sends before is not read until then. Others are served.
func TestProducersAreThrottled(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	for _, acks := range []int16{-1, 0} {
		w.limit(t, quota.ProducerBytes, 100_000+float64(acks)) // another quota starts with an empty account
		c := w.dial(t)
		begun := time.Now()
		small := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
		c.send(frameOf(1, produceOf(9, "t", record.TopicID{}, 0, acks, sizedBatch(t, 1_010_000))))
		c.send(frameOf(2, small))
		least := 100 * time.Millisecond
		if acks != 0 {
			first := c.answer(1, small).(*kmsg.ProduceResponse)
			if least = time.Duration(first.ThrottleMillis) * time.Millisecond; least == 0 || first.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Fatalf("throttled for %v, partition %+v", least, first.Topics[0].Partitions[0])
			}
		}
		c.answer(2, small)
		if took := time.Since(begun); took < least {
			t.Errorf("acks=%d: the next request was answered after %v, the client was to wait %v", acks, took, least)
		}
	}
	if s := w.Stats(); s.Throttled[quota.ProducerBytes] == 0 || s.ThrottledMs[quota.ProducerBytes] == 0 {
		t.Errorf("counted %v for %v ms", s.Throttled, s.ThrottledMs)
	}
}

// A topic slows its producers although no quota is set: the answer says how long to wait, and the
// next request is not read before.
func TestTopicDelaysItsProducers(t *testing.T) {
	const perRecord = 20 * time.Millisecond
	w := open(t, func(c *Config) {
		c.ProduceDelay = func(_, topic string, _ record.PartitionID, records, _ int) time.Duration {
			if topic != "slow" {
				return 0
			}
			return time.Duration(records) * perRecord
		}
	})
	w.topic(t, "slow", 1)
	w.topic(t, "other", 1)
	c := w.dial(t)
	slow, other := produceOf(9, "slow", record.TopicID{}, 0, -1, batchOf(t, 3, record.None)),
		produceOf(9, "other", record.TopicID{}, 0, -1, batchOf(t, 3, record.None))
	begun := time.Now()
	c.send(frameOf(1, slow))
	c.send(frameOf(2, other))
	first, second := c.answer(1, slow).(*kmsg.ProduceResponse), c.answer(2, other).(*kmsg.ProduceResponse)
	if first.ThrottleMillis != 60 || first.Topics[0].Partitions[0].ErrorCode != 0 || second.ThrottleMillis != 0 {
		t.Errorf("the answers are %+v and %+v, want a wait of 60 ms in the first only", first, second)
	}
	if took := time.Since(begun); took < 3*perRecord {
		t.Errorf("the second request was answered after %v", took)
	}
}

// Shows that a consumer that has used up its quota finds nothing and is told to wait,
// with and without a session, and finds everything when it may go on.
func TestConsumersAreThrottled(t *testing.T) {
	w := open(t, nil)
	topic := w.topic(t, "t", 1)
	ask := func(c rawConn, id, epoch int32) *kmsg.FetchResponse {
		t.Helper()
		req := fetchOf(13, "", topic.ID, 0)
		if req.SessionID, req.SessionEpoch = id, epoch; epoch > 0 {
			req.Topics = nil
		}
		c.send(frameOf(1, req))
		return c.answer(1, req).(*kmsg.FetchResponse)
	}
	produce := produceOf(9, "t", record.TopicID{}, 0, -1, sizedBatch(t, 100_000))
	writer := w.dial(t)
	writer.send(frameOf(1, produce))
	writer.answer(1, produce)
	w.limit(t, quota.ConsumerBytes, 100)
	c := w.dial(t)
	first := ask(c, 0, 0)
	if first.ThrottleMillis != 0 || len(first.Topics) != 1 || len(first.Topics[0].Partitions[0].RecordBatches) < 100_000 || first.SessionID == 0 {
		t.Fatalf("the first answer waits %d ms, session %d, has %d topics", first.ThrottleMillis, first.SessionID, len(first.Topics))
	}
	if got := ask(c, first.SessionID, 1); got.ThrottleMillis < 100_000 || len(got.Topics) != 0 || got.SessionID != first.SessionID || got.ErrorCode != 0 {
		t.Errorf("in a session: %+v", got)
	}
	if got := ask(w.dial(t), 0, 0); got.ThrottleMillis < 100_000 || len(got.Topics) != 0 || got.SessionID != 0 {
		t.Errorf("without one: %+v", got)
	}
	w.limit(t, quota.ConsumerBytes, 0)
	if got := ask(w.dial(t), first.SessionID, 2); got.ThrottleMillis != 0 || len(got.Topics) != 1 || len(got.Topics[0].Partitions[0].RecordBatches) < 100_000 {
		t.Errorf("when the quota is gone: %d ms, %d topics", got.ThrottleMillis, len(got.Topics))
	}
}

// Shows that work for requests is counted, for those answered here and those answered
// by others, and that they wait a second at most.
func TestRequestsAreTimed(t *testing.T) {
	w := open(t, nil)
	w.limit(t, quota.RequestTime, 1e-9)
	for _, req := range []kmsg.Request{kmsg.NewPtrMetadataRequest(), kmsg.NewPtrDescribeClientQuotasRequest(), kmsg.NewPtrDeleteTopicsRequest()} {
		req.SetVersion(min(req.MaxVersion(), 6))
		c := w.dial(t)
		c.send(frameOf(1, req))
		if ms, _ := c.answer(1, req).(kmsg.ThrottleResponse).Throttle(); ms != 1000 {
			t.Errorf("%T waits %d ms", req, ms)
		}
	}
	if n := w.Stats().Throttled[quota.RequestTime]; n != 3 {
		t.Errorf("%d were throttled", n)
	}
}

// Shows KIP-599: a client that owes something for partitions that it made is refused
// where its version of the request has the code for it, and else is served and waits.
// What fails is not counted.
func TestMutationsAreCounted(t *testing.T) {
	w := open(t, nil)
	w.limit(t, quota.Mutations, 1)
	create := func(version int16, name string, partitions int32) (code int16, throttleMs int32) {
		t.Helper()
		req := kmsg.NewPtrCreateTopicsRequest()
		one := kmsg.NewCreateTopicsRequestTopic()
		one.Topic, one.NumPartitions, one.ReplicationFactor = name, partitions, 1
		req.Version, req.Topics = version, []kmsg.CreateTopicsRequestTopic{one}
		c := w.dial(t)
		c.send(frameOf(1, req))
		resp := c.answer(1, req).(*kmsg.CreateTopicsResponse)
		return resp.Topics[0].ErrorCode, resp.ThrottleMillis
	}
	exceeded := kerr.ThrottlingQuotaExceeded.Code
	if code, _ := create(7, "bad", 5000); code != kerr.InvalidPartitions.Code {
		t.Errorf("too many partitions: %d", code)
	}
	if code, ms := create(7, "a", 800); code != 0 || ms != 0 {
		t.Errorf("the first: code %d, waits %d ms", code, ms)
	}
	if code, ms := create(7, "b", 1); code != exceeded || ms < 500_000 {
		t.Errorf("the second: code %d, waits %d ms", code, ms)
	}
	if code, ms := create(5, "c", 1); code != 0 || ms < 500_000 {
		t.Errorf("by an old client: code %d, waits %d ms", code, ms)
	}
	used := kmsg.NewPtrMetadataRequest()
	used.Version, used.AllowAutoTopicCreation, used.Topics = 9, true, []kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr("d")}}
	c := w.dial(t)
	c.send(frameOf(1, used))
	if got := c.answer(1, used).(*kmsg.MetadataResponse); got.Topics[0].ErrorCode != 0 || got.ThrottleMillis < 500_000 {
		t.Errorf("by its first use: code %d, waits %d ms", got.Topics[0].ErrorCode, got.ThrottleMillis)
	}
	grow := kmsg.NewPtrCreatePartitionsRequest()
	grow.Version, grow.Topics = 3, []kmsg.CreatePartitionsRequestTopic{{Topic: "c", Count: 3}}
	c = w.dial(t)
	c.send(frameOf(1, grow))
	if got := c.answer(1, grow).(*kmsg.CreatePartitionsResponse); got.Topics[0].ErrorCode != exceeded || got.ThrottleMillis < 500_000 {
		t.Errorf("more partitions: %+v", got)
	}
	gone := kmsg.NewPtrDeleteTopicsRequest()
	gone.Version, gone.TopicNames = 5, []string{"c"}
	c = w.dial(t)
	c.send(frameOf(1, gone))
	if got := c.answer(1, gone).(*kmsg.DeleteTopicsResponse); got.Topics[0].ErrorCode != exceeded || w.cluster.TopicByName("c") == nil {
		t.Errorf("delete: %+v", got)
	}
}

// Shows that an address that opens connections too fast has new ones closed, after a
// second, and keeps the others.
func TestConnectionsAreCounted(t *testing.T) {
	t.Parallel()
	w := open(t, nil)
	w.limit(t, quota.Connections, 1000)
	served := w.dial(t)
	ping := kmsg.NewPtrApiVersionsRequest()
	served.send(frameOf(1, ping))
	served.answer(1, ping)
	ip := served.LocalAddr().(*net.TCPAddr).IP.String()
	w.ledger.Take(w.cluster.Quotas(), quota.Connections, quota.Client{IP: ip}, 1e9, time.Now())
	late := w.dial(t)
	until(t, "it is turned away", func() bool { return w.Stats().Throttled[quota.Connections] == 1 })
	late.closed()
	served.send(frameOf(2, ping))
	served.answer(2, ping)
}
