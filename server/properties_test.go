package server

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Shows that a broker tells its settings under Kafka's names, as clients ask for
// them before they make topics, and that those which can be changed are.
func TestBrokerTellsItsProperties(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.DefaultPartitions, cfg.AutoCreateTopics = 4, true
	n := openNode(t, cfg)
	told := func() map[string]kadm.Config {
		rs, err := n.admin.DescribeBrokerConfigs(t.Context(), n.cfg.NodeID)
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
		"delete.topic.enable": "true", "log.dirs": cfg.DataDir, "advertised.listeners": "KAFKA://" + n.KafkaAddr(),
		"min.insync.replicas": "1", "message.max.bytes": "1048588", "log.cleaner.backoff.ms": "15000", "leader.replication.throttled.rate": ""} {
		if c := got[name]; c.MaybeValue() != want {
			t.Errorf("%s is %q, want %q", name, c.MaybeValue(), want)
		}
	}
	if c := got["num.partitions"]; c.Source != kmsg.ConfigSourceStaticBrokerConfig {
		t.Errorf("num.partitions was given at the start, but comes from %v", c.Source)
	}
	more := "2097152"
	rs, err := n.admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "message.max.bytes", Value: &more}}, n.cfg.NodeID)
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
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, nil)
	large := batchOf(t, nil, make([]byte, 2000))
	for _, change := range []struct {
		op   kadm.IncrementalOp
		node []int32
		want int16
	}{{kadm.SetConfig, nil, kerr.MessageTooLarge.Code}, {kadm.DeleteConfig, nil, 0}, {kadm.SetConfig, []int32{n.cfg.NodeID}, kerr.MessageTooLarge.Code}} {
		less := "1000"
		rs, err := n.admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: change.op, Name: "message.max.bytes", Value: &less}}, change.node...)
		if err != nil || rs[0].Err != nil {
			t.Fatal(err, rs)
		}
		until(t, "the topic goes by its new default", func() error {
			if got := n.produce("t", 0, large).ErrorCode; got != change.want {
				return fmt.Errorf("a large batch is answered with %v, want %v", code(got), code(change.want))
			}
			return nil
		})
	}
}

// The cluster's property overrides auto-create-topics in both directions, until it is removed.
func TestAutomaticCreationChangesWhileTheBrokerRuns(t *testing.T) {
	t.Parallel()
	for _, own := range []bool{false, true} {
		cfg := testConfig(t.TempDir())
		cfg.AutoCreateTopics = own
		n := openNode(t, cfg)
		for i, op := range []kadm.IncrementalOp{kadm.SetConfig, kadm.DeleteConfig} {
			rs, err := n.admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: op, Name: "auto.create.topics.enable", Value: new(fmt.Sprint(!own))}})
			if err != nil || rs[0].Err != nil {
				t.Fatal(err, rs)
			}
			name := fmt.Sprint("t", i)
			request := kmsg.MetadataRequest{AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
			if _, err := request.RequestWith(t.Context(), n.client.SeedBrokers()[0]); err != nil {
				t.Fatal(err)
			}
			if created, want := n.controller.View().TopicByName(name) != nil, own == (op == kadm.DeleteConfig); created != want {
				t.Errorf("auto-create-topics=%v, step %d: created is %v", own, i, created)
			}
		}
	}
}
