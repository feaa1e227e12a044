package group

import "time"

// The settings of a streams group, from its own properties or those of its broker.

func (c *Config) streamsSession(group string) time.Duration {
	return c.Properties(group).Millis("streams.session.timeout.ms")
}

func (c *Config) streamsHeartbeat(group string) time.Duration {
	return c.Properties(group).Millis("streams.heartbeat.interval.ms")
}

// streamsDelay returns how long a new group waits for more members.
func (c *Config) streamsDelay(group string) time.Duration {
	return c.Properties(group).Millis("streams.initial.rebalance.delay.ms")
}

// streamsStandbys returns how many copies of a task's state other processes keep.
func (c *Config) streamsStandbys(group string) int {
	return int(c.Properties(group).Int("streams.num.standby.replicas"))
}
