package server

import (
	"fmt"
	"maps"
	"syscall"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/internal/kafkaconfig"
)

const (
	initialDelayProperty = "group.initial.rebalance.delay.ms"
	connectionsProperty  = "max.connections"
)

// groupDelay is how long a new group waits for more members.
func (c *Config) groupDelay() time.Duration {
	if _, set := c.KafkaProperties[initialDelayProperty]; set {
		return kafkaconfig.Broker(c.KafkaProperties).Millis(initialDelayProperty)
	}
	return c.GroupInitialDelay
}

// fileDefaults returns the settings that a successor of this cluster needs.
func (c *Config) fileDefaults() map[string]string {
	return kafkaconfig.FileDefaults{Properties: c.KafkaProperties, DeleteGrace: c.DeleteGrace,
		RestoreWindow: c.RestoreWindow, ReplicationFactor: c.DefaultReplicationFactor}.Encode()
}

// connectionsMax leaves a quarter of the files that the process may open to segments,
// journals and other brokers: a crowd of clients must not keep the broker from its disk.
func (c *Config) connectionsMax() int {
	n := int(kafkaconfig.Broker(c.KafkaProperties).Int(connectionsProperty))
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return n // not known: the accept that finds none is tried again
	}
	return int(min(uint64(n), uint64(files.Cur)/4*3))
}

// settings are those of this broker that clients can ask for.
func (b *Broker) settings() []kafka.BrokerConfig {
	c := &b.cfg
	s := kafka.BrokerSettings{
		Node: c.NodeID, Rack: c.Rack, DataDirs: append([]string{c.DataDir}, c.MoreDataDirs...), AutoCreateTopics: c.AutoCreateTopics,
		Partitions: c.DefaultPartitions, PartitionsSet: c.DefaultPartitions != Default().DefaultPartitions,
		ReplicationFactor:    cluster.DefaultReplicas(b.controller.View(), c.DefaultReplicationFactor, len(c.SeedAddrs())),
		ReplicationFactorSet: c.DefaultReplicationFactor != 0,
		Properties:           map[string]string{},
	}
	if registered := b.controller.View().Broker(c.NodeID); registered != nil {
		s.Listeners = registered.Listeners
	}
	maps.Copy(s.Properties, c.KafkaProperties)
	s.Properties[initialDelayProperty], s.Properties[connectionsProperty] = fmt.Sprint(c.groupDelay().Milliseconds()), fmt.Sprint(c.connectionsMax())
	return s.Configs()
}
