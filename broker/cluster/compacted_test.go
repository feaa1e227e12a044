package cluster

import (
	"strings"
	"testing"
)

// A tiered topic can be compacted from its feature level on, unless a coordinator owns it.
func TestWhichTieredTopicsCanBeCompacted(t *testing.T) {
	c, _, _ := cluster(t, 1)
	for _, x := range []struct {
		topic   string
		level   uint32
		refusal string
	}{
		{"t", LevelTieredCompaction, ""},
		{"t", LevelTieredCompaction - 1, "tidewater features raise"},
		{"__consumer_offsets", LevelTieredCompaction, "its coordinator keeps it short"},
	} {
		v := *c.View()
		v.featureLevel = x.level
		_, err := planner{cfg: &c.cfg, v: &v}.createTopic(TopicSpec{
			Name: x.topic, Partitions: 1, ReplicationFactor: 1, Configs: map[string]string{"remote.storage.enable": "true", "cleanup.policy": "compact"},
		})
		if (err == nil) != (x.refusal == "") || err != nil && !strings.Contains(err.Error(), x.refusal) {
			t.Errorf("%s at level %d: got %v, want %q", x.topic, x.level, err, x.refusal)
		}
	}
}
