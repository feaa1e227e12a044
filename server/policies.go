package server

import (
	"context"

	"tidewater/broker/admin"
	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/policies"
	"tidewater/internal/observe/metrics"
)

// policiesComponent validates and masks what producers send.
func (b *Broker) policiesComponent() Component {
	var p *policies.Policies
	return Component{
		Name: "policies",
		Open: func(context.Context) error {
			p = policies.New(policies.Config{Settings: b.cfg.PolicySettings, Node: b.cfg.NodeID, Controller: b.controller, Registry: b.schemas.Get,
				Schemas: b.schemas.Cache, Replicas: b.partitions, Network: b.member.Calls(), Memory: b.memory, Log: b.log, Admit: b.dataDirs.Admit})
			b.topics.Enforced = p.Await
			return nil
		},
		Calls: func(n *peer.Network) { n.Handle(rpc.Enforce.Answer(rpc.JSON(p.Answer))) },
		Loops: func() []Loop {
			return []Loop{periodic("policies", policies.RefreshEvery, p.Refresh), retrying(b.log, "config floors", policies.RefreshEvery, p.ReachFloors)}
		},
		Metrics:  func() metrics.Collector { return p.Metrics() },
		Problems: func() []admin.Source { return []admin.Source{admin.Timeless(admin.ProblemPolicy, p.Problems)} },
		Kafka:    func(c *kafka.Config) { c.Policies = p },
	}
}
