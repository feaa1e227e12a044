package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
)

// Without a bucket, no topic becomes tiered. One that is tiered already works, and is a problem
// until the operator follows the remedy.
func TestTieredTopicNeedsABucket(t *testing.T) {
	t.Parallel()
	n, ctx := openNode(t, testConfig(t.TempDir())), t.Context()
	for _, name := range []string{"remote.storage.enable", "redpanda.remote.write"} {
		made, _ := n.admin.CreateTopic(ctx, 1, 1, map[string]*string{name: new("true")}, "new")
		if !errors.Is(made.Err, kerr.InvalidConfig) || !strings.Contains(made.ErrMessage, "has no bucket") {
			t.Errorf("create with %s: %+v", name, made)
		}
	}
	n.topic("plain", 1, nil)
	on := []kadm.AlterConfig{{Name: "remote.storage.enable", Value: new("true")}}
	changed, changeErr := n.admin.AlterTopicConfigs(ctx, on, "plain")
	replaced, replaceErr := n.admin.AlterTopicConfigsState(ctx, on, "plain")
	if errors.Join(changeErr, replaceErr) != nil || !errors.Is(changed[0].Err, kerr.InvalidConfig) || !errors.Is(replaced[0].Err, kerr.InvalidConfig) {
		t.Errorf("alter: %+v, %v; replace: %+v, %v", changed, changeErr, replaced, replaceErr)
	}

	// A topic that brings its id skips the check, like one that a broker with a bucket has created.
	if _, err := n.topics.CreateTopic(ctx, cluster.TopicSpec{ID: [16]byte{1, 2, 3}, Name: "old", Partitions: 1, ReplicationFactor: 1,
		Configs: map[string]string{"remote.storage.enable": "true", "tidewater.iceberg.mode": "key_value"}}, false); err != nil {
		t.Fatal(err)
	}
	n.setProps("old", map[string]string{"retention.ms": "-1"})
	n.fill("old", 0, 0, 3)
	if values, err := n.read("old", 0, 0); err != nil || len(values) != 3 {
		t.Errorf("the topic has %q: %v", values, err)
	}
	if found := n.problemsOfKind(admin.ProblemBucket); len(found) != 1 || !strings.Contains(found[0].Cause, "topic old is tiered") {
		t.Errorf("problems: %+v", found)
	}
	n.setProps("old", map[string]string{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true", "tidewater.iceberg.mode": "disabled"})
	if found := n.problemsOfKind(admin.ProblemBucket); len(found) != 0 {
		t.Errorf("problems after the remedy: %+v", found)
	}
}
