package server

import (
	"context"

	"tidewater/broker/admin"
	"tidewater/broker/deadletters"
	"tidewater/broker/loopback"
)

// deadLettersComponent writes the dead letters of share groups, as a client of the Kafka API.
func (b *Broker) deadLettersComponent() Component {
	w := deadletters.New()
	return Component{
		Name: "dead letters", Metrics: w.Metrics,
		Open: func(context.Context) error {
			w.Open(deadletters.Config{
				Shares: b.coordinators.Shares, Controller: b.controller, Leader: b.coordinators.LeaderOf, Log: b.log,
				Kafka: loopback.NewCaller(b.cfg.NodeID, b.kafka, b.member.Calls()), Authorizer: b.authenticator.Authorizer(),
				Password: b.authenticator.Users().Stamp, Tiered: b.role.tiered, Memory: b.memory,
			})
			return nil
		},
		Loops:    func() []Loop { return []Loop{{"dead letters", w.Run}} },
		Problems: func() []admin.Source { return []admin.Source{admin.Timeless(admin.ProblemDeadLetters, w.Problems)} },
	}
}
