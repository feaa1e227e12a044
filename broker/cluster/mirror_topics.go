package cluster

import "context"

// CreateMirror creates a mirror topic of a link, with the name and the copied properties of m. It
// never takes over a topic that exists. With validateOnly, the link need not be stored.
func (c *Controller) CreateMirror(ctx context.Context, l *Link, m Mirror, partitions int32, validateOnly bool) error {
	spec := TopicSpec{Name: m.Name, Partitions: partitions, ReplicationFactor: -1, Configs: m.Copied}
	_, err := c.createTopic(ctx, spec, validateOnly, func(v *View, topic *CreateTopic) (Command, error) {
		if v.links[l.Name].revision() != l.Revision {
			return nil, ErrLinkChanged
		}
		m.Topic, m.Link, m.State = topic.ID, l.Name, Mirroring
		return &CreateMirror{CreateTopic: *topic, Mirror: m, LinkRevision: l.Revision}, nil
	})
	return err
}

// SetMirrorConfigs is SetMirrors for one mirror, and replaces the properties of its topic in the
// same step. They must still be those of seen.
func (c *Controller) SetMirrorConfigs(ctx context.Context, m Mirror, seen *Topic, props map[string]string) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.mirrors[m.Topic].revision() != m.Revision || !sameProperties(p.v.Topic(m.Topic), seen) {
			return nil, ErrLinkChanged
		}
		configs, err := p.setTopicConfigs(m.Topic, func(map[string]string) (map[string]string, error) { return props, nil })
		return &SetMirrors{Mirrors: []Mirror{m}, Configs: configs}, err
	})
	return err
}

// GrowMirror increases the partitions of a mirror topic to count, if the mirror is still m.
func (c *Controller) GrowMirror(ctx context.Context, m *Mirror, count int32) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.mirrors[m.Topic].revision() != m.Revision {
			return nil, ErrLinkChanged
		}
		return asCommand(p.createPartitions(m.Topic, count, nil))
	})
	return err
}
