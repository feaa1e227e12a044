package cluster

import (
	"maps"
	"sync"
	"time"

	"tidewater/internal/topicconfig"
)

// parsedSettings has the settings of the topics of one view. Several loops ask for those of every
// topic each second.
type parsedSettings struct {
	mu      sync.Mutex
	view    *View
	byTopic map[*Topic]topicconfig.Settings
}

// follow changes to another view. It keeps the settings that are the same there, because a large
// policy takes a millisecond to parse.
func (s *parsedSettings) follow(v *View, node int32) {
	if old := s.view; old == nil || old.brokerConfigs[ClusterDefault] != v.brokerConfigs[ClusterDefault] || old.brokerConfigs[node] != v.brokerConfigs[node] {
		s.byTopic = map[*Topic]topicconfig.Settings{}
	}
	maps.DeleteFunc(s.byTopic, func(t *Topic, _ topicconfig.Settings) bool { return v.Topic(t.ID) != t })
	s.view = v
}

// Settings returns the properties of a topic: its own, those of the cluster, and Kafka's defaults.
// Callers share the slices in the result, and must not change them.
func (c *Controller) Settings(t *Topic) topicconfig.Settings {
	p := c.plan()
	if p.v.Topic(t.ID) != t { // from another view, or a copy that may change
		return p.settings(t)
	}
	parsed := &c.parsed
	parsed.mu.Lock()
	defer parsed.mu.Unlock()
	if parsed.view != p.v {
		parsed.follow(p.v, c.cfg.Node)
	}
	s, known := parsed.byTopic[t]
	if !known {
		s = p.settings(t)
		parsed.byTopic[t] = s
	}
	return s
}

// noCatalogTargetLag limits the default target lag of tables if engines find them without the
// broker. The long default is right only if readers cause commits.
const noCatalogTargetLag = time.Minute

func (p planner) settings(t *Topic) topicconfig.Settings {
	s, _ := topicconfig.Parse(p.props(t.Configs)) // invalid ones fall back to defaults
	if p.cfg.NoCatalog && !s.Iceberg.TargetLagSet {
		s.Iceberg.TargetLag = min(s.Iceberg.TargetLag, noCatalogTargetLag)
	}
	return s
}
