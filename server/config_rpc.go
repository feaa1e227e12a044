package server

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"slices"

	"tidewater/broker/peer"
	"tidewater/broker/replicas/datadir"
	"tidewater/security/certfile"
)

const (
	// rpcPort is the port between brokers where none is named.
	rpcPort = "33145"
	// replicationDefault is how many replicas a topic has when nothing says.
	replicationDefault = 3
)

// rpcAddress adds the port to an address between brokers.
func rpcAddress(addr string) string {
	if addr == "" {
		return ""
	}
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return net.JoinHostPort(addr, rpcPort)
	}
	return addr
}

// rpc is where this broker listens for others and what they are told; the
// latter is empty when it is where it listens.
func (c *Config) rpc() (listen, advertised string) {
	return rpcAddress(c.RPCAddr), rpcAddress(c.RPCAdvertised)
}

// seeds are the founders' addresses with their ports.
func (c *Config) seeds() []string {
	out := make([]string, 0, len(c.Seeds))
	for _, s := range c.Seeds {
		if s = rpcAddress(s); s != "" && !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// validateRPC adds the faults of what is between brokers.
func (c *Config) validateRPC(f *faults) {
	for _, a := range []struct{ key, addr string }{{"rpc-addr", c.RPCAddr}, {"rpc-advertised", c.RPCAdvertised}} {
		_, port, err := net.SplitHostPort(rpcAddress(a.addr))
		f.when(a.addr != "" && (err != nil || port == ""), "%s: %q: want host or host:port", a.key, a.addr)
	}
	seeds := c.seeds()
	for _, s := range seeds {
		host, port, err := net.SplitHostPort(s)
		f.when(err != nil || host == "" || port == "", "seeds: %q: want host or host:port", s)
	}
	f.when(len(seeds) != len(c.Seeds), "seeds: an address is listed twice")
	f.when(len(c.Seeds) > 0 && c.RPCAddr == "", "rpc-addr: a broker with seeds requires an address for the other brokers")
	f.when(c.Replica && c.RPCAddr != "" && len(c.MoreDataDirs) > 0, "more-data-dirs: a broker of a read replica with rpc-addr has one data directory: "+
		"remove this setting; after a promote, start the broker with 'tidewater broker' to use it")
	host, _, err := net.SplitHostPort(rpcAddress(c.RPCAddr))
	everywhere := host == "" || net.ParseIP(host).IsUnspecified()
	f.when(err == nil && everywhere && c.RPCAdvertised == "", "rpc-advertised: other brokers cannot connect to %s: set the address that they can use",
		c.RPCAddr)
	f.when(c.DefaultReplicationFactor < 0, "default-replication-factor: %d: want 1 or more, or 0 for the default", c.DefaultReplicationFactor)
	none, all := c.RPCCert+c.RPCKey+c.RPCCA == "", c.RPCCert != "" && c.RPCKey != "" && c.RPCCA != ""
	f.when(!none && !all, "rpc-cert, rpc-key, rpc-ca: TLS between brokers needs all three")
	f.when(c.NeedsRPCCert(),
		"rpc-cert, rpc-key, rpc-ca: the cluster is secured by %s, and without TLS between brokers everyone who reaches rpc-addr could read "+
			"all records and become administrator. Set all three options; 'tidewater cert' creates the files. "+
			"To change a running cluster one broker at a time, set rpc-allow-plaintext as well until all have them", c.loginOption())
	f.when(none && len(c.RPCNames) > 0, "rpc-names: certificates have names, and this broker uses none between brokers: set rpc-cert, rpc-key and rpc-ca")
	f.when(none && c.RPCAllowPlaintext, "rpc-allow-plaintext: has no effect without rpc-cert, rpc-key and rpc-ca")
	for _, name := range c.RPCNames {
		err := peer.CheckName(name)
		f.when(err != nil, "rpc-names: %w", err)
	}
}

// NeedsRPCCert reports whether clients have to log in, and other brokers do not: the configuration
// has an address for them and no certificate.
func (c *Config) NeedsRPCCert() bool {
	return c.RPCAddr != "" && c.RPCCert+c.RPCKey+c.RPCCA == "" && c.loginOption() != ""
}

// betweenBrokers is how this broker connects to others, and knows them.
func (c *Config) betweenBrokers(id *datadir.Identity, log *slog.Logger) (peer.Config, error) {
	secrets, err := c.rpcTLS(log)
	if err != nil {
		return peer.Config{}, err
	}
	listen, advertised := c.rpc()
	known := append(c.seeds(), cmp.Or(advertised, listen)) // brokers may share a host, or a certificate
	if m := id.Membership(); m != nil {
		for _, o := range m.Members {
			known = append(known, o.Addr)
		}
	}
	return peer.Config{Node: c.NodeID, Boot: id.Session, TLS: secrets, Names: c.RPCNames, Brokers: known, Plaintext: c.RPCAllowPlaintext,
		Log: log, HeartbeatEvery: c.heartbeatEvery}, nil
}

// rpcTLS reads the files, and again when they change; nil without TLS between
// brokers.
func (c *Config) rpcTLS(log *slog.Logger) (func() *peer.TLS, error) {
	if c.RPCCert == "" {
		return nil, nil
	}
	files, err := certfile.Open(certfile.Config{Cert: c.RPCCert, Key: c.RPCKey, CA: c.RPCCA, Options: "rpc-cert, rpc-key, rpc-ca", Log: log})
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
