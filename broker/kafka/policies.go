package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/policy"
	"tidewater/security/auth"
)

// Policies applies the policies of topics: *policies.Policies.
type Policies interface {
	// Apply returns the batch to store, or why it is refused. It may wait.
	Apply(ctx context.Context, t *cluster.Topic, r policy.Request) (record.Batch, error)
	// Hashes reports whether a topic has a mask that hashes.
	Hashes(t *cluster.Topic) bool
}

// applyPolicy replaces the records of a partition by those to store. It runs in the connection's
// reader, so the batches of a connection keep their order.
//
// A refused batch goes to the log, too, as a header. Only the log knows whether it has stored the
// batch before the policy changed.
func (p *producedPartition) applyPolicy(r *request, t *cluster.Topic, grown *memoryCharge) {
	s, sent := r.from.s, record.Batch(p.records)
	var stored record.Batch
	if p.replayed && r.needCluster(auth.Alter) != nil {
		p.refusal = refuse(kerr.ClusterAuthorizationFailed, fmt.Sprintf(
			"%s needs an ACL for the operation Alter on the cluster, because a replay keeps the hashes in the records of topic %s", r.who.Principal, t.Name))
	} else {
		stored, p.refusal = s.cfg.Policies.Apply(s.cutting, t,
			policy.Request{Batch: sent, Client: r.from.counted.Load().client, Replay: p.replayed, Access: r.schemaAccess(t.Name)})
	}
	// The request keeps the result until its answer. It must not wait for memory while it holds some.
	if grown.of = &r.from.memory.large; p.refusal == nil && len(stored) > 2*len(sent) && !grown.tryGrow(grown.bytes+len(stored)) {
		p.refusal = fmt.Errorf("%w: the masked batches take too much memory; send this one again", logio.ErrNotChecked)
	}
	if p.refusal != nil {
		// Some clients, such as franz-go, drop the message of the answer.
		s.lines.Warn(r.from.ip, "policy refused a batch", "user", r.who.Principal, "topic", p.topic, "error", p.refusal)
		stored, p.refusal = slices.Clone(sent[:record.HeaderBytes]), keepRefusal(p.refusal, grown)
	} else if &stored[0] != &sent[0] {
		p.sentBytes = len(sent)
	}
	// The batches of other partitions keep the request's buffer in memory.
	if p.records = stored; &stored[0] != &sent[0] {
		clear(sent)
	}
}

var errRefusedBriefly = fmt.Errorf("%w: the topic's policy refuses the batch, and memory is too short for the reason; send fewer batches at once to see it",
	logio.ErrInvalidRecord)

// keepRefusal counts the texts of a policy's refusal, which a request keeps until its answer. A
// batch of 100 bytes can get 100 KiB of them. It returns a shorter error if they take too much.
func keepRefusal(err error, grown *memoryCharge) error {
	refused, ok := errors.AsType[*logio.BatchError](err)
	if !ok || len(refused.Records) == 0 {
		return err
	}
	if grown.bytes > faultsBytesMax {
		refused = firstFault(refused)
	}
	if !grown.tryGrow(grown.bytes + len(refused.Error()) + faultListBytes(refused)) {
		return errRefusedBriefly
	}
	return refused
}

// schemaAccess returns what the policy of a topic may reveal to the client.
func (r *request) schemaAccess(topic string) policy.SchemaAccess {
	switch {
	case r.may(auth.Read, auth.Topic, schemasTopic):
		return policy.AllSchemas
	case r.may(auth.AlterConfigs, auth.Topic, topic), r.may(auth.Create, auth.Topic, topic), r.may(auth.Create, auth.Cluster, auth.ClusterName):
		return policy.TopicSchemas
	}
	return policy.HiddenNames
}

// needSettingsRights implements cluster.SettingsRights.
func (r *request) needSettingsRights(old, now *topicconfig.Settings) error {
	if how := now.Policy.Weakens(old.Policy); how != "" && r.needCluster(auth.Alter) != nil {
		return refuse(kerr.TopicAuthorizationFailed, fmt.Sprintf("%s needs an ACL for the operation Alter on the cluster, because the change %s",
			r.who.Principal, how))
	}
	return r.needTableRights(old, now)
}

// needToDeletePolicy refuses to delete a topic if the client may not remove its policy. The client,
// or the next producer, could create the topic again without one.
func (r *request) needToDeletePolicy(t *cluster.Topic) error {
	if t.Policy().Refuses() && r.needCluster(auth.Alter) != nil {
		return refuse(kerr.TopicAuthorizationFailed, fmt.Sprintf("%s needs an ACL for the operation Alter on the cluster, because topic %s has a policy",
			r.who.Principal, t.Name))
	}
	return nil
}
