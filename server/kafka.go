package server

import (
	"context"
	"fmt"
	"net"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/kafka"
	"tidewater/broker/registry"
	"tidewater/broker/topics"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/security/kerberos"
)

// kafkaComponent serves Kafka clients, and those of the schema registry with the same security.
func (b *Broker) kafkaComponent() Component {
	revoke := func(ctx context.Context) error { return b.authenticator.Users().Watch(ctx, b.kafka.CloseRevoked) }
	return Component{Name: "kafka", Open: b.openKafka, Metrics: func() metrics.Collector { return admin.KafkaMetrics(b.kafka.Stats) },
		Loops: func() []Loop { return []Loop{{"revoked logins", revoke}} }}
}

// kerberosComponent checks the tickets of Kafka clients, and watches the keytab. gate is valid once
// the controller's component is open.
func kerberosComponent(cfg *Config, gate func() *access.Authenticator) Component {
	var a *kerberos.Acceptor
	return Component{
		Name: "kerberos", Absent: !cfg.UsesKerberos(),
		Open: func(context.Context) (err error) {
			a, err = kerberos.Open(cfg.Kerberos(cfg.KafkaProperties), gate().Log)
			gate().Kerberos = a
			return err
		},
		Loops:    func() []Loop { return []Loop{periodic("keytab", kerberos.RefreshEvery, a.Refresh)} },
		Metrics:  func() metrics.Collector { return a.Metrics() },
		Problems: func() []admin.Source { return []admin.Source{admin.Timeless(admin.ProblemSecurity, a.Problems)} },
	}
}

func (b *Broker) openKafka(ctx context.Context) error {
	doors, err := b.authenticator.Doors()
	if err != nil {
		return err
	}
	cfg := b.kafkaConfig()
	for _, d := range doors {
		cfg.Listeners = append(cfg.Listeners, kafka.Listener{Name: d.Name, Addr: d.Addr, TLS: d.TLS, CertificateName: d.CertificateName, Logins: d.Logins})
	}
	// The broker registers with the controller before it accepts the first client. Otherwise an early
	// client would find a cluster without brokers, which cannot create topics.
	var unregistered error
	cfg.Listening = func(at []net.Addr) error {
		if unregistered = b.member.Register(ctx, at); unregistered == nil {
			b.sweep()
		}
		return unregistered
	}
	b.kafka, err = kafka.Open(cfg)
	if unregistered != nil {
		return unregistered
	}
	if err != nil {
		return fmt.Errorf("%w (choose another with --kafka-addr or --kafka-listeners)", err)
	}
	b.httpSecurity = registry.Security{Logins: doors[0].Logins, CertificateName: doors[0].CertificateName, Authorizer: b.authenticator.Authorizer()}
	b.httpTLS = doors[0].TLS
	return b.serveClients("registry", b.cfg.RegistryAddr, b.cfg.RegistryIfFree, b.guard("registry", b.schemas.Handler(b.httpSecurity)))
}

// kafkaConfig connects the Kafka API with the components of the broker.
func (b *Broker) kafkaConfig() kafka.Config {
	cfg := kafka.Config{
		NodeID: b.cfg.NodeID, Authorizer: b.authenticator.Authorizer(), BrokerConfigs: b.settings, Listing: b.directory.Listing,

		View: func() kafka.View { return b.controller.View() }, ControllerID: func() int32 { return b.controller.Leadership().Leader },
		Alive: b.member.Alive, Answers: b.member.Answers,

		Cluster: b.topics, AutoCreateTopics: func() bool { return b.controller.View().Settings().CreatesTopics(b.cfg.AutoCreateTopics) },
		KeptTopic: schema.Topic, OffsetsTopic: topics.ForCoordinators(b.role.tiered), TransactionsTopic: topics.ForCoordinators(b.role.tiered),

		Partitions: b, LogDirs: b.partitions.Moves.Describe, MoveReplica: b.partitions.Moves.Move,
		ProduceDelay: func(user, _ string, id record.PartitionID, _, bytes int) time.Duration {
			return b.dataDirs.ProduceDelay(user, id, bytes)
		},

		AwaitCoordinator: b.coordinators.Groups.AwaitLeader,
		Groups:           b.coordinators.Groups, Shares: b.coordinators.Shares, Ends: b.coordinators.HighWatermarks,

		Memory:     b.memory,
		Handshakes: b.handshakes, ConnectionsMax: kafkaconfig.Broker(b.cfg.KafkaProperties).ConnectionsMax(b.cfg.MemoryBytes()),
		ConnectionsPerIPMax: int(kafkaconfig.Broker(b.cfg.KafkaProperties).Int("max.connections.per.ip")),

		Log: b.log, Loggers: b.levels, Lines: b.lines, Audit: b.audit, Took: b.took.Request, Traffic: &b.traffic, Tracer: b.cfg.Tracer,
	}
	for _, p := range b.components {
		if p.Kafka != nil {
			p.Kafka(&cfg)
		}
	}
	return cfg
}
