package server

import (
	"context"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/clientnet"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/recovery/failover"
	"tidewater/security/certfile"
)

// openAdmin serves health and metrics while the rest is still being opened: the broker is live, but
// not ready.
func (b *Broker) openAdmin(context.Context) error {
	if b.cfg.AdminAddr == "" {
		return nil
	}
	secure, err := b.cfg.AdminTLS(b.log)
	if err != nil {
		return err
	}
	loopback := clientnet.IsLoopback(b.cfg.AdminAddr)
	switch {
	case b.cfg.AdminTokenFile != "" || loopback:
	case b.cfg.LoginOption() != "":
		b.log.Warn("admin-addr is open to other machines and has no token; it serves health, metrics and the console, "+
			"and the admin API when admin-token-file is set", "address", b.cfg.AdminAddr)
	case b.cfg.ConsoleAllowRemote:
		b.log.Warn("the console has no login; everybody who reaches admin-addr can read and delete all data",
			"address", b.cfg.AdminAddr, "option", "console-allow-remote")
	default:
		b.log.Warn("admin-addr is open to other machines and has no token; it serves health and metrics only until admin-token-file is set",
			"address", b.cfg.AdminAddr)
	}
	return b.serve("admin", "admin-addr", b.cfg.AdminAddr, secure, admin.NewHandler(admin.Config{
		TokenFile: b.cfg.AdminTokenFile, Loopback: loopback, Log: b.log, Lines: b.lines, Ready: b.readiness, Metrics: b.registry, Cluster: b.adminCluster,
		Bundle: b.cfg.Bundle, Audit: b.audit, Role: func() *admin.Role { return adminRole(b) },
	}))
}

// Readiness returns the check behind /health/ready. It returns why b is not ready, or nil.
func Readiness(b *Broker) func() error { return b.readiness }

// adminCluster is what the admin address shows and changes, nil until the broker has found its
// cluster.
func (b *Broker) adminCluster() *admin.Cluster {
	if !b.known.Load() {
		return nil
	}
	c := &admin.Cluster{Node: b.cfg.NodeID, Controller: b.controller, Observer: b.observer(), Problems: b.problems(), Promotion: adminPromotion(b)}
	c.TopicJobs = adminTopicJobs(b)
	if b.tables != nil {
		c.ResolveTable, c.MaintainTable = b.tables.Resolve, b.tables.Maintain
	}
	return c
}

// adminRole implements admin.Config.Role.
func adminRole(b *Broker) *admin.Role {
	if !b.ready.Load() {
		return nil
	}
	role, v := &admin.Role{Kind: admin.RoleWritable}, b.controller.View()
	switch {
	case b.replica != nil:
		role.Kind, v = admin.RoleReadReplica, b.replica.SourceView()
		role.LagSeconds, role.Promoting = b.replica.Lag().Seconds(), b.Promotion.Status().State == failover.PromotionRunning
	case b.identity.Rehearsal:
		role.Kind = admin.RoleRehearsal
	}
	role.Cluster, role.Incarnation = cluster.FormatID(v.Identity().ClusterID), v.Identity().Incarnation
	return role
}

// observer is what this broker sees itself.
func (b *Broker) observer() cluster.Observer {
	return cluster.Observer{Up: b.up, Leader: func(id record.PartitionID) (int32, record.LeaderEpoch, bool) {
		if b.replica != nil {
			if node, epoch, ok := b.replica.Leaders.Of(id); ok {
				return node, epoch, true
			}
		}
		h, err := b.parts.Get(id)
		if err != nil {
			return 0, 0, false
		}
		l := h.Leadership()
		return l.Leader, record.LeaderEpoch(l.Term), true
	}}
}

// httpHosts are the names by which clients may reach this broker's HTTP servers on a loopback
// address: those that it is configured with, and the machine's.
func (c *Config) httpHosts() []string {
	hosts := slices.Clone(c.HTTPHosts)
	rpcAddr, rpcAdvertised := c.RPCAddrs()
	addrs := []string{c.KafkaAddr, c.KafkaAdvertised, rpcAddr, rpcAdvertised, c.AdminAddr, c.RegistryAddr, c.CatalogAddr}
	listeners, _ := c.Listeners() // Validate reports the error
	for _, l := range listeners {
		addrs = append(addrs, l.Addr, l.Advertised)
	}
	for _, addr := range addrs {
		if host, _, err := net.SplitHostPort(addr); err == nil && host != "" {
			hosts = append(hosts, host)
		}
	}
	if u, err := url.Parse(c.ConsoleURL); err == nil && u.Host != "" {
		hosts = append(hosts, u.Hostname())
	}
	if name, err := os.Hostname(); err == nil {
		hosts = append(hosts, name)
	}
	return hosts
}

// watchCertificates reads the certificates of the configuration, to know when they end. Their
// listeners read them on their own, and log what is wrong with the files.
func (c *Config) watchCertificates() (admin.Certificates, error) {
	var all admin.Certificates
	for _, w := range []struct{ option, keys, who, cert, key, ca string }{
		{"kafka-cert", "kafka-cert, kafka-key", "Kafka clients", c.KafkaCert, c.KafkaKey, ""},
		{"admin-cert", "admin-cert, admin-key", "tidewater commands, probes and scrapers", c.AdminCert, c.AdminKey, ""},
		{"rpc-cert", "rpc-cert, rpc-key, rpc-ca", "other brokers", c.RPCCert, c.RPCKey, c.RPCCA},
	} {
		if w.cert == "" {
			continue
		}
		files, err := certfile.Open(certfile.Config{Cert: w.cert, Key: w.key, CA: w.ca, Options: w.keys, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			return nil, err
		}
		all = append(all, admin.Certificate{Option: w.option, Who: w.who, Files: files})
	}
	return all, nil
}

// openPorts lists the settings of this broker's open ports.
func (b *Broker) openPorts() (open []string) {
	c := &b.cfg
	add := func(setting, addr string) {
		if addr != "" && !clientnet.IsLoopback(addr) {
			open = append(open, setting+" "+addr)
		}
	}
	listeners, _ := c.Listeners() // Validate reports the error
	for i, l := range listeners {
		if l.Login(c.KafkaCA != "") {
			continue
		}
		if i > 0 {
			add("kafka-listeners "+l.Name, l.Addr)
			continue
		}
		add("kafka-addr", l.Addr)
		// These have the security of kafka-addr, and may be off whatever the settings say.
		if b.httpAddr("registry") != "" {
			add("registry-addr", c.RegistryAddr)
		}
		if b.httpAddr("catalog") != "" {
			add("catalog-addr", c.CatalogAddr)
		}
	}
	if listen, _ := c.RPCAddrs(); c.RPCCert == "" || c.RPCAllowPlaintext {
		add("rpc-addr", listen)
	}
	// Without a token, admin-addr serves other machines health and metrics only, unless the console is
	// opened to them.
	if c.ConsoleAllowRemote && c.AdminTokenFile == "" && c.LoginOption() == "" {
		add("admin-addr", c.AdminAddr)
	}
	return open
}

// problems collects what is wrong here, and on the other brokers.
func (b *Broker) problems() *admin.Problems {
	ps := &admin.Problems{Node: b.cfg.NodeID, OpenPorts: b.openPorts, Others: b.others}
	behind := b.parts.Problems // the followers of what is led here
	if b.replica != nil {
		behind = b.replica.Problems
	}
	replica := func(now time.Time) []problem.Problem { return append(b.parts.Aside.Problems(), behind(now)...) }
	var bucket, table, security func(time.Time) []problem.Problem
	if b.bucket != nil {
		bucket = func(now time.Time) []problem.Problem { return bucketProblems(b, now) }
	}
	if b.tables != nil {
		table = func(time.Time) []problem.Problem { return tableProblems(b) }
	}
	if b.network != nil {
		ps.Network = b.network
		if b.cfg.RPCAllowPlaintext {
			security = admin.PlaintextAllowed(b.network.Stats)
		}
	}
	ps.Sources = []admin.Source{
		{Kind: admin.ProblemDisk, Find: b.dataDirs.Problems},
		{Kind: admin.ProblemBucket, Find: bucket},
		{Kind: admin.ProblemTable, Find: table},
		{Kind: admin.ProblemReplica, Find: replica},
		{Kind: admin.ProblemCertificate, Find: b.certificates.Problems},
		{Kind: admin.ProblemSecurity, Find: security},
		{Kind: admin.ProblemRestore, Find: func(time.Time) []problem.Problem {
			if !b.controller.Leadership().Leading {
				return nil // all brokers would report the same
			}
			return cluster.SuccessionProblems(b.controller.View())
		}},
		{Kind: admin.ProblemAuditLog, Find: b.audit.Problems},
	}
	return ps
}

// answerProblems answers rpc.Problems. A broker that still starts has none to tell.
func (b *Broker) answerProblems(context.Context, int32, rpc.None) ([]rpc.Problem, error) {
	if !b.known.Load() {
		return nil, nil
	}
	return b.problems().Answer(), nil
}

// metrics returns what /metrics shows. Each package declares its own metrics.
func (b *Broker) metrics() metrics.Collector {
	c := slices.Concat(b.parts.Metrics(), b.coordinators.Metrics(), admin.KafkaMetrics(b.kafka.Stats), admin.ClusterMetrics(b.controller, b.observer()))
	c = append(c, b.problems().Metrics(), b.certificates.Metrics())
	c = append(c, b.audit.Metrics()...)
	c = append(c, b.traffic.Metrics(topicNames(b))...)
	if b.network != nil {
		c = append(c, admin.PeerMetrics(b.network.Stats)...)
	}
	if b.bucket != nil {
		c = slices.Concat(c, b.bucket.Metrics(), b.pacer.Metrics(), b.buckets.Metrics(), b.checker.Metrics(), deleteMetrics(b), storeMetrics(b))
	}
	if b.tables != nil {
		c = append(c, b.tables.Metrics()...)
	}
	if b.replica != nil {
		c = append(c, b.replica.Metrics()...)
	}
	return c
}
