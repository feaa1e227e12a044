package server

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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
