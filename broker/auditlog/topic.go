package auditlog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// The topic keeps events for retentionDefault. Administrators can change that, but not to less than
// retentionMin: the event of that change must not vanish with the others.
const retentionDefault, retentionMin = 90 * 24 * time.Hour, 7 * 24 * time.Hour

// Topic appends events to the one partition of cluster.AuditLogTopic, on whichever broker leads it.
// Its functions must be safe for concurrent use.
type Topic struct {
	Node int32
	// Tiered stores a new topic in the bucket.
	Tiered bool
	View   func() *cluster.View
	Create func(context.Context, cluster.TopicSpec) error
	// Leader returns the broker that leads the topic's partition, or cluster.NoLeader.
	Leader func(*cluster.Topic) int32
	// Append appends to a replica on this broker, and returns an error if there is none.
	Append  func(record.PartitionID, logio.AppendRequest) error
	Network rpc.Network // nil in a cluster of one
}

// spec returns the settings of a new topic. It sets all properties by which a default of the
// cluster could remove events or stop the writes.
func (t *Topic) spec() cluster.TopicSpec {
	return cluster.TopicSpec{Name: cluster.AuditLogTopic, Partitions: 1, ReplicationFactor: -1, Configs: map[string]string{
		"cleanup.policy": "delete", "retention.ms": strconv.FormatInt(retentionDefault.Milliseconds(), 10), "retention.bytes": "-1",
		"local.retention.ms": "-2", "local.retention.bytes": "-2", "min.insync.replicas": "1", "compression.type": "producer",
		"remote.storage.enable": strconv.FormatBool(t.Tiered),
	}}
}

// CheckChange returns an error that wraps cluster.ErrPolicy unless clients may make a change to a
// property of the topic.
func CheckChange(op cluster.ConfigOp) error {
	if op.Kind == cluster.ConfigSet {
		switch op.Name {
		case "retention.ms":
			if ms, err := strconv.ParseInt(op.Value, 10, 64); err == nil && (ms == -1 || ms >= retentionMin.Milliseconds()) {
				return nil
			}
		case "local.retention.ms", "local.retention.bytes": // these remove only what the bucket has
			return nil
		case "remote.storage.enable":
			if topicconfig.BoolText(op.Value) == "true" {
				return nil
			}
		}
	}
	return ErrProtected
}

// ErrProtected is the error for a change to the topic's properties that could remove events.
var ErrProtected = fmt.Errorf("%w: in %s you can only set retention.ms (-1, or at least %d), local.retention.ms, "+
	"local.retention.bytes and remote.storage.enable=true, with IncrementalAlterConfigs",
	cluster.ErrPolicy, cluster.AuditLogTopic, retentionMin.Milliseconds())

// Write implements Config.Write. It creates the topic if there is none.
func (t *Topic) Write(ctx context.Context, events []string) error {
	if t.View().TopicByName(cluster.AuditLogTopic) == nil {
		if err := t.Create(ctx, t.spec()); err != nil && !errors.Is(err, cluster.ErrTopicExists) {
			return fmt.Errorf("create %s: %w", cluster.AuditLogTopic, err)
		}
	}
	topic, err := t.find()
	if err != nil {
		return err
	}
	switch leader := t.Leader(topic); {
	case leader == t.Node || t.Network == nil:
		_, err = t.Answer(ctx, t.Node, events)
	case leader == cluster.NoLeader:
		err = fmt.Errorf("%s has no leader", cluster.AuditLogTopic)
	default:
		if _, err = rpc.Audit.Ask(ctx, t.Network, leader, events); err != nil {
			err = fmt.Errorf("send to broker %d, which leads %s: %w", leader, cluster.AuditLogTopic, err)
		}
	}
	return err
}

// find returns the topic. A client may have created one of that name before the name was reserved.
// Clients can write to that one, so it must not pass for the audit log.
func (t *Topic) find() (*cluster.Topic, error) {
	topic := t.View().TopicByName(cluster.AuditLogTopic)
	switch {
	case topic == nil:
		return nil, fmt.Errorf("%w: %s", cluster.ErrUnknownTopic, cluster.AuditLogTopic)
	case !topic.Internal || topic.Followed():
		return nil, fmt.Errorf("an ordinary topic has the name %s; delete that topic", cluster.AuditLogTopic)
	}
	return topic, nil
}

// Answer answers rpc.Audit. It returns when the events are committed.
func (t *Topic) Answer(ctx context.Context, _ int32, events []string) (rpc.None, error) {
	topic, err := t.find()
	if err != nil {
		return rpc.None{}, err
	}
	// Records get the time of the append, so that retention does not shorten the life of late events.
	var b record.Builder
	for _, e := range events {
		b.Add(time.Now().UnixMilli(), nil, []byte(e))
	}
	batch, err := b.Build(0)
	if err != nil {
		return rpc.None{}, err
	}
	done := make(chan error, 1)
	err = t.Append(record.PartitionID{Topic: topic.ID}, logio.AppendRequest{
		Batch: batch, Acks: logio.AcksAll, Internal: true, Done: func(r logio.AppendResult) { done <- r.Err },
	})
	if err == nil {
		select {
		case err = <-done:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err != nil {
		err = fmt.Errorf("append to %s: %w", cluster.AuditLogTopic, err)
	}
	return rpc.None{}, err
}
