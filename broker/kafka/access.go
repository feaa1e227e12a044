package kafka

import (
	"context"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// All authorization of Kafka requests goes through this file, except for groups
// (broker/coordinator/group). A handler calls r.need before it looks at what a request names. So an
// answer never reveals whether something exists that the client may not see. TestEveryAPIAsks finds
// handlers that forget it.

// access remembers the rights of a connection's client. Each of the two loops has its own, so a
// known answer needs neither a lock nor memory. When the ACLs change, it starts again.
type access struct {
	by      *auth.Authorizer // nil: everything is allowed
	who     *auth.Client     // the client whose rights are in decided
	rules   *auth.Rules      // the ACLs on which decided is based
	decided map[accessCheck]bool
	memory  memoryCharge // of decided
}

type accessCheck struct {
	operation auth.Operation
	kind      auth.ResourceType
	name      string
}

// A connection remembers up to decidedMax decisions. Each takes decidedBytes besides its name.
const decidedMax, decidedBytes = 1024, 64

// old reports whether the ACLs have changed since they were last used.
func (a *access) old() bool { return a != nil && a.by != nil && a.by.Rules() != a.rules }

func (a *access) may(who *auth.Client, o auth.Operation, kind auth.ResourceType, name string) bool {
	if a == nil || a.by == nil {
		return true
	}
	if rules := a.by.Rules(); rules != a.rules || who != a.who || len(a.decided) >= decidedMax {
		a.rules, a.who, a.decided = rules, who, map[accessCheck]bool{}
		a.memory.release()
	}
	q := accessCheck{o, kind, name}
	yes, known := a.decided[q]
	if !known {
		yes = a.by.Allows(a.rules, who, o, kind, name)
		if a.memory.tryGrow(a.memory.bytes + decidedBytes + len(name)) {
			a.decided[q] = yes
		}
	}
	return yes
}

// may reports whether the client may do o to a resource.
func (r *request) may(o auth.Operation, kind auth.ResourceType, name string) bool {
	switch {
	case auth.OfTransform(kind, name):
		// A transform's position changes only with its output. So other clients can only look at it, even
		// super users, and even without ACLs.
		if r.who.ForTransform || o != auth.Describe {
			return r.who.ForTransform
		}
	case kind == auth.Topic && name == cluster.TransformCodeTopic && r.who.ForTransform:
		return true
	}
	return r.access.may(r.who, o, kind, name)
}

// planned marks the context of a change to the cluster with its client, because part of each limit
// is reserved for administrators.
func (r *request) planned(ctx context.Context) context.Context {
	z := r.access.by
	if z == nil && r.who.Principal == auth.Anonymous || z.Administers(r.who) {
		return ctx
	}
	ctx = cluster.WithClient(cluster.ForUser(r.from.withClient(ctx), z != nil), r.from.counted.Load().client)
	return cluster.WithSettingsRights(ctx, r.needSettingsRights)
}

// need is like may, but returns the error for the client.
func (r *request) need(o auth.Operation, kind auth.ResourceType, name string) error {
	if r.may(o, kind, name) {
		return nil
	}
	if auth.OfTransform(kind, name) {
		return refuse(deniedCode(kind), fmt.Sprintf("%s %.250q belongs to a transform: use 'tidewater transform', or another name", kindName(kind), name))
	}
	return refuse(deniedCode(kind), fmt.Sprintf("%s is not authorized for %s on %s %.250q", r.who.Principal, kmsg.ACLOperation(o), kindName(kind), name))
}

// needByID is need for a topic that the request names by its id. The error does not reveal the
// name.
func (r *request) needByID(o auth.Operation, id record.TopicID, name string) error {
	if r.may(o, auth.Topic, name) {
		return nil
	}
	return refuse(deniedCode(auth.Topic), fmt.Sprintf("%s is not authorized for %s on the topic with ID %s", r.who.Principal, kmsg.ACLOperation(o), id))
}

// needCluster is need for the cluster itself.
func (r *request) needCluster(o auth.Operation) error {
	return r.need(o, auth.Cluster, auth.ClusterName)
}

// needIdempotence allows a producer id to every client that may write to some topic.
func (r *request) needIdempotence() error {
	if r.access != nil && r.access.by != nil && r.access.by.AllowsSome(r.access.by.Rules(), r.who, auth.Write, auth.Topic) {
		return nil
	}
	return r.needCluster(auth.IdempotentWrite)
}

// needCreate allows a client to create a topic if it may create any topic, or one with that name.
func (r *request) needCreate(topic string) error {
	if r.may(auth.Create, auth.Cluster, auth.ClusterName) {
		return nil
	}
	return r.need(auth.Create, auth.Topic, topic)
}

// clusterOperations returns what the client may do to the cluster, if the request asks for it; else
// "unknown".
func (r *request) clusterOperations(asked bool) int32 {
	switch {
	case !asked:
		return math.MinInt32
	case !r.may(auth.Describe, auth.Cluster, auth.ClusterName):
		return 0
	}
	return r.operations(auth.Cluster, auth.ClusterName)
}

// operations returns what the client may do to a resource, as the bits of Kafka's answers.
func (r *request) operations(kind auth.ResourceType, name string) int32 {
	if r.access == nil || r.access.by == nil {
		return auth.EveryOperation(kind)
	}
	return r.access.by.Operations(r.access.by.Rules(), r.who, kind, name)
}

func deniedCode(kind auth.ResourceType) *kerr.Error {
	switch kind {
	case auth.Topic:
		return kerr.TopicAuthorizationFailed
	case auth.Group:
		return kerr.GroupAuthorizationFailed
	case auth.TransactionalID:
		return kerr.TransactionalIDAuthorizationFailed
	case auth.DelegationToken, auth.User:
		return kerr.DelegationTokenAuthorizationFailed
	}
	return kerr.ClusterAuthorizationFailed
}

func kindName(kind auth.ResourceType) string {
	switch kind {
	case auth.Topic:
		return "topic"
	case auth.Group:
		return "group"
	case auth.TransactionalID:
		return "transactional id"
	case auth.DelegationToken:
		return "delegation token"
	case auth.User:
		return "user"
	}
	return "cluster"
}

// cutName shortens a name that is too long for a topic. It is still too long, but cheap to copy for
// each partition of a request.
func cutName[T string | []byte](name T) []byte {
	return []byte(name[:min(len(name), cluster.TopicNameBytesMax+1)])
}

// resolveFor finds a topic to which the client wants to do o. Without the right, the error is the
// same whether or not the topic exists. Ids are not secret.
func (s *Server) resolveFor(r *request, o auth.Operation, name []byte, id record.TopicID, byID bool) (topicRef, error) {
	name = cutName(name)
	t, err := s.resolve(name, id, byID)
	asked := t.name
	switch {
	case byID && err != nil:
		return t, err
	case byID:
		return t, r.needByID(o, id, t.name)
	case err != nil:
		asked = string(name)
	}
	if denied := r.need(o, auth.Topic, asked); denied != nil {
		return topicRef{}, denied
	}
	return t, err
}

// findFor is resolveFor and partition, for requests that name topics.
func (s *Server) findFor(r *request, o auth.Operation, topic string, partition int32) (Partition, error) {
	r.nextPartition()
	t, err := s.resolveFor(r, o, cutName(topic), record.TopicID{}, false)
	if err != nil {
		return nil, err
	}
	return s.partition(t, partition)
}
