package topics

import (
	"time"

	"github.com/spf13/pflag"

	"tidewater/internal/setting"
)

// Settings say how topics are created and placed.
type Settings struct {
	// AutoCreateTopics creates a topic when a client first uses it.
	AutoCreateTopics bool
	// DefaultPartitions and DefaultReplicationFactor are for topics that do not specify them. 0
	// replicas are 3, or as many as there are seeds if that is fewer.
	DefaultPartitions        int32
	DefaultReplicationFactor int16
	// BalanceAfter is how long the load of the brokers must be uneven before partitions move to balance
	// it.
	BalanceAfter time.Duration
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() { *s = Settings{DefaultPartitions: 1, BalanceAfter: time.Minute} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.BoolVar(&s.AutoCreateTopics, "auto-create-topics", s.AutoCreateTopics,
		"create a topic when a client first uses it; auto.create.topics.enable in 'tidewater cluster properties' overrides this")
	f.Int32Var(&s.DefaultPartitions, "default-partitions", s.DefaultPartitions, "number of partitions if a new topic does not specify it")
	f.Int16Var(&s.DefaultReplicationFactor, "default-replication-factor", s.DefaultReplicationFactor,
		"replication factor if a new topic does not specify it; 0 means 3, or the number of seeds if that is smaller")
	f.DurationVar(&s.BalanceAfter, "balance-after", s.BalanceAfter, "how long the load must be uneven before partitions move to even it out")
	_ = f.MarkHidden("balance-after") // only tests are in such a hurry
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(s.DefaultPartitions < 1, "default-partitions: %d: want 1 or more", s.DefaultPartitions)
	f.When(s.DefaultReplicationFactor < 0, "default-replication-factor: %d: want 1 or more, or 0 for the default", s.DefaultReplicationFactor)
	f.When(s.BalanceAfter < 0, "balance-after: %s: want 0 or more", s.BalanceAfter)
	return f.Err()
}
