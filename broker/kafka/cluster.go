package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/security/quota"
)

// View is the cluster at one moment: *cluster.View. What it returns is shared, and must not be
// changed.
type View interface {
	Identity() cluster.Identity
	TopicByName(name string) *cluster.Topic // nil if there is none
	Topic(id record.TopicID) *cluster.Topic // nil if there is none
	Topics() []*cluster.Topic               // by name
	Brokers() []*cluster.Broker             // by id
	BrokerConfigs(node int32) map[string]string
	ResourceConfigs(r cluster.Resource) map[string]string // of a group or of client metrics
	Resources(k cluster.ResourceKind) []string            // by name
	Rules() *auth.Rules                                   // the ACLs
	Credential(user string, m auth.Mechanism) (auth.Credential, bool)
	Credentials() []*cluster.UserCredential // by name
	Quotas() *quota.Table                   // of clients, nil for none
	Delegations(fn func(*auth.Delegation))  // also expired ones
	FeatureLevel() uint32                   // 0 while the cluster is being founded
	Applied() record.Index                  // increases with each change
}

// TopicAdmin changes topics: *cluster.Controller. A method returns when its change is committed and
// this broker has applied it.
type TopicAdmin interface {
	CreateTopic(ctx context.Context, s cluster.TopicSpec, validateOnly bool) (*cluster.Topic, error)
	DeleteTopic(ctx context.Context, id record.TopicID) error
	CreatePartitions(ctx context.Context, id record.TopicID, count int32, assignment [][]int32, validateOnly bool) (*cluster.Topic, error)
	AllocateProducerIDs(ctx context.Context, n int64) (first int64, err error)
}

// ConfigAdmin changes the properties of topics and brokers: *cluster.Controller.
type ConfigAdmin interface {
	AlterTopicConfigs(ctx context.Context, id record.TopicID, ops []cluster.ConfigOp, validateOnly bool) error
	ReplaceTopicConfigs(ctx context.Context, id record.TopicID, props map[string]string, validateOnly bool) error
	AlterBrokerConfigs(ctx context.Context, node int32, ops []cluster.ConfigOp, validateOnly bool) error
	ReplaceBrokerConfigs(ctx context.Context, node int32, props map[string]string, validateOnly bool) error
}

// ResourceAdmin changes the properties of groups and client metrics:
// *cluster.Controller.
type ResourceAdmin interface {
	AlterResourceConfigs(ctx context.Context, r cluster.Resource, ops []cluster.ConfigOp, finish func(map[string]string) error, validateOnly bool) error
	ReplaceResourceConfigs(ctx context.Context, r cluster.Resource, props map[string]string, validateOnly bool) error
}

// Mover changes where replicas and leaders are: *cluster.Controller.
type Mover interface {
	// AlterReassignments starts and cancels moves. Each has an error of its own.
	AlterReassignments(ctx context.Context, rs []cluster.Reassignment) ([]error, error)
	// ElectLeaders transfers leadership to the preferred replicas; nil stands for all partitions. Each
	// returned partition has an error.
	ElectLeaders(ctx context.Context, ids []record.PartitionID) ([]record.PartitionID, []error)
	UnregisterBroker(ctx context.Context, node int32) error
	// Quorum is the controller's own group, as its leader sees it.
	Quorum(ctx context.Context) (cluster.Quorum, error)
	// SetFeatureLevel raises the feature level of the cluster.
	SetFeatureLevel(ctx context.Context, level uint32, validateOnly bool) error
}

// SecurityAdmin changes users, ACLs and quotas: *cluster.Controller.
type SecurityAdmin interface {
	AlterCredentials(ctx context.Context, set, remove []*cluster.UserCredential) error
	AlterACLs(ctx context.Context, add, remove []auth.ACL) error
	AlterQuotas(ctx context.Context, changes []cluster.QuotaChange, validateOnly bool) error
}

// Delegator creates and changes delegation tokens: *cluster.Controller.
type Delegator interface {
	Delegate(ctx context.Context, t auth.Delegation, lifetime time.Duration) (*auth.Delegation, error)
	Renew(ctx context.Context, secret []byte, by auth.Principal, period time.Duration) (expiresMs int64, err error)
	Expire(ctx context.Context, secret []byte, by auth.Principal, after time.Duration) (expiresMs int64, err error)
}

// Cluster is the controller's client side.
type Cluster interface {
	SecurityAdmin
	Delegator
	TopicAdmin
	ConfigAdmin
	ResourceAdmin
	Mover
}

// Groups answers the group requests (kmsg types, version set): *group.Coordinator.
type Groups interface {
	Do(ctx context.Context, cl group.Client, req kmsg.Request) (kmsg.Response, error)
	// CommitTransactional answers a TxnOffsetCommit. The caller has verified that the group's partition
	// is in the transaction; guard proves it.
	CommitTransactional(ctx context.Context, cl group.Client, req *kmsg.TxnOffsetCommitRequest, guard logio.Guard) (kmsg.Response, error)
}

// Transactions is the transaction coordinator of this broker, and connects to those of other
// brokers.
type Transactions interface {
	// Do answers a client's InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn,
	// DescribeTransactions or txn.ListRequest, for the transactional ids that this broker coordinates.
	Do(ctx context.Context, from fair.Client, req kmsg.Request) (kmsg.Response, error)
	// VerifyPartitions sends an AddPartitionsToTxn (v4 and later) for one transaction to its
	// coordinator, on this broker or another one.
	VerifyPartitions(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) (*kmsg.AddPartitionsToTxnResponse, error)
	// EndHere ends a producer's transaction in a partition that this broker leads. It calls done when
	// the marker is committed.
	EndHere(topic string, partition int32, m logio.Marker, done func(error))
}

// Partitions finds the logs of this broker.
type Partitions interface {
	// Partition returns logio.ErrUnknownPartition or logio.ErrNotLeader if this broker cannot serve the
	// log.
	Partition(id record.PartitionID) (Partition, error)
	// Leader returns the leader as the replica on this broker knows it. node is -1 if there is none, or
	// if the replica does not know it.
	Leader(id record.PartitionID) (node int32, epoch record.LeaderEpoch)
	// InStep reports whether the replica on another broker keeps up with the leader on this one, as far
	// as the leader knows.
	InStep(id record.PartitionID, node int32) bool
}

var (
	_ View    = (*cluster.View)(nil)
	_ Cluster = (*cluster.Controller)(nil)
	_ Groups  = (*group.Coordinator)(nil)
)

// clusterCode maps the controller's errors to Kafka's codes.
func clusterCode(err error) *kerr.Error {
	for _, line := range [...]struct {
		err  error
		code *kerr.Error
	}{
		{cluster.ErrTopicExists, kerr.TopicAlreadyExists},
		{cluster.ErrUnknownTopic, kerr.UnknownTopicOrPartition},
		{cluster.ErrInvalidTopicName, kerr.InvalidTopicException},
		{cluster.ErrInvalidPartitions, kerr.InvalidPartitions},
		{cluster.ErrInvalidReplicationFactor, kerr.InvalidReplicationFactor},
		{cluster.ErrInvalidAssignment, kerr.InvalidReplicaAssignment},
		{cluster.ErrInvalidRequest, kerr.InvalidRequest},
		{cluster.ErrInvalidConfig, kerr.InvalidConfig},
		{cluster.ErrPolicy, kerr.PolicyViolation},
		{cluster.ErrUnknownBroker, kerr.InvalidRequest},
		{cluster.ErrMoving, kerr.ReassignmentInProgress},
		{cluster.ErrNotMoving, kerr.NoReassignmentInProgress},
		{cluster.ErrElectionNotNeeded, kerr.ElectionNotNeeded},
		{cluster.ErrPreferredNotAvailable, kerr.PreferredLeaderNotAvailable},
		{cluster.ErrFeatureLevel, kerr.InvalidUpdateVersion},
		{auth.ErrInvalidACL, kerr.InvalidRequest},
		{cluster.ErrNoDelegation, kerr.DelegationTokenAuthDisabled},
		{cluster.ErrUnknownDelegation, kerr.DelegationTokenNotFound},
		{cluster.ErrDelegationExpired, kerr.DelegationTokenExpired},
		{cluster.ErrForeignDelegation, kerr.DelegationTokenOwnerMismatch},
		{quota.ErrInvalid, kerr.InvalidRequest},
		{cluster.ErrNotController, kerr.NotController},
		// The client checks again. A repeated CreateTopics then finds the topic.
		{cluster.ErrUnknownOutcome, kerr.RequestTimedOut},
		{cluster.ErrNotReady, kerr.NotController},
		{cluster.ErrClosed, kerr.NotController},
		{cluster.ErrConflict, kerr.RequestTimedOut},
	} {
		if errors.Is(err, line.err) {
			return line.code
		}
	}
	return nil
}

// topicRef is what Produce and Fetch need to know about a topic.
type topicRef struct {
	id         record.TopicID
	name       string
	partitions []cluster.Partition
	internal   bool
	whole      *cluster.Topic
}

// resolve finds a topic by its name, or by its id in versions that have ids.
func (s *Server) resolve(name []byte, id record.TopicID, byID bool) (topicRef, error) {
	view := s.cfg.View()
	var t *cluster.Topic
	if byID {
		t = view.Topic(id)
	} else {
		t = view.TopicByName(string(name))
	}
	switch {
	case t == nil && byID:
		return topicRef{}, refuse(kerr.UnknownTopicID, fmt.Sprintf("no topic has the ID %s", id))
	case t == nil:
		return topicRef{}, refuse(kerr.UnknownTopicOrPartition, fmt.Sprintf("unknown topic %.250q", name))
	}
	return topicRef{t.ID, t.Name, t.Partitions, t.Internal, t}, nil
}

// partition returns the log of a partition.
func (s *Server) partition(t topicRef, partition int32) (Partition, error) {
	if partition < 0 || int(partition) >= len(t.partitions) {
		// A waiting request can keep a thousand of these errors, and its answer names the topic.
		return nil, fmt.Errorf("%w: the topic has %d partitions", logio.ErrUnknownPartition, len(t.partitions))
	}
	return s.cfg.Partitions.Partition(record.PartitionID{Topic: t.id, Partition: partition})
}

// clusterID returns the id in Kafka's form: 22 characters of base64.
func (s *Server) clusterID() string {
	return record.TopicID(s.cfg.View().Identity().ClusterID).String()
}

// controllerID returns the broker to which clients send administrative requests. If the leader of
// the controller is not known, the answering broker names itself. It will answer NOT_CONTROLLER,
// and the client asks again.
func (s *Server) controllerID() int32 {
	if s.cfg.ControllerID != nil {
		if id := s.cfg.ControllerID(); id >= 0 {
			return id
		}
	}
	return s.cfg.NodeID
}
