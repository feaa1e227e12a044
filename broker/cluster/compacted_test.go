package cluster

import (
	"strings"
	"testing"
)

// A tiered topic can be compacted, unless a coordinator owns it.
func TestWhichTieredTopicsCanBeCompacted(t *testing.T) {
	c, _, _ := cluster(t, 1)
	for _, x := range []struct {
		topic   string
		refusal string
	}{
		{"t", ""},
		{"__consumer_offsets", "its coordinator keeps it short"},
	} {
		_, err := planner{cfg: &c.cfg, v: c.View()}.createTopic(TopicSpec{
			Name: x.topic, Partitions: 1, ReplicationFactor: 1, Configs: map[string]string{"remote.storage.enable": "true", "cleanup.policy": "compact"},
		})
		if (err == nil) != (x.refusal == "") || err != nil && !strings.Contains(err.Error(), x.refusal) {
			t.Errorf("%s: got %v, want %q", x.topic, err, x.refusal)
		}
	}
}
