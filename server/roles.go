package server

import (
	"context"
	"slices"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/kafka"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/failover"
	"tidewater/recovery/rehearsal"
)

// listComponents returns the components of the broker, in the order in which they open. The front
// begins when the loops of the back run, and serves clients.
//
// A feature of some roles is in their lists below. A feature of all roles is in commonComponents,
// or in the front if it needs a running broker.
func (b *Broker) listComponents() (back, front []Component) {
	// Each of these needs those before it. Close has their order of closing, which is not the reverse.
	foundation := []Component{
		b.memoryComponent(), b.auditLogComponent(), b.adminComponent(), b.networkComponent(), b.membershipComponent(), b.bucketComponent(),
		b.journalsComponent(), b.controllerComponent(),
		kerberosComponent(&b.cfg, func() *access.Authenticator { return b.authenticator }),
	}
	// The components after metricsComponent can have no metrics.
	front = []Component{
		b.promotedOffsetsComponent(), b.kafkaComponent(), b.transformsComponent(), b.linksComponent(), b.deadLettersComponent(), b.proxyComponent(),
		b.metricsComponent(), b.auditTopicComponent(), b.consoleComponent(),
	}
	absent := func(p Component) bool { return p.Absent }
	return slices.DeleteFunc(slices.Concat(foundation, b.role.components), absent), slices.DeleteFunc(front, absent)
}

// commonComponents returns the components that every role has in its list.
func (b *Broker) commonComponents() []Component {
	return []Component{b.partitionsComponent(), b.coordinatorsComponent(), b.topicsComponent(), b.trafficComponent(), b.registryComponent(),
		b.policiesComponent()}
}

// A role is what a broker is for. It has the components that follow the foundation, and the values
// in which the shared components differ between roles. No other file asks which role a broker has.
type role struct {
	components []Component
	// describe returns the answer of /health/role.
	describe func() *admin.Role

	// readOnly is set if the broker accepts no records and writes nothing to the bucket. follows is
	// set if its topics are those of another cluster, and tiered if its own can be in the bucket.
	readOnly, follows, tiered bool
	transforms                bool // it runs transforms
	// topicsRefusal is the answer to a change of topics; nil allows them.
	topicsRefusal error
	// writeAudit appends events to the audit topic. If it is nil, they go to the log only.
	writeAudit func(ctx context.Context, events []string) error

	// wrapStore returns the bucket as the broker may use it, and connect takes it into use. Both may
	// be nil.
	wrapStore func(objstore.Store) (objstore.Store, error)
	connect   func(context.Context) error

	// served returns a log for clients, and readable one for the broker's own use. leader returns
	// who leads it, and false if this broker does not know.
	served, readable func(record.PartitionID) (kafka.Partition, error)
	leader           func(record.PartitionID) (int32, record.LeaderEpoch, bool)

	// These are nil except on a read replica.
	sourceUsers  *access.Source
	sourceGroups *coordinatorhost.Source
	promote      failover.PromoteFunc
	findJoin     failover.JoinFunc
}

// chooseRole returns the role that the settings and the data directory give the broker.
func (b *Broker) chooseRole() role {
	switch {
	case b.cfg.Replica && b.identity.Rehearsal:
		return b.rehearsed(b.readReplica())
	case b.cfg.Replica:
		return b.readReplica()
	case b.identity.Rehearsal:
		return b.rehearsed(b.rehearsal())
	}
	return b.writable()
}

// ownLogs returns what the roles begin with: a broker that serves the logs of its own cluster.
func (b *Broker) ownLogs(kind admin.RoleKind) role {
	return role{
		describe: func() *admin.Role { return admin.RoleOf(kind, b.controller.View()) },
		tiered:   b.cfg.Bucket != "", writeAudit: b.writeAudit, served: b.hosted, readable: b.hosted, leader: b.hostedLeader,
	}
}

// writable is the role of a broker that accepts records, and writes the bucket and the tables.
func (b *Broker) writable() role {
	r := b.ownLogs(admin.RoleWritable)
	r.connect, r.transforms = b.connectBucket, true
	// The tables come first: retention must know from the start what they need.
	r.components = slices.Concat([]Component{b.tablesComponent()}, b.commonComponents(), []Component{
		b.followersComponent(), b.transactionsComponent(), b.mountsComponent(), b.tieringComponent(), b.bucketMovesComponent(), b.bucketCheckComponent(),
	})
	return r
}

// readReplica is the role of a broker that serves the bucket of another cluster.
func (b *Broker) readReplica() role {
	r := b.ownLogs(admin.RoleReadReplica)
	r.components = append(b.commonComponents(), b.sourceComponent(), b.replicaCatalogComponent(), b.bucketMovesComponent())
	r.readOnly, r.follows, r.tiered = true, true, false
	r.describe, r.served, r.readable, r.leader = b.describeReplica, b.servedByReplica, b.readableOnReplica, b.replicaLeader
	r.sourceUsers = &access.Source{Keys: b.keys, Open: b.cfg.OpenToAll(), Log: b.log}
	r.sourceGroups, r.promote = b.sourceGroups(), b.promoteReplica
	if b.cfg.RPCAddr != "" {
		r.findJoin = b.findPromoteJoin
	}
	return r
}

// rehearsal is the role of a broker that serves a rehearsed restore.
func (b *Broker) rehearsal() role {
	r := b.ownLogs(admin.RoleRehearsal)
	r.components = append(b.commonComponents(), b.followersComponent(), b.bucketMovesComponent())
	return r
}

// rehearsed adds to a role what the data directory of a rehearsed restore forbids; see package
// rehearsal.
func (b *Broker) rehearsed(r role) role {
	b.log.Warn("data directory is a rehearsed restore; the broker only serves reads and writes nothing to the bucket", "dir", b.cfg.DataDir)
	b.cfg.RPCAddr, b.cfg.RPCAdvertised, b.cfg.Seeds = "", "", nil // the settings may be those of the cluster
	r.readOnly, r.topicsRefusal, r.writeAudit = true, rehearsal.ErrTopics, nil
	r.wrapStore = func(s objstore.Store) (objstore.Store, error) { return rehearsal.Store(s, b.cfg.DataDir) }
	r.served, r.readable = rehearsal.Logs(r.served), rehearsal.Logs(r.readable)
	return r
}
