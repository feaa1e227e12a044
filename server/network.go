package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
	"tidewater/recovery/failover"
)

// openNetwork listens for other brokers. A cluster of one broker has no network.
func (b *Broker) openNetwork(ctx context.Context) error {
	listen, _ := b.cfg.RPCAddrs()
	if listen == "" {
		if m := b.identity.Controller; m != nil && len(m.Members) > 1 {
			return fmt.Errorf("data directory %s belongs to a cluster of %d brokers: set --rpc-addr to the address where they reach this broker",
				b.cfg.DataDir, len(m.Members))
		}
		return nil
	}
	cfg, err := b.cfg.PeerConfig(b.cfg.NodeID, &b.identity, b.log)
	if err != nil {
		return err
	}
	cfg.Addr, cfg.HeartbeatEvery = listen, b.cfg.heartbeatEvery
	if j := b.cfg.join; j != nil && !b.identity.Known() {
		// Brokers that still belong to the read replica must not connect: their Raft messages would reach
		// the groups of the promoted cluster.
		id, err := cluster.ParseID(j.Report.Restore.ClusterID)
		if err != nil {
			return err
		}
		b.clusterID.Store(&id)
	}
	cfg.ClusterID = func() [16]byte { return *b.clusterID.Load() }
	cfg.Receive = func(messages []multiraft.Message) {
		if h := b.receiver.Load(); h != nil {
			h.Receive(messages)
		}
	}
	b.network, err = rpc.Listen(ctx, cfg)
	if err != nil {
		return fmt.Errorf("%w (choose another with --rpc-addr)", err)
	}
	b.roles = failover.ServeRoles(b.network, failover.Role{Replica: b.cfg.Replica, Topics: b.cfg.ReplicaTopics}, b.Promotion)
	return checkRoles(ctx, b)
}

// rpcAdvertised returns the address at which other brokers reach this one.
func (b *Broker) rpcAdvertised() string {
	listen, advertised := b.cfg.RPCAddrs()
	switch {
	case b.network == nil:
		return ""
	case advertised != "":
		return advertised
	}
	if _, port, err := net.SplitHostPort(listen); err == nil && port == "0" {
		return b.network.Addr().String()
	}
	return listen
}

// roundTrip is multiraft.Config.RoundTrip.
func (b *Broker) roundTrip(node int32) time.Duration {
	if !b.longLeases.Load() {
		return 0
	}
	return b.network.RoundTrip(node)
}

// openMembership finds the broker's cluster: that of its data directory, or a new one of its own.
// With seeds, it waits until they know a cluster, or found one together.
func (b *Broker) openMembership(ctx context.Context) error {
	if !b.identity.Known() {
		if err := b.tryNewBucket(ctx); err != nil {
			return err
		}
	}
	m := b.identity.Membership()
	seeds := b.cfg.SeedAddrs()
	if b.cfg.join != nil && m == nil {
		seeds = []string{b.cfg.join.Addr} // the other seeds may still belong to the read replica
	}
	if m == nil && (len(seeds) == 0 || b.identity.Known()) {
		// A restored directory, or one from before clusters had several brokers, has a controller with one
		// replica. Other brokers can join it.
		alone := cluster.Alone(b.identity.InCluster(), b.cfg.NodeID, b.identity.Disk)
		if !b.identity.Known() {
			alone.Identity = datadir.NewCluster()
			b.made = true
		}
		alone.Restoring = b.restored != nil
		alone.Members[0].Addr = b.rpcAdvertised()
		if err := b.saveMembership(alone); err != nil {
			return err
		}
		m = &alone
	}
	if m != nil {
		*m = b.recovery.Membership(*m)
		if err := b.stillPlaced(ctx, m); err != nil {
			return err
		}
	}
	if b.network != nil {
		joined, err := b.join(ctx, m, seeds)
		if err != nil {
			return err
		}
		m = &joined
	}
	b.member = *m
	return nil
}

// join answers brokers that look for a cluster. If this broker has none, it looks for one itself.
func (b *Broker) join(ctx context.Context, m *cluster.Membership, seeds []string) (cluster.Membership, error) {
	joiner := cluster.NewJoiner(cluster.JoinConfig{Registration: b.registration(), Seeds: seeds, Peers: rpc.Advised{Network: b.network, CA: b.cfg.RPCCA},
		Save: b.saveMembership, JoinOnly: b.cfg.refuseFounding(), Log: b.log}, m)
	b.network.Handle(cluster.MethodHello, joiner.Hello)
	b.made = b.made || m == nil
	joined, err := joiner.Join(ctx)
	if err != nil {
		return joined, fmt.Errorf("find the cluster: %w", err)
	}
	return joined, nil
}

// saveMembership durably stores the broker's place in its cluster.
func (b *Broker) saveMembership(m cluster.Membership) error {
	next := b.identity
	next.Join(&m)
	if err := next.Save(b.cfg.DataDir); err != nil {
		return err
	}
	b.identity = next
	b.clusterID.Store(&next.ClusterID)
	b.log.Info("joined cluster", "cluster", next.Cluster, "node", next.NodeID, "founder", m.Founder, "brokers", len(m.Members))
	return nil
}

// registration returns the broker's registration, without its addresses for clients.
func (b *Broker) registration() cluster.Registration {
	return cluster.Registration{ID: b.cfg.NodeID, Rack: b.cfg.Rack, Disk: b.identity.Disk, RPCAddr: b.rpcAdvertised(),
		Session: b.identity.Session, FeatureMin: cluster.FeatureLevelMin, FeatureMax: cluster.FeatureLevelMax,
		Build: b.cfg.Build, Defaults: b.cfg.fileDefaults()}
}

// register registers this broker, with its addresses for clients: the configured ones, or else
// those at which it listens.
func (b *Broker) register(ctx context.Context, listens []net.Addr) error {
	configured, err := b.cfg.Listeners()
	if err != nil {
		return err
	}
	r := b.registration()
	for i, l := range configured {
		advertised := l.Advertised
		if advertised == "" {
			if advertised = l.Addr; i < len(listens) {
				advertised = listens[i].String()
			}
		}
		host, port, err := net.SplitHostPort(advertised)
		if err != nil {
			return fmt.Errorf("address of listener %s: %w", l.Name, err)
		}
		n, err := strconv.ParseInt(port, 10, 32)
		if err != nil {
			return fmt.Errorf("address of listener %s: port %q: %w", l.Name, port, err)
		}
		r.Listeners = append(r.Listeners, cluster.Listener{Name: l.Name, Host: host, Port: int32(n)})
	}
	if _, err := rand.Read(r.Boot[:]); err != nil {
		return err
	}
	for {
		_, err := b.controller.RegisterBroker(ctx, r)
		if err == nil {
			b.registered.Store(&r)
			return nil
		}
		if b.network == nil || ctx.Err() != nil || errors.Is(err, cluster.ErrFenced) || errors.Is(err, cluster.ErrInvalidRequest) {
			return fmt.Errorf("register broker: %w", err)
		}
		b.log.Warn("the controller does not accept this broker's registration yet; retrying", "error", err)
		select {
		case <-time.After(againAfter):
		case <-ctx.Done():
		}
	}
}

// meetPeers reports to the Raft groups which brokers are up, from now on.
func (b *Broker) meetPeers() {
	if b.network == nil {
		return
	}
	b.receiver.Store(b.dataDirs)
	b.network.Watch(func(node int32, boot uint64, up bool) {
		if up {
			b.log.Info("broker is up", "peer", node)
			b.dataDirs.PeerUp(node, boot)
		} else {
			b.log.Info("broker is down; its partitions elect new leaders", "peer", node)
			b.dataDirs.PeerDown(node)
		}
	})
}

// alive reports whether a broker is up, for clients. Right after a start no broker has been heard
// yet, so all count as up.
func (b *Broker) alive(node int32) bool {
	return b.up(node) || b.network != nil && time.Since(b.began) < meetWithin
}

// meetWithin is how long brokers may take to find each other after a start.
const meetWithin = 3 * time.Second

// signWithin limits the wait for an answer. No answer in this time means nothing: heartbeats
// decide.
const signWithin = 100 * time.Millisecond

// answers asks another broker for an answer. It returns false if the process has ended, or nothing
// listens at its address. Heartbeats may not have noticed that yet.
func (b *Broker) answers(ctx context.Context, node int32) bool {
	if b.network == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, signWithin)
	defer cancel()
	_, err := rpc.Sign.Ask(ctx, b.network, node, rpc.None{})
	return !errors.Is(err, peer.ErrLost) && !errors.Is(err, peer.ErrDown)
}

// sizes returns the sizes of the partitions that this broker leads, for the controller.
func (b *Broker) sizes() map[record.PartitionID]int64 {
	if !b.ready.Load() {
		return nil
	}
	return b.parts.LedBytes()
}

// openCalls registers the handlers for calls of other brokers.
func (b *Broker) openCalls(context.Context) error {
	b.schemas = b.newRegistry()
	if b.network == nil {
		return nil
	}
	b.network.Handle(rpc.Sign.Answer(func(context.Context, int32, rpc.None) (rpc.None, error) { return rpc.None{}, nil }))
	b.network.Handle(rpc.Forget.Answer(b.coordinators.AnswerForget))
	b.network.Handle(rpc.Read.Answer(b.answerRead))
	b.network.Handle(rpc.VerifyPartitions.Answer(b.coordinators.AnswerVerifyPartitions))
	b.network.Handle(rpc.Mark.Answer(b.coordinators.AnswerMark))
	b.network.Handle(rpc.TakeShare.Answer(b.coordinators.AnswerTakeShare))
	b.network.Handle(rpc.SaveShare.Answer(b.coordinators.AnswerSaveShare))
	b.network.Handle(rpc.InStep.Answer(b.parts.InStep))
	b.network.Handle(rpc.Settled.Answer(b.parts.Settled))
	b.network.Handle(rpc.Trimmed.Answer(replicas.AnswerTrimmed(b.parts)))
	b.network.Handle(rpc.Watermarks.Answer(b.coordinators.AnswerWatermarks))
	b.network.Handle(rpc.Problems.Answer(b.answerProblems))
	b.network.Handle(rpc.Schemas.Answer(b.schemas.Answer))
	b.network.HandleStream(rpc.AnswerSegments(b.parts.ServeSegments))
	if b.replica != nil {
		b.network.Handle(rpc.GroupOffsets.Answer(replicaGroups(b).Answer))
	}
	if b.tables != nil {
		b.network.Handle(rpc.Freshen.Answer(b.tables.AnswerFreshen))
		b.network.Handle(rpc.Resolve.Answer(b.tables.AnswerResolve))
		b.network.Handle(rpc.Maintain.Answer(b.tables.AnswerMaintain))
	}
	if b.bucket != nil && !b.cfg.Replica {
		b.network.Handle(rpc.Ends.Answer(b.bucket.AnswerEnds))
		b.network.Handle(rpc.Table.Answer(b.bucket.AnswerEnds))
		b.network.Handle(rpc.Reach.Answer(b.bucket.AnswerReach))
		b.network.Handle(rpc.Hurry.Answer(replicas.EarlySealing{Set: b.parts}.Hurry))
	}
	return nil
}

// segmentSource reads segments of other brokers' replicas.
type segmentSource struct{ network *peer.Network }

// Segments implements partition.SegmentSource.
func (s segmentSource) Segments(ctx context.Context, node int32, id record.PartitionID, request []byte) (io.ReadCloser, error) {
	return rpc.AskSegments(ctx, s.network, node, id, request)
}

// up reports whether a broker answers heartbeats, as far as this one knows.
func (b *Broker) up(node int32) bool {
	if node == b.cfg.NodeID {
		return true
	}
	if b.network == nil {
		return false
	}
	_, ok := b.network.Up(node)
	return ok
}

// others returns the ids of the other brokers.
func (b *Broker) others() []int32 {
	if b.network == nil {
		return nil
	}
	var nodes []int32
	for _, k := range b.controller.View().Brokers() {
		if k.ID != b.cfg.NodeID {
			nodes = append(nodes, k.ID)
		}
	}
	return nodes
}
