package membership

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"slices"

	"github.com/spf13/pflag"

	"tidewater/broker/peer"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/setting"
	"tidewater/security/certfile"
)

// Settings say how a broker and the others of its cluster reach each other.
type Settings struct {
	// RPCAddr is the listen address for other brokers, and RPCAdvertised the host:port at which they
	// reach it; if empty, it is RPCAddr. Without RPCAddr, the broker is a cluster of one. Both, and
	// Seeds, may omit the port.
	RPCAddr       string
	RPCAdvertised string
	// Seeds are the RPC addresses of the brokers that found the cluster, including this one, the same
	// list on each. A broker that joins later may list any brokers. Without seeds, a broker founds a
	// cluster of its own.
	Seeds []string
	// JoinOnly keeps a broker with an empty data directory from founding a cluster with its seeds.
	JoinOnly bool
	// RequireUnusedBucket keeps it from founding one in a bucket that has another cluster.
	RequireUnusedBucket bool
	// RPCCert, RPCKey and RPCCA are PEM files for TLS between brokers: this broker's certificate for
	// both sides, its key, and the trusted CAs. Set all or none.
	RPCCert string
	RPCKey  string
	RPCCA   string
	// RPCNames are patterns for the names in brokers' certificates. If empty, the hosts of Seeds and of
	// all brokers' addresses are valid. RPCAllowPlaintext also accepts and uses connections without
	// TLS, while a cluster changes to TLS.
	RPCNames          []string
	RPCAllowPlaintext bool
}

// defaultPort is the port of an address between brokers that names none.
const defaultPort = "33145"

// withPort adds the default port to an address that lacks one.
func withPort(addr string) string {
	if _, _, err := net.SplitHostPort(addr); addr != "" && err != nil {
		return net.JoinHostPort(addr, defaultPort)
	}
	return addr
}

// RPCAddrs returns RPCAddr and RPCAdvertised with their ports.
func (s *Settings) RPCAddrs() (listen, advertised string) {
	return withPort(s.RPCAddr), withPort(s.RPCAdvertised)
}

// SeedAddrs returns the seeds with their ports, each once.
func (s *Settings) SeedAddrs() []string {
	out := make([]string, 0, len(s.Seeds))
	for _, seed := range s.Seeds {
		if seed = withPort(seed); seed != "" && !slices.Contains(out, seed) {
			out = append(out, seed)
		}
	}
	return out
}

// LacksRPCTLS reports whether no file for TLS between brokers is set.
func (s *Settings) LacksRPCTLS() bool { return s.RPCCert+s.RPCKey+s.RPCCA == "" }

// SetDefaults implements setting.Feature. The defaults are the zero values.
func (s *Settings) SetDefaults() { *s = Settings{} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.RPCAddr, "rpc-addr", s.RPCAddr,
		"listen address for other brokers, host or host:port (default port 33145); empty runs a single-broker cluster")
	f.StringVar(&s.RPCAdvertised, "rpc-advertised", s.RPCAdvertised, "host:port that other brokers connect to; rpc-addr if empty")
	f.StringSliceVar(&s.Seeds, "seeds", s.Seeds, "rpc addresses of the brokers that form a new cluster, including this one; a list, the same on every broker")
	f.BoolVar(&s.JoinOnly, "join-only", s.JoinOnly,
		"never found a new cluster: with an empty data directory, wait until a seed has one; set it after the first start")
	f.BoolVar(&s.RequireUnusedBucket, "require-unused-bucket", s.RequireUnusedBucket,
		"found a new cluster only if the bucket has no other one, and exit otherwise; needs seeds; may be set before the first start")
	f.StringVar(&s.RPCCert, "rpc-cert", s.RPCCert, "PEM file: certificate for connections between brokers; reloaded when it changes")
	f.StringVar(&s.RPCKey, "rpc-key", s.RPCKey, "PEM file: private key of rpc-cert")
	f.StringVar(&s.RPCCA, "rpc-ca", s.RPCCA, "PEM file: CA certificates that sign the brokers' certificates")
	f.StringSliceVar(&s.RPCNames, "rpc-names", s.RPCNames,
		"names in the brokers' certificates, such as broker-*.example; others are refused; empty: the hosts of seeds and of all brokers' addresses; a list")
	f.BoolVar(&s.RPCAllowPlaintext, "rpc-allow-plaintext", s.RPCAllowPlaintext,
		"also connect to other brokers without TLS, only while you change a running cluster to TLS")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	for _, a := range []struct{ key, addr string }{{"rpc-addr", s.RPCAddr}, {"rpc-advertised", s.RPCAdvertised}} {
		_, port, err := net.SplitHostPort(withPort(a.addr))
		f.When(a.addr != "" && (err != nil || port == ""), "%s: %q: want host or host:port", a.key, a.addr)
	}
	seeds := s.SeedAddrs()
	for _, seed := range seeds {
		host, port, err := net.SplitHostPort(seed)
		f.When(err != nil || host == "" || port == "", "seeds: %q: want host or host:port", seed)
	}
	f.When(len(seeds) != len(s.Seeds), "seeds: an address is listed twice")
	f.When(s.JoinOnly && len(s.Seeds) == 0, "join-only: the broker needs seeds, through which it joins")
	f.When(s.RequireUnusedBucket && len(s.Seeds) == 0, "require-unused-bucket: the broker needs seeds; a single broker may list itself")
	f.When(len(s.Seeds) > 0 && s.RPCAddr == "", "rpc-addr: a broker with seeds requires an address for the other brokers")
	host, _, err := net.SplitHostPort(withPort(s.RPCAddr))
	everywhere := host == "" || net.ParseIP(host).IsUnspecified()
	f.When(err == nil && everywhere && s.RPCAdvertised == "",
		"rpc-advertised: other brokers cannot connect to %s: set the address that they can use", s.RPCAddr)

	none, all := s.LacksRPCTLS(), s.RPCCert != "" && s.RPCKey != "" && s.RPCCA != ""
	f.When(!none && !all, "rpc-cert, rpc-key, rpc-ca: TLS between brokers needs all three")
	f.When(none && len(s.RPCNames) > 0, "rpc-names: certificates have names, and this broker uses none between brokers: set rpc-cert, rpc-key and rpc-ca")
	f.When(none && s.RPCAllowPlaintext, "rpc-allow-plaintext: has no effect without rpc-cert, rpc-key and rpc-ca")
	for _, name := range s.RPCNames {
		f.Of("rpc-names", peer.CheckName(name))
	}
	return f.Err()
}

// PeerConfig says how the broker with identity id connects to the others, and how it recognizes
// them. The caller adds the address, and what receives the messages.
func (s *Settings) PeerConfig(node int32, id *datadir.Identity, log *slog.Logger) (peer.Config, error) {
	secrets, err := s.peerTLS(log)
	if err != nil {
		return peer.Config{}, err
	}
	listen, advertised := s.RPCAddrs()
	known := append(s.SeedAddrs(), cmp.Or(advertised, listen)) // brokers may share a host, or a certificate
	if m := id.Membership(); m != nil {
		for _, o := range m.Members {
			known = append(known, o.Addr)
		}
	}
	return peer.Config{Node: node, Boot: id.Session, TLS: secrets, Names: s.RPCNames, Brokers: known, Plaintext: s.RPCAllowPlaintext, Log: log}, nil
}

// peerTLS reads the files, and again when they change. It returns nil without TLS between brokers.
func (s *Settings) peerTLS(log *slog.Logger) (func() *peer.TLS, error) {
	if s.RPCCert == "" {
		return nil, nil
	}
	files, err := certfile.Open(certfile.Config{Cert: s.RPCCert, Key: s.RPCKey, CA: s.RPCCA, Options: "rpc-cert, rpc-key, rpc-ca", Log: log})
	if err != nil {
		return nil, err
	}
	return func() *peer.TLS {
		newest := files.Newest()
		return &peer.TLS{
			Server: &tls.Config{MinVersion: tls.VersionTLS13, Certificates: newest.Certificates, ClientCAs: newest.ClientCAs, ClientAuth: newest.ClientAuth},
			Client: &tls.Config{MinVersion: tls.VersionTLS13, Certificates: newest.Certificates, RootCAs: newest.ClientCAs},
		}
	}, nil
}
