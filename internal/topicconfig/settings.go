package topicconfig

import (
	"time"

	"tidewater/internal/record"
)

// Unlimited is "no bound" for sizes, and for durations that may be without end.
const Unlimited = -1

// Settings are a topic's properties, typed, with defaults filled in. A
// duration of Unlimited (-1) is without end; longer than time.Duration can
// say is cut to its maximum, 292 years.
type Settings struct {
	// CleanupDelete and CleanupCompact come from cleanup.policy; neither keeps
	// everything.
	CleanupDelete  bool
	CleanupCompact bool

	// CompressionProducer keeps batches as they come; otherwise Compression is
	// the codec that every batch is brought to.
	CompressionProducer bool
	Compression         record.Codec

	DeleteRetention        time.Duration // how long tombstones stay after compaction
	MinCompactionLag       time.Duration
	MaxCompactionLag       time.Duration
	MinCleanableDirtyRatio float64

	MaxMessageBytes   int
	MinInsyncReplicas int

	LogAppendTime      bool
	TimestampBeforeMax time.Duration // how far a timestamp may lie behind the broker's clock
	TimestampAfterMax  time.Duration // how far it may lie ahead

	Retention      time.Duration
	RetentionBytes int64 // per partition
	// LocalRetention and LocalRetentionBytes bound the hot tier of a tiered
	// topic; Kafka's -2 is already replaced by Retention and RetentionBytes.
	LocalRetention      time.Duration
	LocalRetentionBytes int64

	SegmentBytes int64
	SegmentAge   time.Duration

	// Tiered is remote.storage.enable: sealed segments go to the bucket.
	Tiered bool
	// CopyDisabled is remote.log.copy.disable: no new record goes to the bucket.
	CopyDisabled bool
	// CopyLag and CopyLagBytes delay the upload of sealed segments (DelaysCopy). Kafka's -1 is
	// already replaced by local retention; Unlimited means that the lag is not checked.
	CopyLag      time.Duration
	CopyLagBytes int64
	// RemoteDeleteOnDisable allows switching Tiered off, which discards the records that are only in
	// the bucket.
	RemoteDeleteOnDisable bool
	// RemoteDelete: deleting the topic deletes its objects (after the grace
	// period).
	RemoteDelete bool

	// WriteCaching answers acks=all when a majority has the records in memory.
	WriteCaching bool

	// TrustedProducers appends batches without a check of their records.
	TrustedProducers bool

	// ReadReplica is the address of the source bucket; empty for a topic of
	// this cluster.
	ReadReplica string
	// TakesDeadLetters says that share groups may write their dead letters to the topic.
	TakesDeadLetters bool

	Iceberg Iceberg
	Policy  Policy
}

// TakesDeadLetters is the property of Settings.TakesDeadLetters (KIP-1191).
const TakesDeadLetters = "errors.deadletterqueue.group.enable"

// Iceberg is what a topic's table looks like.
type Iceberg struct {
	Mode Mode
	// JSONSchema is the text of tidewater.iceberg.json.schema.
	JSONSchema string
	// Registry lets mode auto read the schema registry.
	Registry bool
	// KeyFields makes mode auto read the fields of keys, too.
	KeyFields bool
	Namespace string
	// Catalog is the external catalog that has the table, and Publish the one to which it is published.
	// Each is a name in the broker's configuration, or empty.
	Catalog, Publish string
	// Partition is the parsed tidewater.iceberg.partition.spec; empty for an
	// unpartitioned table.
	Partition []PartitionTerm
	// TargetLag is how far a table without readers may be behind. TargetLagSet is false if neither the
	// topic nor the cluster has chosen it.
	TargetLag    time.Duration
	TargetLagSet bool
	// LoadLag is how old the table may be before a load causes a commit.
	LoadLag time.Duration
	// AllowIncomplete lets operations remove records that the table fails to commit.
	AllowIncomplete bool
	// MaxLag is how far behind the table may be before producers are slowed; Unlimited for never.
	MaxLag  time.Duration
	Invalid InvalidAction
	// DeleteTable: deleting the topic drops its table.
	DeleteTable bool
	// Compaction: the broker merges small data files.
	Compaction bool
	// TimeType is the type of columns for times of the day.
	TimeType TimeType
	// UUIDAsString and FixedAsBinary replace the column types uuid and fixed.
	UUIDAsString, FixedAsBinary bool
	Upsert                      Upsert
	// FormatVersion is the lowest Iceberg format version of the table.
	FormatVersion int
}

// Upsert is how records replace the rows of their keys.
type Upsert string

// The values of tidewater.iceberg.upsert.
const (
	UpsertNone     Upsert = "none"
	UpsertKey      Upsert = "key"
	UpsertDebezium Upsert = "debezium"
)

// UpsertName returns the value of tidewater.iceberg.upsert, or "" if each record adds a row.
func (i Iceberg) UpsertName() string {
	if i.Upsert == UpsertNone {
		return ""
	}
	return string(i.Upsert)
}

// TimeType is how a table keeps times of the day.
type TimeType string

// The types of columns for times of the day.
const (
	TimeAsTime   TimeType = "time"
	TimeAsString TimeType = "string"
	TimeAsLong   TimeType = "long"
)

// On reports whether the topic has a table.
func (i Iceberg) On() bool { return i.Mode != ModeDisabled }

// InvalidAction is what happens to a record that does not fit the table.
type InvalidAction string

// The actions for a record that does not fit.
const (
	InvalidToDLQ InvalidAction = "dlq_table"
	InvalidDrop  InvalidAction = "drop"
	InvalidFail  InvalidAction = "fail"
)

// Defaults are the settings of a topic without any property.
func Defaults() Settings {
	s, _ := Parse(nil)
	return s
}
