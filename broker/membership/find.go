package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
)

// placeTimeout bounds how long a start waits for brokers that do not answer.
const placeTimeout = 2 * time.Second

var errJoinOnly = errors.New("join-only is set: start a broker that has the cluster's data, or restore the cluster from its bucket")

// OfflineDecision is what a command on the stopped broker has decided about its cluster.
type OfflineDecision struct {
	// Restoring says that the controller has to import the metadata of a restore.
	Restoring bool
	// Recovered returns the membership without the lost brokers. It is nil unless the start recovers
	// from a lost majority.
	Recovered func(cluster.Membership) cluster.Membership
	// JoinOnly is why the broker must not found a cluster with its seeds, nil if it may.
	JoinOnly error
	// CheckFounding is that of cluster.JoinConfig.
	CheckFounding func(ctx context.Context, cluster [16]byte) error
}

// Find finds the broker's cluster: that of its data directory, or a new one of its own. With seeds,
// it waits until they know a cluster, or found one together.
func (m *Member) Find(ctx context.Context, past OfflineDecision) (err error) {
	place, seeds := m.cfg.Identity.Membership(), m.cfg.SeedAddrs()
	if m.cfg.Promoted != nil && place == nil {
		seeds = []string{m.cfg.Promoted.Addr} // the other seeds may still belong to the read replica
	}
	if place == nil && (len(seeds) == 0 || m.cfg.Identity.Known()) {
		if place, err = m.foundAlone(past.Restoring); err != nil {
			return err
		}
	}
	switch {
	case place == nil:
	case past.Recovered != nil:
		*place = past.Recovered(*place)
	case !m.Alone():
		if err := m.checkStillPlaced(ctx, place); err != nil {
			return err
		}
	}
	if m.Alone() {
		m.Place = *place
		return nil
	}
	if m.cfg.JoinOnly && past.JoinOnly == nil {
		past.JoinOnly = errJoinOnly
	}
	// The joiner answers brokers that look for a cluster. If this broker has none, it looks itself.
	joiner := cluster.NewJoiner(cluster.JoinConfig{Registration: m.registration(), Seeds: seeds, Peers: m.Peers(), Save: m.Save,
		JoinOnly: past.JoinOnly, CheckFounding: past.CheckFounding, Log: m.cfg.Log}, place)
	m.Network.Handle(cluster.MethodHello, joiner.Hello)
	m.New = m.New || place == nil
	if m.Place, err = joiner.Join(ctx); err != nil {
		return fmt.Errorf("find the cluster: %w", err)
	}
	return nil
}

// foundAlone gives the broker a controller with one replica, which other brokers can join. That is
// for a new directory without seeds, or a restored one.
func (m *Member) foundAlone(restoring bool) (*cluster.Membership, error) {
	id := m.cfg.Identity
	alone := cluster.Alone(id.InCluster(), m.cfg.Node, id.Disk)
	if !id.Known() {
		alone.Identity, m.New = datadir.NewCluster(), true
	}
	alone.Restoring = restoring
	alone.Members[0].Addr = m.Addr()
	return &alone, m.Save(alone)
}

// checkStillPlaced asks the other brokers, before any group starts, whether the cluster has removed
// this one.
func (m *Member) checkStillPlaced(ctx context.Context, place *cluster.Membership) error {
	addrs := m.cfg.SeedAddrs()
	for _, o := range place.Members {
		if o.Addr != "" && !slices.Contains(addrs, o.Addr) {
			addrs = append(addrs, o.Addr)
		}
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr == m.Addr() })
	return cluster.StillPlaced(ctx, m.Peers(), addrs, m.registration(), place.Replica, placeTimeout)
}

// Save durably stores the broker's place in its cluster.
func (m *Member) Save(place cluster.Membership) error {
	next := *m.cfg.Identity
	next.Join(&place)
	if err := next.Save(m.cfg.DataDir); err != nil {
		return err
	}
	*m.cfg.Identity = next
	m.clusterID.Store(&next.ClusterID)
	m.cfg.Log.Info("joined cluster", "cluster", next.Cluster, "node", next.NodeID, "founder", place.Founder, "brokers", len(place.Members))
	return nil
}

// AwaitIdentity waits until the cluster has its identity. In a new cluster, the leader of the
// controller sets it. A broker alone waits until it leads, because it has to make every change
// itself.
func (m *Member) AwaitIdentity(ctx context.Context) error {
	ctx, stop := m.limitIfAlone(ctx)
	defer stop()
	for {
		_, err := m.Controller.WaitView(ctx, func(v *cluster.View) bool {
			return v.Identity() != (cluster.Identity{}) && !m.Alone() || m.Controller.Leadership().Ready
		})
		switch {
		case err != nil:
			return fmt.Errorf("wait for the controller: %w", err)
		case m.Controller.View().Identity() != (cluster.Identity{}):
			return nil
		}
		err = m.Controller.Bootstrap(ctx, m.cfg.Identity.InCluster(), m.Place.Restoring)
		if err != nil && (m.Alone() || ctx.Err() != nil) {
			return fmt.Errorf("bootstrap cluster: %w", err)
		}
	}
}
