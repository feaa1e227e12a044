package cluster

import (
	"maps"
	"sync"
	"time"

	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// parsedSettings has the settings of the topics of one view. Several loops ask for those of every
// topic each second.
type parsedSettings struct {
	mu      sync.Mutex
	view    *View
	byTopic map[record.TopicID]*parsedTopic
}

// parsedTopic has the settings of all versions of a topic that have the same properties.
type parsedTopic struct {
	of       *Topic // the newest such version; nil if the properties have changed since
	settings topicconfig.Settings
}

// sameProperties reports whether now exists and has the properties of t.
func sameProperties(now, t *Topic) bool {
	return now == t || now != nil && maps.Equal(now.Configs, t.Configs)
}

// follow changes to another view. It keeps the settings that are the same there, because a large
// policy takes a millisecond to parse.
func (s *parsedSettings) follow(v *View, node int32) {
	if old := s.view; old == nil || old.brokerConfigs[ClusterDefault] != v.brokerConfigs[ClusterDefault] || old.brokerConfigs[node] != v.brokerConfigs[node] {
		s.byTopic = map[record.TopicID]*parsedTopic{}
	}
	for id, known := range s.byTopic {
		switch t := v.Topic(id); {
		case t == nil:
			delete(s.byTopic, id)
		case known.of != nil && sameProperties(t, known.of):
			known.of = t
		default:
			known.of = nil
		}
	}
	s.view = v
}

// Settings returns the properties of a topic: its own, those of the cluster, and Kafka's defaults.
// Callers share the slices in the result, and must not change them.
func (c *Controller) Settings(t *Topic) topicconfig.Settings {
	p := c.plan()
	current := p.v.Topic(t.ID)
	if !sameProperties(current, t) {
		return p.settings(t)
	}
	parsed := &c.parsed
	parsed.mu.Lock()
	defer parsed.mu.Unlock()
	if parsed.view != p.v {
		parsed.follow(p.v, c.cfg.Node)
	}
	if known := parsed.byTopic[t.ID]; known == nil || known.of == nil {
		settings := p.settings(current)
		if known != nil && known.settings.Policy.Equal(settings.Policy) {
			settings.Policy = known.settings.Policy // the compiled policy keeps that copy
		}
		parsed.byTopic[t.ID] = &parsedTopic{of: current, settings: settings}
	}
	return parsed.byTopic[t.ID].settings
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
