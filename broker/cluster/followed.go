package cluster

// FollowedProperty marks a topic that a read replica follows. Its value is the source's bucket.
const FollowedProperty = "tidewater.readreplica"

// Followed reports whether the topic is one that a read replica follows. Such a topic has no Raft
// groups, and every broker can serve it. Its replicas are placeholders: they are no load for their
// broker, and never move.
func (t *Topic) Followed() bool { return t.Configs[FollowedProperty] != "" }
