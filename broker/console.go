package broker

import (
	"context"

	"tidewater/broker/console"
	"tidewater/broker/console/relay"
	"tidewater/broker/rpc"
	"tidewater/internal/clientnet"
)

// newConsole returns the web console. It requires a login as soon as Kafka clients or the admin API
// do.
func newConsole(b *Broker) *console.Console {
	cfg := console.Config{
		Node: b.cfg.NodeID, Build: b.cfg.Build, Hosts: b.cfg.httpHosts(), TokenFile: b.cfg.AdminTokenFile,
		Private: clientnet.IsLoopback(b.cfg.AdminAddr) || b.cfg.ConsoleAllowRemote, Log: b.log, Lines: b.lines,
	}
	switch {
	case b.cfg.loginOption() != "":
		cfg.Login = console.PasswordLogin
	case b.cfg.AdminTokenFile != "":
		cfg.Login = console.TokenLogin
	}
	return console.New(cfg)
}

// openConsole connects the console with the running broker. A broker without admin-addr still
// answers the consoles of the others.
func openConsole(b *Broker) func(context.Context) error {
	return func(context.Context) error {
		var network rpc.Network
		if b.network != nil {
			network = b.network
		}
		kafka := relay.New(b.cfg.NodeID, b.kafka, network)
		if b.network != nil {
			b.network.Handle(rpc.Kafka.Answer(kafka.Answer))
		}
		if b.console == nil {
			return nil
		}
		c := &console.Cluster{
			View: b.controller.View, Settings: b.controller.Settings, Admin: b.adminCluster(), Kafka: kafka, Schemas: b.schemas.Get,
			Authorizer: b.authorizer(), Logins: b.logins(), Stamp: b.users().Stamp,
		}
		b.console.Attach(c)
		return nil
	}
}
