package integration

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/test/testclient"
)

// Shows that a broker tells its settings under Kafka's names, as clients ask for
// them before they make topics, and that those which can be changed are.
func TestBrokerTellsItsProperties(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := start(t, set("data-dir", dir), set("default-partitions", "4"), set("auto-create-topics", "true"))
	told := func() map[string]kadm.Config {
		rs, err := n.Admin.DescribeBrokerConfigs(t.Context(), nodeID)
		if err != nil || rs[0].Err != nil {
			t.Fatal(err, rs)
		}
		out := map[string]kadm.Config{}
		for _, c := range rs[0].Configs {
			out[c.Key] = c
		}
		return out
	}
	got := told()
	for name, want := range map[string]string{"node.id": "1", "num.partitions": "4", "default.replication.factor": "1", "auto.create.topics.enable": "true",
		"delete.topic.enable": "true", "log.dirs": dir, "advertised.listeners": "KAFKA://" + n.KafkaAddr(),
		"min.insync.replicas": "1", "message.max.bytes": "1048588", "log.cleaner.backoff.ms": "15000", "leader.replication.throttled.rate": ""} {
		if c := got[name]; c.MaybeValue() != want {
			t.Errorf("%s is %q, want %q", name, c.MaybeValue(), want)
		}
	}
	if c := got["num.partitions"]; c.Source != kmsg.ConfigSourceStaticBrokerConfig {
		t.Errorf("num.partitions was given at the start, but comes from %v", c.Source)
	}
	more := "2097152"
	rs, err := n.Admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "message.max.bytes", Value: &more}}, nodeID)
	if err != nil || rs[0].Err != nil {
		t.Fatal(err, rs)
	}
	if c := told()["message.max.bytes"]; c.MaybeValue() != more || c.Source != kmsg.ConfigSourceDynamicBrokerConfig {
		t.Errorf("message.max.bytes after it was changed: %+v", c)
	}
}

// Shows that what is changed of the brokers' defaults while they run holds for the topics
// that there are, too: somebody lowers log.retention.bytes since a disk is nearly full.
func TestDefaultsOfTopicsAreChanged(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	large := testclient.BatchOf(t, nil, make([]byte, 2000))
	for _, change := range []struct {
		op   kadm.IncrementalOp
		node []int32
		want int16
	}{{kadm.SetConfig, nil, kerr.MessageTooLarge.Code}, {kadm.DeleteConfig, nil, 0}, {kadm.SetConfig, []int32{nodeID}, kerr.MessageTooLarge.Code}} {
		less := "1000"
		rs, err := n.Admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: change.op, Name: "message.max.bytes", Value: &less}}, change.node...)
		if err != nil || rs[0].Err != nil {
			t.Fatal(err, rs)
		}
		testclient.Until(t, "the topic goes by its new default", func() error {
			if got := n.produce("t", 0, large).ErrorCode; got != change.want {
				return fmt.Errorf("a large batch is answered with %v, want %v", kerr.ErrorForCode(got), kerr.ErrorForCode(change.want))
			}
			return nil
		})
	}
}

// Shows that Kafka's own names of broker properties are taken, hold, and are
// described with where they come from.
func TestKafkaProperties(t *testing.T) {
	t.Parallel()
	n := start(t, set("kafka-properties", "group.max.size=1,log.retention.hours=5,group.consumer.max.heartbeat.interval.ms=20000"))
	n.topic("t", 1, nil)
	join := func(member string) error {
		req := kmsg.NewPtrJoinGroupRequest()
		req.Group, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis, req.MemberID, req.ProtocolType = "g", 10_000, 10_000, member, "consumer"
		req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
		resp, err := req.RequestWith(t.Context(), n.Client)
		if err == nil && resp.ErrorCode == kerr.MemberIDRequired.Code {
			req.MemberID = resp.MemberID
			resp, err = req.RequestWith(t.Context(), n.Client)
		}
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	testclient.Until(t, "a member joins", func() error { return join("") })
	if err := join(""); !errors.Is(err, kerr.GroupMaxSizeReached) {
		t.Errorf("another member: %v", err)
	}
	n.SetGroup("g", "consumer.heartbeat.interval.ms", "20000")

	found, err := n.Admin.DescribeTopicConfigs(t.Context(), "t")
	if err != nil {
		t.Fatal(err)
	}
	broker, err := n.Admin.DescribeBrokerConfigs(t.Context(), nodeID)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]kadm.Config{}
	for _, c := range append(found[0].Configs, broker[0].Configs...) {
		got[c.Key] = c
	}
	for name, want := range map[string]string{"retention.ms": "18000000", "log.retention.hours": "5",
		"group.max.size": "1", "offsets.retention.minutes": "10080",
		"group.initial.rebalance.delay.ms": "0", "log.segment.bytes": "1073741824"} {
		source := kmsg.ConfigSourceStaticBrokerConfig
		if name == "offsets.retention.minutes" || name == "log.segment.bytes" {
			source = kmsg.ConfigSourceDefaultConfig
		}
		if c := got[name]; c.MaybeValue() != want || c.Source != source {
			t.Errorf("%s is %s by %v, want %s by %v", name, c.MaybeValue(), c.Source, want, source)
		}
	}
}
