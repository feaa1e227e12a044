package server

import (
	"context"
	"errors"
	"fmt"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/topics"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
	"tidewater/schema"
)

// topicsComponent creates, changes and deletes topics.
func (b *Broker) topicsComponent() Component {
	return Component{Name: "topics", Open: b.openTopics, Loops: func() []Loop { return []Loop{{"topics", b.topicFollower.Run}} },
		Problems: func() []admin.Source {
			return []admin.Source{admin.Timeless(admin.ProblemBucket, b.topicFollower.Problems)}
		}}
}

func (b *Broker) openTopics(context.Context) error {
	b.topics = &topics.Admin{Controller: b.controller, Groups: b.coordinators, ReadReplica: b.role.follows, ReadOnly: b.role.topicsRefusal}
	cfg := topics.Config{Controller: b.controller, Groups: b.coordinators, ReadOnly: b.role.readOnly, Log: b.log,
		Coordinators: []string{cluster.ConsumerOffsetsTopic, cluster.TransactionStateTopic, cluster.AuditLogTopic, cluster.TransformCodeTopic, schema.Topic}}
	if b.bucket != nil {
		cfg.Bucket = b.bucket
	}
	if b.tables != nil {
		cfg.Tables, b.topics.Final = b.tables, &b.tables.Final
	}
	b.topicFollower = topics.NewFollower(cfg)
	return nil
}

// coordinatorTopic returns the settings of a topic in which brokers store what they coordinate.
func (r *role) coordinatorTopic(name string) cluster.TopicSpec {
	spec := topics.ForCoordinators(r.tiered)
	spec.Name = name
	return spec
}

// createTopic creates a topic of the broker's own.
func (b *Broker) createTopic(ctx context.Context, spec cluster.TopicSpec) error {
	_, err := b.topics.CreateTopic(ctx, spec, false)
	return err
}

// ensureTopic is createTopic for a topic that may exist.
func (b *Broker) ensureTopic(ctx context.Context, spec cluster.TopicSpec) error {
	if err := b.createTopic(ctx, spec); err != nil && !errors.Is(err, cluster.ErrTopicExists) {
		return fmt.Errorf("create %s: %w", spec.Name, err)
	}
	return nil
}

// trafficComponent finds the busiest topics, for the metrics.
func (b *Broker) trafficComponent() Component {
	names := func() func(record.TopicID) string { return topics.NamesIn(b.controller.View()) }
	return Component{
		Name: "traffic",
		Loops: func() []Loop {
			return []Loop{periodic("topic traffic", traffic.UpdateEvery, func() { b.traffic.Update(names) })}
		},
		Metrics: func() metrics.Collector { return b.traffic.Metrics(names) },
	}
}
