package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

const (
	// checkpointEvery is how often Run syncs the store.
	checkpointEvery = time.Second
	// plannedMovesMax limits all current moves, and balanceMovesMax those that only balance the load.
	plannedMovesMax = 32
	balanceMovesMax = 4
)

// Raft is the controller's group on this broker: multiraft, or a simulated one.
type Raft interface {
	// Do runs task on the loop that calls the controller's machine. If it returns an error, the task
	// never runs.
	Do(task func(Proposer)) error
}

// Proposer is the group, as a task in Raft.Do uses it.
type Proposer interface {
	// Leading returns the term. ok is true if this replica leads and is ready.
	Leading() (term uint64, ok bool)
	// Propose appends data to the log, and has called machine.Append when it returns. If it returns an
	// error, nothing was appended.
	Propose(data []byte) (record.Index, error)
	// ReadIndex confirms with a majority that this replica leads. Then it calls done, after everything
	// that had been committed is applied.
	ReadIndex(done func(record.Index, error))
	// Members returns the members of the group, and Change proposes others. Only the leader can use
	// them.
	Members() Members
	Change(cc raftpb.ConfChangeV2) error
	// Transfer transfers the leadership to another replica.
	Transfer(to uint64)
	// Release reports that the controller's store durably has everything up to at, so the log may drop
	// these entries.
	Release(at record.Index, term uint64)
}

// Members are the members of a Raft group, as its leader sees them.
type Members struct {
	// Voters are those of the current configuration. In a joint configuration, Outgoing are the voters
	// of the old one. Learners have no vote.
	Voters   []uint64           `cbor:"1,keyasint,omitempty"`
	Outgoing []uint64           `cbor:"2,keyasint,omitempty"`
	Learners []uint64           `cbor:"3,keyasint,omitempty"`
	Replicas []multiraft.Member `cbor:"4,keyasint,omitempty"` // and their progress
}

// Config configures a Controller. Zero fields get the defaults in parentheses.
type Config struct {
	Node int32
	// Membership is this broker's place in the controller's group; the zero value is a cluster of one
	// broker.
	Membership Membership
	// Session counts the starts of the data directory, from 1 on. The connections of Peers send it.
	// With 0, commands have no request ids, which is possible only in a cluster of one broker.
	Session uint64
	// Peers connects to the other brokers; nil in a cluster of one broker.
	Peers Peers
	// Seeds are asked for the addresses of the brokers while there is no leader.
	Seeds []string
	Raft  Raft
	// Groups are the groups of the partitions on this broker: GroupsOn for their host. Without it, no
	// partition moves.
	Groups Groups
	// FS and Dir locate the store. If FS is nil, it is the file system of the operating system, and
	// only the user of this process can read the store.
	FS  vfs.FS
	Dir string

	// DefaultPartitions (1) and DefaultReplicationFactor (the number of brokers, at most 3) are for
	// topics that are created with -1. Internal topics get at least three replicas if there are three
	// brokers.
	DefaultPartitions        int32
	DefaultReplicationFactor int16
	// PartitionsMax (100,000) limits the partitions of the cluster.
	PartitionsMax int
	// UserReplicasMax is how many replicas a broker may have after a user has added partitions. It does
	// not bind administrators. 0 is no limit.
	UserReplicasMax int
	// Exhausted is memory.Budget.Exhausted. It may be nil.
	Exhausted func() bool
	// Admit is replicas.Dirs.Admit. It may be nil.
	Admit func(c fair.Client, node int32)
	// BrokerConfigs are the static broker properties. Some of them are defaults for topic properties.
	BrokerConfigs map[string]string
	// NoCatalog means that this broker serves no Iceberg catalog, which shortens the lag of tables.
	NoCatalog bool
	// NoTables means that this broker has no bucket to write tables to.
	NoTables bool
	// NoBucket means that this broker has no bucket at all, so no topic can become tiered.
	NoBucket bool
	// TierNewTopics makes a new topic tiered unless its properties say otherwise.
	TierNewTopics bool
	// CheckCatalogs finds why a topic cannot use the external catalogs that it names. It may be nil.
	CheckCatalogs func(*topicconfig.Iceberg) []topicconfig.Fault
	// CheckPolicy finds why a topic cannot get a policy. If that hashes, it returns the id of the key.
	// It may be nil.
	CheckPolicy func(topicconfig.Policy) (hashKey string, _ []topicconfig.Fault)
	// DelegationLifetime is how long a delegation token can be renewed; with 0 there are no tokens.
	// DelegationExpiry is how long each renewal lasts.
	DelegationLifetime, DelegationExpiry time.Duration

	// DutyEvery (250 ms) is how often the controller's leader runs its duties (lead.go).
	DutyEvery time.Duration
	// OfflineAfter (5 s) is how long a broker may not answer before it is marked as offline.
	OfflineAfter time.Duration
	// RepairAfter (15 min) is how long a broker may be offline before its replicas are rebuilt on other
	// brokers. VoterAfter (1 min) is the same for its vote in the controller's group.
	RepairAfter, VoterAfter time.Duration
	// EvenAfter (1 min) is how long the load must be uneven before partitions move to balance it.
	EvenAfter time.Duration
	// PlanEvery (5 s) is how often moves are planned.
	PlanEvery time.Duration
	// Sizes returns the sizes of the partitions that this broker leads. With nil, the bytes on disks
	// are not balanced.
	Sizes func() map[record.PartitionID]int64

	// Space returns the disk space for this broker's replicas. nil: it is not measured.
	Space func() DiskSpace
	// Readiness returns an error while this broker starts, catches up or shuts down. It may be nil.
	Readiness func() error
	// Writers returns a new list of what users have sent through this broker. It may be nil.
	Writers func() []Writer
	// NearlyFull reports whether the disk of the store is in its last space, or would be with
	// so many more replicas. It may be nil.
	NearlyFull func(moreReplicas int) bool
	// ReachBucket returns the brokers that reach the bucket, which may include this one. nil: there is
	// no bucket.
	ReachBucket func(ctx context.Context) []int32
	// Stopped reports whether a promote has stopped this broker's writes; nil is never.
	Stopped func() bool
	// Replaced reports whether that stop can no longer be canceled; nil is never.
	Replaced func() bool

	Now    func() time.Time // time.Now
	Random io.Reader        // crypto/rand; for topic ids
	Log    *slog.Logger     // slog.Default
}

// Validate returns all errors of the configuration at once.
func (c *Config) Validate() error {
	var errs []error
	if c.Raft == nil {
		errs = append(errs, errors.New("cluster: Raft is missing"))
	}
	if c.Dir == "" {
		errs = append(errs, errors.New("cluster: Dir is missing"))
	}
	if c.Peers != nil && c.Session == 0 {
		errs = append(errs, errors.New("cluster: Session is missing"))
	}
	if c.Membership.Replica != 0 {
		errs = append(errs, c.Membership.validate())
	}
	if c.DefaultPartitions < 0 || c.DefaultReplicationFactor < 0 || c.PartitionsMax < 0 {
		errs = append(errs, errors.New("cluster: a default or bound is negative"))
	}
	return errors.Join(errs...)
}

func (c *Config) fill() {
	if c.Membership.Replica == 0 {
		c.Membership = Alone(Identity{}, c.Node, [16]byte{})
	}
	if c.DefaultPartitions == 0 {
		c.DefaultPartitions = 1
	}
	if c.PartitionsMax == 0 {
		c.PartitionsMax = 100_000
	}
	c.DutyEvery = cmp.Or(c.DutyEvery, 250*time.Millisecond)
	c.OfflineAfter = cmp.Or(c.OfflineAfter, 5*time.Second)
	c.RepairAfter = cmp.Or(c.RepairAfter, 15*time.Minute)
	c.VoterAfter = cmp.Or(c.VoterAfter, time.Minute)
	c.EvenAfter = cmp.Or(c.EvenAfter, time.Minute)
	c.PlanEvery = cmp.Or(c.PlanEvery, 5*time.Second)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Random == nil {
		c.Random = rand.Reader
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
}
