package cluster

import (
	"fmt"
	"testing"
	"time"

	"tidewater/internal/topicconfig"
)

// A large policy takes a millisecond to parse, and loops ask for the settings of all topics after
// each change of the metadata.
func TestPolicyIsNotParsedAgain(t *testing.T) {
	c, _, _ := cluster(t, 1)
	create := func(name string, props map[string]string) *Topic {
		made, err := c.CreateTopic(t.Context(), TopicSpec{Name: name, Partitions: 1, ReplicationFactor: 1, Configs: props}, false)
		if err != nil {
			t.Fatal(err)
		}
		return c.View().Topic(made.ID)
	}
	masks := ""
	for i := range topicconfig.MasksMax {
		masks += fmt.Sprintf("m%d: remove;", i)
	}
	masked := create("masked", map[string]string{topicconfig.PolicyMasks: masks})
	first := c.Settings(masked).Policy.Masks
	plain := create("plain", nil)
	if again := c.Settings(masked).Policy.Masks; &again[0] != &first[0] {
		t.Error("the creation of another topic has made the controller parse the policy again")
	}
	if err := c.RaiseConfigVersion(t.Context(), masked.ID, masked.ConfigVersion+1); err != nil {
		t.Fatal(err)
	}
	for _, version := range []*Topic{masked, c.View().Topic(masked.ID)} {
		if again := c.Settings(version).Policy.Masks; &again[0] != &first[0] {
			t.Error("a change that keeps the topic's properties has made the controller parse the policy again")
		}
	}
	if err := c.AlterTopicConfigs(t.Context(), masked.ID, []ConfigOp{{Name: "max.message.bytes", Value: "1000"}}, false); err != nil {
		t.Fatal(err)
	}
	masked = c.View().Topic(masked.ID)
	if now := c.Settings(masked); &now.Policy.Masks[0] != &first[0] || now.MaxMessageBytes != 1000 {
		t.Errorf("another property has made a second copy of the policy, or is missing: max.message.bytes is %d", now.MaxMessageBytes)
	}
	if with, without := testing.AllocsPerRun(3, func() { masked.OwnSettings() }), testing.AllocsPerRun(3, func() { plain.OwnSettings() }); with > without+20 {
		t.Errorf("OwnSettings allocates %v times with a policy, and %v without", with, without)
	}

	for i, node := range []int32{ClusterDefault, c.cfg.Node} {
		want := time.Duration(i+1) * time.Hour
		if err := c.AlterBrokerConfigs(t.Context(), node, []ConfigOp{{Name: "log.retention.ms", Value: fmt.Sprint(want.Milliseconds())}}, false); err != nil {
			t.Fatal(err)
		}
		if got := c.Settings(masked).Retention; got != want {
			t.Errorf("after a new default of %d: %v", node, got)
		}
	}
}
