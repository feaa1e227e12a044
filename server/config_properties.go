package server

import (
	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/internal/kafkaconfig"
)

// fileDefaults returns the settings that a successor of this cluster needs.
func (c *Config) fileDefaults() map[string]string {
	return kafkaconfig.FileDefaults{Properties: c.KafkaProperties, DeleteGrace: c.DeleteGrace,
		RestoreWindow: c.RestoreWindow, ReplicationFactor: c.DefaultReplicationFactor}.Encode()
}

// settings are those of this broker that clients can ask for.
func (b *Broker) settings() []kafka.BrokerConfig {
	c := &b.cfg
	s := kafka.BrokerSettings{
		Node: c.NodeID, Rack: c.Rack, DataDirs: append([]string{c.DataDir}, c.MoreDataDirs...), AutoCreateTopics: c.AutoCreateTopics,
		Partitions: c.DefaultPartitions, PartitionsSet: c.DefaultPartitions != Default().DefaultPartitions,
		ReplicationFactor:    cluster.DefaultReplicas(b.controller.View(), c.DefaultReplicationFactor, len(c.SeedAddrs())),
		ReplicationFactorSet: c.DefaultReplicationFactor != 0,
		Properties:           c.WithKerberos(c.KafkaProperties).InEffect(c.GroupInitialDelay, c.MemoryBytes()),
	}
	if registered := b.controller.View().Broker(c.NodeID); registered != nil {
		s.Listeners = registered.Listeners
	}
	return s.Configs()
}
