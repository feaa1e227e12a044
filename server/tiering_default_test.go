package server

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
)

// With a bucket, a new topic is tiered unless it says otherwise, and has the usual retention.
func TestNewTopicsAreTieredByDefault(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.AutoCreateTopics = true
	n, ctx := openNode(t, cfg), t.Context()
	for name, c := range map[string]struct {
		props  map[string]*string
		tiered bool
	}{
		"bare":       {nil, true},
		"compacted":  {map[string]*string{"cleanup.policy": new("compact")}, true},
		"table":      {map[string]*string{"tidewater.iceberg.mode": new("key_value")}, true},
		"local":      {map[string]*string{"remote.storage.enable": new("false")}, false},
		"alias":      {map[string]*string{"redpanda.remote.write": new("false")}, false},
		"impossible": {map[string]*string{"local.retention.ms": new("-1")}, false},
	} {
		if _, err := n.admin.CreateTopic(ctx, 1, 1, c.props, name); err != nil {
			t.Fatal(name, err)
		}
		if s := n.topicSettings(name); s.Tiered != c.tiered || name == "bare" && s.Retention != 7*24*time.Hour {
			t.Errorf("%s: tiered is %v, and retention %v", name, s.Tiered, s.Retention)
		}
	}
	use := kmsg.MetadataRequest{AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new("used")}}}
	if _, err := use.RequestWith(ctx, n.client.SeedBrokers()[0]); err != nil || !n.topicSettings("used").Tiered {
		t.Errorf("a topic that its first use created is not tiered: %v", err)
	}
}

// A tool that does not know the property can change a topic, and turns tiering neither on nor off.
func TestOmittedTieringStaysAsItIs(t *testing.T) {
	n, ctx := openNode(t, newWorld(t).config()), t.Context()
	for _, s := range []cluster.TopicSpec{
		{Name: "new"}, {Name: "forever", Configs: map[string]string{"retention.ms": "-1"}},
		{Name: "old", ID: [16]byte{1, 2, 3}}, // with an id it gets no default, like a topic of an earlier build
	} {
		s.Partitions, s.ReplicationFactor = 1, 1
		if _, err := n.topics.CreateTopic(ctx, s, false); err != nil {
			t.Fatal(err)
		}
		removed, err := n.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "remote.storage.enable"}}, s.Name)
		if err != nil || removed[0].Err != nil {
			t.Errorf("%s: %+v, %v", s.Name, removed, err)
		}
		replaced, err := n.admin.AlterTopicConfigsState(ctx, []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("1000")}}, s.Name)
		if want := map[string]error{"forever": kerr.InvalidConfig}[s.Name]; err != nil || !errors.Is(replaced[0].Err, want) {
			t.Errorf("%s: %+v, %v", s.Name, replaced, err)
		}
		if got := n.topicSettings(s.Name).Tiered; got != (s.Name != "old") {
			t.Errorf("%s: tiered is %v", s.Name, got)
		}
	}
}
