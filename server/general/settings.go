// Package general has the settings of a broker that several features share: its id, its data
// directories and its memory. Each other setting is in the package of its feature.
package general

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/memory"
	"tidewater/internal/setting"
)

// Settings are those of a broker as a whole.
type Settings struct {
	// DataDir has the journal, segments, controller state and chunk cache. MoreDataDirs are additional
	// directories, each on a disk of its own, with its own journal and a part of the partitions. A
	// start can add one.
	DataDir      string
	MoreDataDirs []string
	// NodeID is this broker's id in the cluster, from 0 on. Rack is its rack or zone: replicas are
	// spread over racks, and consumers read nearby.
	NodeID int32
	Rack   string
	// Memory is the limit in bytes for the broker and its child processes. 0 follows the machine or
	// the container. OwnsProcess says that nothing else runs in the process, so that the broker can
	// measure and limit all of its memory. Such a program calls Main of schema/trial.
	Memory      int64
	OwnsProcess bool
	// GroupInitialDelay is how long a new group waits for more members.
	// group.initial.rebalance.delay.ms in KafkaProperties takes precedence.
	GroupInitialDelay time.Duration
	// KafkaProperties are broker properties with Kafka's names: those for groups and offsets, and
	// defaults of topics, such as group.max.size and log.retention.ms.
	KafkaProperties map[string]string
	// HTTPHosts are additional host names by which clients reach the HTTP servers on a loopback
	// address, and the console on any address. Requests for any other name are refused, since a web
	// page could have sent them (webguard).
	HTTPHosts []string
	// LinkKeysFile has the logins of cluster links at their sources. It need not exist.
	LinkKeysFile string
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() {
	*s = Settings{DataDir: "data", NodeID: 1, LinkKeysFile: "link-keys.yaml", GroupInitialDelay: 3 * time.Second} // the delay is Kafka's
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.DataDir, "data-dir", s.DataDir, "directory for the journal, segments and cache")
	f.StringSliceVar(&s.MoreDataDirs, "more-data-dirs", s.MoreDataDirs,
		"additional data directories, each on its own disk; partitions are spread over all directories; a list")
	f.Int32Var(&s.NodeID, "node-id", s.NodeID, "ID of this broker, unique in the cluster")
	f.StringVar(&s.Rack, "rack", s.Rack, "rack or zone of this broker: replicas are spread over racks, and consumers read from their own rack")
	f.DurationVar(&s.GroupInitialDelay, "group-initial-delay", s.GroupInitialDelay,
		"how long a new consumer group waits for more members before the first rebalance")
	f.StringToStringVar(&s.KafkaProperties, "kafka-properties", s.KafkaProperties,
		"Kafka broker properties for groups, offsets and topic defaults, by their Kafka names, such as group.max.size=200,log.retention.hours=24")
	f.Var((*setting.Bytes)(&s.Memory), "memory",
		"most memory for the broker and its child processes, such as 4GiB; 0 takes 7/8 of a container, or a quarter of the machine")
	f.StringVar(&s.LinkKeysFile, "link-keys-file", s.LinkKeysFile,
		"YAML file with the logins and certificates of cluster links at their sources; read for each new connection")
	f.StringSliceVar(&s.HTTPHosts, "http-hosts", s.HTTPHosts, "additional host names by which HTTP clients reach this broker on loopback addresses, "+
		"and its console on any address, such as the name that a proxy forwards; a list")
}

// Validate implements setting.Feature.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(s.DataDir == "", "data-dir: want a directory")
	f.When(slices.Contains(s.MoreDataDirs, ""), "more-data-dirs: a directory name is empty")
	f.When(s.NodeID < 0, "node-id: %d: want 0 or more", s.NodeID)
	f.When(s.Memory != 0 && s.Memory < memory.TotalMin, "memory: %d bytes: want at least %d", s.Memory, memory.TotalMin)
	for _, err := range kafkaconfig.CheckBroker(s.KafkaProperties) {
		f.Of("kafka-properties", err)
	}
	f.When(slices.ContainsFunc(s.HTTPHosts, func(host string) bool { return host == "" || strings.ContainsAny(host, ":/*") }),
		"http-hosts: %q: want host names without scheme and port", s.HTTPHosts)
	return f.Err()
}
