package kafkaconfig

// streamsProperties are those of a streams group (KIP-1071).
func streamsProperties() []Definition {
	session := integer(1).named("streams.session.timeout.ms", "",
		"How long a member of this group can go without a heartbeat before it is removed, in the streams protocol.")
	session.Broker, session.Above = "group.streams.session.timeout.ms", "streams.heartbeat.interval.ms"
	session.Least, session.Most = "group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"
	heartbeat := integer(1).named("streams.heartbeat.interval.ms", "", "How often members of this group send heartbeats, in the streams protocol.")
	heartbeat.Broker = "group.streams.heartbeat.interval.ms"
	heartbeat.Least, heartbeat.Most = "group.streams.min.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"
	standbys := integer(0).named("streams.num.standby.replicas", "", "How many other processes keep a copy of a task's state.")
	standbys.Broker, standbys.Most = "group.streams.num.standby.replicas", "group.streams.max.standby.replicas"
	delay := integer(0).named("streams.initial.rebalance.delay.ms", "", "How long this group waits for more members when it is new.")
	delay.Broker = "group.streams.initial.rebalance.delay.ms"
	return []Definition{session, heartbeat, standbys, delay}
}

func streamsBrokers() []Definition {
	return []Definition{
		integer(1).named("group.streams.max.size", "10000", "The maximum number of members of a streams group."),
		integer(1).named("group.streams.session.timeout.ms", "45000", "How long a member of a streams group can go without a heartbeat before it is removed."),
		integer(1).named("group.streams.min.session.timeout.ms", "45000", "The shortest streams.session.timeout.ms that a group can have."),
		integer(1).named("group.streams.max.session.timeout.ms", "60000", "The longest streams.session.timeout.ms that a group can have."),
		integer(1).named("group.streams.heartbeat.interval.ms", "5000", "How often members of streams groups send heartbeats."),
		integer(1).named("group.streams.min.heartbeat.interval.ms", "5000", "The shortest streams.heartbeat.interval.ms that a group can have."),
		integer(1).named("group.streams.max.heartbeat.interval.ms", "15000", "The longest streams.heartbeat.interval.ms that a group can have."),
		integer(0).named("group.streams.num.standby.replicas", "0", "How many other processes keep a copy of a task's state."),
		integer(0).named("group.streams.max.standby.replicas", "2", "The highest streams.num.standby.replicas that a group can have."),
		integer(0).named("group.streams.initial.rebalance.delay.ms", "3000", "How long a new streams group waits for more members."),
	}
}
