package server

import (
	"context"

	"tidewater/broker/loopback"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/console"
	"tidewater/console/connect"
	"tidewater/console/report"
	"tidewater/console/report/local"
	"tidewater/console/watch"
	"tidewater/internal/clientnet"
)

// newConsole returns the web console. It requires a login as soon as Kafka clients or the admin API
// do.
func (b *Broker) newConsole() *console.Console {
	cfg := console.Config{
		Node: b.cfg.NodeID, Build: b.cfg.Build, Hosts: b.cfg.httpHosts(), TokenFile: b.cfg.AdminTokenFile,
		Private: clientnet.IsLoopback(b.cfg.AdminAddr) || b.cfg.ConsoleAllowRemote, Log: b.log, Lines: b.lines,
		URL: b.cfg.BrowserURL(), Provider: b.cfg.OIDCClient(console.TokenProvider(b.log)),
		Audited: b.audit != nil, Memory: b.memory,
	}
	switch {
	case b.cfg.LoginOption() != "":
		cfg.Login = console.PasswordLogin
	case b.cfg.AdminTokenFile != "":
		cfg.Login = console.TokenLogin
	}
	return console.New(cfg)
}

// consoleComponent connects the console with the running broker. A broker without admin-addr still
// answers the consoles of the others.
func (b *Broker) consoleComponent() Component {
	var (
		relay   *loopback.Relay
		reports *report.Service
		watcher *watch.Watcher
	)
	return Component{
		Name: "console",
		Open: func(context.Context) (err error) {
			var limited rpc.Network
			if !b.member.Alone() {
				limited = loopback.Limited(b.member.Network, report.CallsMax)
			}
			if watcher, err = watch.New(b.cfg.ConsoleWatch); err != nil {
				return err
			}
			relay, reports = loopback.New(b.cfg.NodeID, b.kafka, b.member.Calls()), b.newReports(limited, watcher)
			if b.console == nil {
				return nil
			}
			c := &console.Cluster{Kafka: relay, Reports: reports, Admin: b.adminCluster()}
			c.Admin.Problems.Network = limited
			// A read replica or a rehearsal may have the settings of its source, but it has no replicas.
			if b.written != nil {
				c.Watcher = watcher
				b.run(Loop{"watch", func(ctx context.Context) error { return watcher.Run(ctx, b.ClusterID()) }})
			}
			return b.attachConsole(c)
		},
		Calls: func(n *peer.Network) {
			n.Handle(rpc.Kafka.Answer(relay.Answer))
			n.HandleGuarded(rpc.Report.Answer(rpc.JSON(reports.Answer)))
		},
		Loops: func() []Loop { return []Loop{{"history", reports.Run}} },
	}
}

// newReports returns what reports this broker's state to consoles, and asks the others for theirs.
func (b *Broker) newReports(network rpc.Network, watcher *watch.Watcher) *report.Service {
	own := &local.Broker{
		Controller: b.controller, Replicas: b.partitions, Coordinators: b.coordinators, Kafka: b.kafka, Partition: b.Partition,
		Bucket: b.bucket, Tables: b.tables,
	}
	return report.New(report.Config{
		Node: b.cfg.NodeID, Started: b.began, Network: network, Others: b.member.Others,
		Dirs: b.partitions.Moves.Describe, Metrics: b.metrics(), Requests: b.took.Requests, Jobs: local.MountJobs(b.mounts),
		Partitions: own.Partitions, Time: own.Time, Awaited: own.Awaited, Readings: own.Readings, Throttled: own.Throttled, Elsewhere: own.Elsewhere,
		WatchedLag: func() (float64, bool) { return watcher.Lag(b.ClusterID()) },
	})
}

// attachConsole completes c with the components of the broker, and lets the console show it.
func (b *Broker) attachConsole(c *console.Cluster) (err error) {
	c.View, c.Settings = b.controller.View, b.controller.Settings
	c.Authorizer, c.Logins, c.Stamp = b.authenticator.Authorizer(), b.authenticator.Logins(), b.authenticator.Users().Stamp
	if b.cfg.CatalogAddr != "" {
		c.Catalog = func() string { return b.cfg.HTTPScheme() + "://" + b.CatalogAddr() }
	}
	if c.Connect, err = connect.Clients(b.cfg.ConnectClusters, b.cfg.ConnectKeysFile); err != nil {
		return err
	}
	for _, p := range b.components {
		if p.Console != nil {
			p.Console(c)
		}
	}
	b.console.Attach(c)
	return nil
}
