package membership

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// Config is what a Member needs of its broker.
type Config struct {
	Settings
	Node        int32
	Rack, Build string
	// Listeners are the addresses for clients, and Defaults the settings that a successor of the
	// cluster needs. Both are part of the registration.
	Listeners []access.Listener
	Defaults  map[string]string
	// Identity is that of DataDir. The Member changes and saves it when the broker joins a cluster.
	Identity *datadir.Identity
	DataDir  string
	// Promoted is set if the broker belonged to a read replica of which another broker was promoted.
	Promoted *PromotedCluster
	// Started is when the broker began to start. DownAfter is for tests; 0 is the default.
	Started   time.Time
	DownAfter int
	Log       *slog.Logger
}

// PromotedCluster is the cluster that a promote has made: its id, and the address of its first
// broker.
type PromotedCluster struct{ Cluster, Addr string }

// Member is this broker as a member of its cluster.
type Member struct {
	// Network is set by Listen. It stays nil in a cluster of one.
	Network *peer.Network
	// Place is set by Find. New reports that the data directory had no cluster before this start.
	Place cluster.Membership
	New   bool
	// Controller is this broker's replica of the controller. The broker sets it before AwaitIdentity.
	Controller *cluster.Controller
	// Registered is the last registration with the controller, nil before the first.
	Registered atomic.Pointer[cluster.Registration]

	cfg Config
	// The network uses clusterID and receiver, and serves peers before they are known.
	clusterID atomic.Pointer[[16]byte]
	receiver  atomic.Pointer[replicas.Dirs]
	leads     replicas.Leaderships // to report to the controller
}

// New returns a Member that does not listen yet.
func New(cfg Config) *Member {
	m := &Member{cfg: cfg, leads: replicas.NewLeaderships()}
	m.clusterID.Store(new(cfg.Identity.ClusterID))
	return m
}

// Listen listens for other brokers, unless the broker has no address for them.
func (m *Member) Listen(ctx context.Context) error {
	listen, _ := m.cfg.RPCAddrs()
	if listen == "" {
		if c := m.cfg.Identity.Controller; c != nil && len(c.Members) > 1 {
			return fmt.Errorf("data directory %s belongs to a cluster of %d brokers: set --rpc-addr to the address where they reach this broker",
				m.cfg.DataDir, len(c.Members))
		}
		return nil
	}
	cfg, err := m.cfg.PeerConfig(m.cfg.Node, m.cfg.Identity, m.cfg.Log)
	if err != nil {
		return err
	}
	if m.cfg.Promoted != nil && !m.cfg.Identity.Known() {
		// Brokers that still belong to the read replica must not connect: their Raft messages would reach
		// the groups of the promoted cluster.
		id, err := cluster.ParseID(m.cfg.Promoted.Cluster)
		if err != nil {
			return err
		}
		m.clusterID.Store(&id)
	}
	cfg.Addr, cfg.DownAfter = listen, m.cfg.DownAfter
	cfg.ClusterID = func() [16]byte { return *m.clusterID.Load() }
	cfg.Receive = func(messages []multiraft.Message) {
		if dirs := m.receiver.Load(); dirs != nil {
			dirs.Receive(messages)
		}
	}
	if m.Network, err = rpc.Listen(ctx, cfg); err != nil {
		return fmt.Errorf("%w (choose another with --rpc-addr)", err)
	}
	return nil
}

// Close closes the network.
func (m *Member) Close() error {
	if m.Alone() {
		return nil
	}
	return m.Network.Close()
}

// Alone reports whether the broker has no network.
func (m *Member) Alone() bool { return m.Network == nil }

// Calls returns the network for packages that call other brokers, nil in a cluster of one.
func (m *Member) Calls() rpc.Network {
	if m.Alone() {
		return nil
	}
	return m.Network
}

// Peers returns the network for the controller. The broker must not be alone.
func (m *Member) Peers() cluster.Peers {
	return rpc.TLSHintNetwork{Network: m.Network, CA: m.cfg.RPCCA}
}

// Segments implements partition.SegmentSource. The broker must not be alone.
func (m *Member) Segments(ctx context.Context, node int32, id record.PartitionID, request []byte) (io.ReadCloser, error) {
	return rpc.AskSegments(ctx, m.Network, node, id, request)
}

// Addr returns the address at which other brokers reach this one.
func (m *Member) Addr() string {
	listen, advertised := m.cfg.RPCAddrs()
	switch {
	case m.Alone():
		return ""
	case advertised != "":
		return advertised
	}
	if _, port, err := net.SplitHostPort(listen); err == nil && port == "0" {
		return m.Network.Addr().String()
	}
	return listen
}

// OtherAddrs returns the addresses of the other brokers, as far as this one knows them.
func (m *Member) OtherAddrs() []string {
	addrs := m.cfg.SeedAddrs()
	if place := m.cfg.Identity.Membership(); place != nil {
		for _, o := range place.Members {
			addrs = append(addrs, o.Addr)
		}
	}
	if m.Controller != nil {
		for _, o := range m.Controller.View().Brokers() {
			addrs = append(addrs, o.RPCAddr)
		}
	}
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" || addr == m.Addr() })
}

// Others returns the ids of the other brokers.
func (m *Member) Others() []int32 {
	if m.Alone() {
		return nil
	}
	var nodes []int32
	for _, k := range m.Controller.View().Brokers() {
		if k.ID != m.cfg.Node {
			nodes = append(nodes, k.ID)
		}
	}
	return nodes
}

// Visit connects a command to the other brokers, as the stopped broker with this identity. The
// caller calls closeNetwork.
func (s *Settings) Visit(node int32, id *datadir.Identity, log *slog.Logger) (_ cluster.Peers, closeNetwork func() error, _ error) {
	between, err := s.PeerConfig(node, id, log)
	if err != nil {
		return nil, nil, err
	}
	between.Addr = "127.0.0.1:0" // no other broker shall connect to this command
	between.ClusterID = func() [16]byte { return id.ClusterID }
	n, err := peer.Open(between)
	if err != nil {
		return nil, nil, err
	}
	return rpc.TLSHintNetwork{Network: n, CA: s.RPCCA}, n.Close, nil
}
