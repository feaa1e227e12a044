package topics

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

const tieredProperty = "remote.storage.enable"

// leaderTimeout limits how long CreateTopic waits for the leaders of a new topic.
const leaderTimeout = 5 * time.Second

// Admin is the controller as the Kafka API uses it. A topic counts as created when it can be
// produced to. It counts as deleted when no group has an offset in it: groups know topics by name,
// and the name may be used again at once.
type Admin struct {
	*cluster.Controller
	Groups Groups
	Final  FinalCommit // nil without tables
	// Enforced waits until the leaders of a topic apply its newest policy. It may be nil.
	Enforced func(context.Context, record.TopicID) error
	// ReadReplica is set on a read replica: clients may not change the topics that it follows.
	ReadReplica bool
	// ReadOnly is why clients may not change any topic of this cluster, nil if they may.
	ReadOnly error
}

// Groups are the consumer groups of the cluster.
type Groups interface {
	// TopicDeleted removes the offsets that groups have in a deleted topic, as far as that is possible
	// now.
	TopicDeleted(ctx context.Context, topic string)
	// ForgetOffsets does the same, and fails if something is left.
	ForgetOffsets(ctx context.Context, topics []string) error
}

// FinalCommit runs a change of a topic after its table has committed the records that wait.
type FinalCommit interface {
	Delete(ctx context.Context, topic *cluster.Topic, do func() error) error
	Alter(ctx context.Context, topic *cluster.Topic, next *topicconfig.Settings, do func() error) error
}

// ForCoordinators returns the settings of __consumer_offsets, __transaction_state and _schemas.
// tiered stores them in the bucket, so that a restore brings them back. Nothing is removed by age:
// the coordinators keep the first two short (Partition.Shorten).
func ForCoordinators(tiered bool) cluster.TopicSpec {
	s := cluster.TopicSpec{Partitions: group.PartitionsDefault, ReplicationFactor: -1, Configs: map[string]string{
		"cleanup.policy": "delete", "retention.ms": "-1", "compression.type": "producer",
	}}
	if tiered {
		s.Configs[tieredProperty] = "true"
	}
	return s
}

// DeleteTopic deletes a topic and has groups forget it. If the process ends in
// between, the loop that follows deletions makes up for it.
func (a *Admin) DeleteTopic(ctx context.Context, id record.TopicID) error {
	if err := a.fixed(); err != nil {
		return err
	}
	t := a.View().Topic(id)
	remove := func() error {
		err := a.Controller.DeleteTopic(ctx, id)
		if err == nil && t != nil {
			a.Groups.TopicDeleted(ctx, t.Name)
		}
		return err
	}
	if t == nil || a.Final == nil {
		return remove()
	}
	return a.Final.Delete(ctx, t, remove)
}

// CreateTopic creates a topic and waits, for a bounded time, for its leaders.
func (a *Admin) CreateTopic(ctx context.Context, s cluster.TopicSpec, validateOnly bool) (*cluster.Topic, error) {
	if err := a.fixed(); err != nil && !cluster.InternalTopic(s.Name) {
		return nil, err
	}
	t, err := a.Controller.CreateTopic(ctx, s, validateOnly)
	if err == nil && !validateOnly {
		wait, stop := context.WithTimeout(ctx, leaderTimeout)
		defer stop()
		_ = waitLeaders(wait, a.Controller, t.ID) // clients ask again for leaders that are late
	}
	return t, err
}

// waitLeaders blocks until each partition of a topic has a leader in the view, or the context
// ends. After that, a client that has created the topic can produce to it.
func waitLeaders(ctx context.Context, c *cluster.Controller, id record.TopicID) error {
	_, err := c.WaitView(ctx, func(v *cluster.View) bool {
		t := v.Topic(id)
		return t == nil || !slices.ContainsFunc(t.Partitions, func(p cluster.Partition) bool { return p.Leader == cluster.NoLeader })
	})
	return err
}

// CreatePartitions adds partitions to a topic. On a read replica nobody would
// ever lead them, and they could not be taken back.
func (a *Admin) CreatePartitions(ctx context.Context, id record.TopicID, count int32, assignment [][]int32, validateOnly bool) (*cluster.Topic, error) {
	if err := a.fixedTopic(id); err != nil {
		return nil, err
	}
	return a.Controller.CreatePartitions(ctx, id, count, assignment, validateOnly)
}

// AlterTopicConfigs changes a topic's properties. Those of a followed topic
// have an effect on the source only.
func (a *Admin) AlterTopicConfigs(ctx context.Context, id record.TopicID, ops []cluster.ConfigOp, validateOnly bool) error {
	if err := a.fixedTopic(id); err != nil {
		return err
	}
	if a.isInternal(id, cluster.TransformCodeTopic) {
		return errCodeProtected
	}
	for _, op := range ops {
		if err := auditlog.CheckChange(op); err != nil && a.isInternal(id, cluster.AuditLogTopic) {
			return err
		}
	}
	err := a.alter(ctx, id, validateOnly, func(own map[string]string) map[string]string { return applied(own, ops) },
		func(validateOnly bool) error { return a.Controller.AlterTopicConfigs(ctx, id, ops, validateOnly) })
	if err != nil || validateOnly {
		return err
	}
	return a.awaitPolicy(ctx, id, slices.ContainsFunc(ops, func(op cluster.ConfigOp) bool { return topicconfig.IsPolicy(op.Name) }))
}

// awaitPolicy ends a request that names a property of a policy. It also waits if nothing has
// changed, because a client repeats a request that has timed out.
func (a *Admin) awaitPolicy(ctx context.Context, id record.TopicID, named bool) error {
	if !named || a.Enforced == nil {
		return nil
	}
	return a.Enforced(ctx, id)
}

// applied returns a topic's own properties after valid ops. It leaves out changes of lists, because
// no property of a table is one.
func applied(own map[string]string, ops []cluster.ConfigOp) map[string]string {
	next := topicconfig.Merge(nil, own)
	for _, op := range ops {
		switch d, _ := topicconfig.Lookup(op.Name); op.Kind {
		case cluster.ConfigSet:
			next[d.Name] = op.Value
		case cluster.ConfigDelete:
			delete(next, d.Name)
		}
	}
	return next
}

// alter runs a change of a topic's properties, for which its table may have to commit first. next
// returns the topic's own properties after the change.
func (a *Admin) alter(ctx context.Context, id record.TopicID, validateOnly bool,
	next func(own map[string]string) map[string]string, change func(validateOnly bool) error,
) error {
	if validateOnly || a.Final == nil {
		return change(validateOnly)
	}
	// An invalid change causes no commit. The check also brings this broker's view up to date.
	if err := change(true); err != nil {
		return err
	}
	t := a.View().Topic(id)
	if t == nil {
		return change(false)
	}
	own, _ := topicconfig.Normalize(next(t.Configs))
	settings, _ := topicconfig.Parse(a.TopicProperties(own))
	return a.Final.Alter(ctx, t, &settings, func() error { return change(false) })
}

// ReplaceTopicConfigs is AlterTopicConfigs for the older request.
func (a *Admin) ReplaceTopicConfigs(ctx context.Context, id record.TopicID, props map[string]string, validateOnly bool) error {
	if err := a.fixedTopic(id); err != nil {
		return err
	}
	if a.isInternal(id, cluster.TransformCodeTopic) {
		return errCodeProtected
	}
	if a.isInternal(id, cluster.AuditLogTopic) { // the properties that the request omits would get their defaults
		return auditlog.ErrProtected
	}
	err := a.alter(ctx, id, validateOnly, func(map[string]string) map[string]string { return props },
		func(validateOnly bool) error { return a.Controller.ReplaceTopicConfigs(ctx, id, props, validateOnly) })
	if err != nil || validateOnly {
		return err
	}
	return a.awaitPolicy(ctx, id, slices.ContainsFunc(slices.Collect(maps.Keys(props)), topicconfig.IsPolicy))
}

var errCodeProtected = fmt.Errorf("%w: the properties of %s cannot change, because transforms need its records",
	cluster.ErrPolicy, cluster.TransformCodeTopic)

func (a *Admin) isInternal(id record.TopicID, name string) bool {
	t := a.View().Topic(id)
	return t != nil && t.Internal && t.Name == name
}

// fixed is why topics cannot be created or deleted here, nil if they can.
func (a *Admin) fixed() error {
	if a.ReadOnly == nil && a.ReadReplica {
		return errReadReplica
	}
	return a.ReadOnly
}

// fixedTopic is why a topic cannot be changed here, nil if it can.
func (a *Admin) fixedTopic(id record.TopicID) error {
	if a.ReadOnly != nil {
		return a.ReadOnly
	}
	if t := a.View().Topic(id); t != nil && a.Settings(t).ReadReplica != "" {
		return errReadReplica
	}
	return nil
}

// errReadReplica: a read replica has the topics of its source, as they are
// there.
var errReadReplica = fmt.Errorf("%w: this is a read replica: create, change and delete topics on the source cluster", cluster.ErrPolicy)
