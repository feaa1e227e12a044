package mirror

import (
	"tidewater/broker/cluster"
	"tidewater/internal/setting"
)

// Settings say whether a broker is a read replica, and what it follows.
type Settings struct {
	// Replica makes this broker a read replica of a cluster in the bucket. ReplicaOf is the id of that
	// cluster. It may be empty if the bucket has only one.
	Replica   bool
	ReplicaOf string
	// ReplicaTopics are the topics that a read replica follows, as names or patterns; empty is all.
	ReplicaTopics []string
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	_, err := s.SourceID()
	f.When(err != nil, "replica-of: %q: want a cluster id of 22 characters, as 'tidewater replica' lists them", s.ReplicaOf)
	f.Of("replica-topics", Choice(s.ReplicaTopics).Validate())
	f.When(len(s.ReplicaTopics) > 0 && !s.Replica, "replica-topics: only a read replica follows topics: remove this setting, or run 'tidewater replica'")
	return f.Err()
}

// SourceID returns the id in ReplicaOf. Without one it returns zero, which stands for the only
// cluster in the bucket.
func (s *Settings) SourceID() (id [16]byte, err error) {
	if s.ReplicaOf == "" {
		return id, nil
	}
	return cluster.ParseID(s.ReplicaOf)
}
