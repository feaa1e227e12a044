package cluster

import (
	"context"

	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// CreateTopic creates a topic. With validateOnly it only checks whether it could, and returns the
// topic that it would create; the replica ids are still 0.
func (c *Controller) CreateTopic(ctx context.Context, s TopicSpec, validateOnly bool) (*Topic, error) {
	return c.createTopic(ctx, s, validateOnly, func(_ *View, planned *CreateTopic) (Command, error) { return planned, nil })
}

// createTopic is CreateTopic with the command that wrap makes of the planned one.
func (c *Controller) createTopic(ctx context.Context, s TopicSpec, validateOnly bool, wrap func(*View, *CreateTopic) (Command, error)) (*Topic, error) {
	var planned *CreateTopic
	var goal int16
	result, err := c.change(ctx, validateOnly, func(p planner) (cmd Command, err error) {
		if err = p.ready(); err != nil {
			return nil, err
		}
		if err = checkNotSetAside(p.v, s.Name); err != nil {
			return nil, err
		}
		if s.ReplicationFactor == -1 && s.Assignment == nil {
			goal = p.v.Settings().ReplicationFactor
		}
		if planned, err = p.createClientTopic(s); err != nil {
			return nil, err
		}
		return wrap(p.v, planned)
	})
	if err != nil {
		return nil, err
	}
	if validateOnly {
		return &Topic{ID: planned.ID, Name: planned.Name, Internal: planned.Internal, CreatedMs: planned.CreatedMs,
			Configs: planned.Configs, Partitions: unassigned(planned.Assignment)}, nil
	}
	t := result.(*Topic)
	if int(goal) > t.ReplicationFactor() {
		_, err = c.do(ctx, &SetGoals{[]Goal{{t.ID, int(goal)}}})
	}
	return t, err
}

// ready returns an error if the cluster has no identity yet, or is being restored.
func (p planner) ready() error {
	if p.v.identity.ClusterID == [16]byte{} || p.v.restoring {
		return ErrNotReady
	}
	return nil
}

func unassigned(assignment [][]int32) []Partition {
	out := make([]Partition, len(assignment))
	for i, nodes := range assignment {
		out[i] = Partition{Leader: NoLeader, LeaderEpoch: -1}
		for _, n := range nodes {
			out[i].Replicas = append(out[i].Replicas, Replica{Node: n})
		}
	}
	return out
}

// DeleteTopic deletes a topic. The brokers delete its files when they see the new view. Its
// Deletion in the view says which objects and tables still have to be deleted. ForgetDeletions ends
// that.
func (c *Controller) DeleteTopic(ctx context.Context, id record.TopicID) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) { return asCommand(p.deleteTopic(id)) })
	return err
}

// CreatePartitions increases the partitions of a topic to count. assignment has the brokers of the
// new ones, or is nil. With validateOnly nothing changes.
func (c *Controller) CreatePartitions(ctx context.Context, id record.TopicID, count int32, assignment [][]int32, validateOnly bool) (*Topic, error) {
	var checked *Topic // a later view may lack it
	result, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		checked = p.v.Topic(id)
		if err := p.v.CheckNotMirrored(id, "have more partitions than its source"); err != nil {
			return nil, err
		}
		cmd, err := p.createPartitions(id, count, assignment)
		if err != nil {
			return nil, err
		}
		return cmd, p.checkTransformTasks(cmd)
	})
	if err != nil {
		return nil, err
	}
	if validateOnly {
		return checked, nil
	}
	return result.(*Topic), nil
}

// AlterTopicConfigs applies ops to a topic's own properties, all or none.
func (c *Controller) AlterTopicConfigs(ctx context.Context, id record.TopicID, ops []ConfigOp, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		return asCommand(p.setTopicConfigs(id, func(own map[string]string) (map[string]string, error) { return p.topicOps(own, ops) }))
	})
	return err
}

// ReplaceTopicConfigs replaces all properties of a topic by props. Those of its policy stay unless
// props has them: many tools send only the properties that they know.
func (c *Controller) ReplaceTopicConfigs(ctx context.Context, id record.TopicID, props map[string]string, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		return asCommand(p.setTopicConfigs(id, func(own map[string]string) (map[string]string, error) {
			return topicconfig.KeepPolicy(own, props), nil
		}))
	})
	return err
}

// AlterBrokerConfigs applies ops to a broker's dynamic properties, or to those
// of all with ClusterDefault.
func (c *Controller) AlterBrokerConfigs(ctx context.Context, node int32, ops []ConfigOp, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		return asCommand(p.setBrokerConfigs(node, func(own map[string]string) (map[string]string, error) { return brokerOps(own, ops) }))
	})
	return err
}

// ReplaceBrokerConfigs replaces all dynamic properties of a broker by props.
func (c *Controller) ReplaceBrokerConfigs(ctx context.Context, node int32, props map[string]string, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		return asCommand(p.setBrokerConfigs(node, func(map[string]string) (map[string]string, error) {
			return topicconfig.Merge(nil, props), nil
		}))
	})
	return err
}

// asCommand prevents that a nil pointer becomes a Command that is not nil.
func asCommand[T Command](cmd T, err error) (Command, error) {
	if err != nil {
		return nil, err
	}
	return cmd, nil
}

// ForgetDeletions removes deletions whose cleanup is complete, and their KeptTables.
func (c *Controller) ForgetDeletions(ctx context.Context, topics []record.TopicID) error {
	// The deletions go last, so that the cleanup is repeated after a failure.
	for _, id := range topics {
		if c.View().keptTables[id] == nil {
			continue
		}
		if _, err := c.do(ctx, &ForgetKeptTable{Topic: id}); err != nil {
			return err
		}
	}
	_, err := c.do(ctx, &ForgetDeletions{Topics: topics})
	return err
}
