package server

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus/collectors"

	"tidewater/broker/admin"
	"tidewater/broker/auditlog"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/clientnet"
	"tidewater/internal/observe/metrics"
)

// adminComponent serves health and metrics while the rest still opens: the broker is live, but not
// ready. A broker without admin-addr still reports its problems to the others.
func (b *Broker) adminComponent() Component {
	return Component{
		Name: "admin", Open: b.openAdmin,
		Calls:   func(n *peer.Network) { n.Handle(rpc.Problems.Answer(b.answerProblems)) },
		Loops:   func() []Loop { return []Loop{periodic("suppressed log lines", time.Minute, b.lines.Report)} },
		Metrics: func() metrics.Collector { return metrics.Collector{b.problems().Metrics(), b.certificates.Metrics()} },
		Problems: func() []admin.Source {
			return []admin.Source{{Kind: admin.ProblemCertificate, Find: b.certificates.Problems}}
		},
	}
}

func (b *Broker) openAdmin(context.Context) error {
	if b.cfg.AdminAddr == "" {
		return nil
	}
	secure, err := b.cfg.AdminTLS(b.log)
	if err != nil {
		return err
	}
	b.cfg.WarnIfOpen(b.log, b.cfg.LoginOption() != "", b.cfg.ConsoleAllowRemote)
	h := b.guard("admin", admin.NewHandler(admin.Config{
		TokenFile: b.cfg.AdminTokenFile, Loopback: clientnet.IsLoopback(b.cfg.AdminAddr), Log: b.log, Lines: b.lines, Ready: b.Readiness,
		Metrics: b.registry, Cluster: b.adminCluster, Role: b.adminRole, Bundle: b.cfg.Bundle, Audit: b.audit, Kerberos: b.cfg.UsesKerberos(),
	}))
	// The console serves browsers, so it has checks of its own.
	b.console = b.newConsole()
	return b.listen("admin", b.cfg.AdminAddr, secure, b.console.BelowPath(b.audit.Handler(auditlog.Console, b.console.Before(h))))
}

// adminCluster is what the admin address shows and changes, nil until the broker has found its
// cluster.
func (b *Broker) adminCluster() *admin.Cluster {
	if !b.known.Load() {
		return nil
	}
	c := &admin.Cluster{Node: b.cfg.NodeID, Controller: b.controller, Observer: b.observer(), Problems: b.problems(), Promotion: b.Promotion.Admin(b.written),
		Authenticator: b.authenticator}
	for _, p := range b.components {
		if p.Admin != nil {
			p.Admin(c)
		}
	}
	return c
}

// adminRole implements admin.Config.Role.
func (b *Broker) adminRole() *admin.Role {
	if !b.ready.Load() {
		return nil
	}
	return b.role.describe()
}

// answerProblems answers rpc.Problems. A broker that still starts has none to tell.
func (b *Broker) answerProblems(context.Context, int32, rpc.None) ([]rpc.Problem, error) {
	if !b.known.Load() {
		return nil, nil
	}
	return b.problems().Answer(), nil
}

// metricsComponent begins to serve the metrics of all components.
func (b *Broker) metricsComponent() Component {
	return Component{Name: "metrics", Open: func(context.Context) error {
		b.registry.MustRegister(b.metrics(), b.took.Requests, b.took.Flushes, b.meter.Seconds,
			collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		return nil
	}}
}
