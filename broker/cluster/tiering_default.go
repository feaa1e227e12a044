package cluster

import "tidewater/internal/topicconfig"

const tieredProperty = "remote.storage.enable"

// withTiering returns props with tiering on, or nil if they decide that themselves.
func withTiering(props map[string]string) map[string]string {
	for name := range props {
		if d, _ := topicconfig.Lookup(name); d.Name == tieredProperty {
			return nil
		}
	}
	return topicconfig.Merge(props, map[string]string{tieredProperty: "true"})
}

// createTieredByDefault is createTopic with Config.TierNewTopics. The topic stores the property as
// its own, so that older topics stay as they are, and readers of the bucket need no default.
func (p planner) createTieredByDefault(s TopicSpec) (*CreateTopic, error) {
	tiered := s
	if tiered.Configs = withTiering(s.Configs); !p.cfg.TierNewTopics || tiered.Configs == nil || !s.ID.IsZero() {
		return p.createTopic(s)
	}
	cmd, err := p.createTopic(tiered)
	if err == nil {
		return cmd, nil
	}
	// The default never makes a creation fail. The cluster's status names such a topic.
	if local, localErr := p.createTopic(s); localErr == nil {
		return local, nil
	}
	return nil, err
}

// keepTiering returns next, the properties that replace those of t, with tiering still on if they
// omit it. Tools such as MirrorMaker remove each property that they have not set themselves.
func (p planner) keepTiering(t *Topic, next map[string]string) map[string]string {
	kept, old := withTiering(next), t.OwnSettings()
	if !p.cfg.TierNewTopics || kept == nil || !old.Tiered {
		return next
	}
	// If such a tool would also remove a table or an unlimited retention, CheckChange refuses it.
	if old.Iceberg.On() && next[topicconfig.TableMode] == "" || old.Retention == topicconfig.Unlimited && next["retention.ms"] == "" {
		return next
	}
	return kept
}
