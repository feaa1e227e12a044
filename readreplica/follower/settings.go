package follower

import (
	"github.com/spf13/pflag"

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

// SetDefaults implements setting.Feature. The defaults are the zero values.
func (s *Settings) SetDefaults() { *s = Settings{} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.BoolVar(&s.Replica, "replica", s.Replica, "run as a read replica: serve a cluster from its bucket, read-only")
	f.StringVar(&s.ReplicaOf, "replica-of", s.ReplicaOf, "ID of the cluster that a read replica serves; optional if the bucket holds only one")
	f.StringSliceVar(&s.ReplicaTopics, "replica-topics", s.ReplicaTopics,
		"topics that a read replica follows, as names or patterns such as orders-*, the same on all its brokers; empty follows all; a list")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	_, err := s.SourceID()
	f.When(err != nil, "replica-of: %q: want a cluster id of 22 characters, as 'tidewater replica' lists them", s.ReplicaOf)
	f.Of("replica-topics", TopicFilter(s.ReplicaTopics).Validate())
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
