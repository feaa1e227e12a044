package failover

import (
	"context"
	"errors"
	"time"

	"tidewater/broker/membership"
	"tidewater/readreplica/follower"
	"tidewater/recovery/offline"
)

const (
	// closeTimeout is how long a promoted read replica still answers its clients' requests.
	closeTimeout = 500 * time.Millisecond
	// groupsTimeout bounds how long a promote waits for the coordinator of groups.
	groupsTimeout = 20 * time.Second
)

// Replica is a broker of a running read replica, as a promote needs it.
type Replica struct {
	DataDir string
	// Cluster is the id of the replica's own cluster, and Topics are those that it follows.
	Cluster string
	Topics  follower.TopicFilter
	Member  *membership.Member
	Roles   *Roles // nil in a cluster of one
	Groups  *Groups
}

// Promote is the PromoteFunc of the broker. cfg says how its source is restored.
func (r *Replica) Promote(ctx context.Context, cfg offline.RestoreConfig, o offline.PromoteOptions, progress func(string)) (*offline.PromoteReport, error) {
	if len(r.Topics) > 0 {
		return nil, errors.New("this read replica follows only the topics in replica-topics, but a promote takes over the whole source: " +
			"start all its brokers without replica-topics, and promote it then")
	}
	if !r.Member.Alone() {
		if err := r.Roles.AnnouncePromote(ctx, r.Member.OtherAddrs()); err != nil {
			return nil, err
		}
	}
	return offline.Promote(ctx, cfg, o, progress)
}

// Stage saves what the promoted cluster needs of this broker, for the next Start. Call it when
// promotion.Restored() is closed. closeClients disconnects the broker's clients.
func (r *Replica) Stage(ctx context.Context, promotion *Promotion, closeClients func(context.Context) error) error {
	if join := promotion.Join(); join != nil {
		return join.Stage(r.DataDir)
	}
	closing, stop := context.WithTimeout(ctx, closeTimeout)
	defer stop()
	if err := closeClients(closing); err != nil {
		return err
	}
	p := offline.Promotion{Report: *promotion.Status().Report}
	p.Report.Promoted = time.Now().UTC()
	v := r.Member.Controller.View()
	p.Report.OwnAccess = len(v.Credentials()) > 0 || len(v.Rules().All()) > 0
	if p.Report.Brokers = len(v.Brokers()); p.Report.Brokers > 1 && !r.Member.Alone() {
		p.Replica = r.Cluster
		// The first announcement may be long ago. Brokers that are down must not delay the promote.
		announcing, stop := context.WithTimeout(ctx, closeTimeout)
		defer stop()
		_ = r.Roles.AnnouncePromote(announcing, r.Member.OtherAddrs()) // it is too late to give way
	}
	// A signal must not cost the groups their offsets.
	reading, stop := context.WithTimeout(context.WithoutCancel(ctx), groupsTimeout)
	defer stop()
	r.Groups.SaveOffsets(reading, &p)
	return p.Stage(r.DataDir)
}
