package group

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
)

// PartitionsDefault is the default of offsets.topic.num.partitions. Kafka's 50 is for clusters of
// many brokers. Here each partition is a Raft group, and 8 are enough to divide the groups of a
// small cluster. It cannot be changed once there are groups, since it decides which partition has a
// group's records.
const PartitionsDefault = 8

// Config configures a Coordinator. Zero fields take Kafka's defaults.
type Config struct {
	// Partitions is the number of partitions of __consumer_offsets, 0 while
	// the topic does not exist.
	Partitions func() int32
	// Topics describes the existing topics. With nil, every name exists.
	Topics Topics
	// Properties returns the properties of a group, including those of its broker; nil is Kafka's
	// defaults.
	Properties func(group string) kafkaconfig.Group
	// LostFrom returns the offset from which a partition's records of a leader epoch are lost, because
	// the log ended there after a restore or a recovery. ok is false if none are. Nil is none for all.
	LostFrom func(topic string, partition int32, epoch record.LeaderEpoch) (end record.Offset, ok bool)
	// Past returns where the restored records of a partition of __consumer_offsets end; nil is 0 for
	// all (LowerOffsets).
	Past func(partition int32) record.Offset
	// Inherited returns a group's offsets on the source of a read replica; nil elsewhere.
	Inherited func(group string, wanted WantedOffsets) InheritedOffsets
	// Followed returns a partition that a read replica follows; nil elsewhere.
	Followed func(topic string, partition int32) (FollowedLog, bool)

	SessionMin       time.Duration // group.min.session.timeout.ms, 6 s
	SessionMax       time.Duration // group.max.session.timeout.ms, 30 min
	InitialDelay     time.Duration // group.initial.rebalance.delay.ms, 3 s; negative is none
	MembersMax       int           // group.max.size, 10,000
	ConsumersMax     int           // group.consumer.max.size, 10,000
	OffsetsRetention time.Duration // offsets.retention.minutes, 7 days
	// OffsetsRetentionMin, if not nil, returns a lower bound of OffsetsRetention, which may change.
	OffsetsRetentionMin func() time.Duration
	ExpireEvery         time.Duration // offsets.retention.check.interval.ms, 10 min
	ShareMembersMax     int           // group.share.max.size, 200
	StreamsMembersMax   int           // group.streams.max.size, 10,000
	MetadataBytesMax    int           // offset.metadata.max.bytes, 4096
	LoadBytes           int           // offsets.load.buffer.size, 1 MiB per Step
	LogRecords          int           // a partition with more records is compacted if most are outdated, 20,000
	NewMemberJoinWithin time.Duration // how long a member may wait for its first generation, 5 min
	// MembersBytesMax limits the memory for the members of all groups of this coordinator, 256 MiB
	// (room).
	MembersBytesMax int64
	// OffsetsBytesMax limits the memory for all committed offsets of this coordinator, 512 MiB. Above
	// it, commits for further partitions are refused.
	OffsetsBytesMax int64
	// Exhausted is memory.Budget.Exhausted. It may be nil.
	Exhausted func() bool
	// Quota limits how fast each client writes to the log. It may be nil.
	Quota *coordinator.WriteQuota

	Now    func() time.Time // time.Now
	Random io.Reader        // crypto/rand; for member ids
	Log    *slog.Logger     // slog.Default
	// Fault plants errors that the simulation must detect.
	Fault Fault
}

// Fault disables a rule. Use only the zero value for real data.
type Fault struct {
	// CountAborted applies offsets that were committed in an aborted transaction.
	CountAborted bool
}

// Validate returns all errors of the configuration.
func (c *Config) Validate() error {
	var errs []error
	if c.Partitions == nil {
		errs = append(errs, errors.New("group: Partitions is missing"))
	}
	if c.SessionMax != 0 && c.SessionMax < c.SessionMin {
		errs = append(errs, errors.New("group: SessionMax is below SessionMin"))
	}
	if c.MembersMax < 0 || c.ConsumersMax < 0 || c.OffsetsRetention < 0 || c.MetadataBytesMax < 0 || c.LoadBytes < 0 ||
		c.LogRecords < 0 || c.MembersBytesMax < 0 || c.OffsetsBytesMax < 0 {
		errs = append(errs, errors.New("group: a bound is negative"))
	}
	return errors.Join(errs...)
}

func (c *Config) fill() {
	c.SessionMin = cmp.Or(c.SessionMin, 6*time.Second)
	c.SessionMax = cmp.Or(c.SessionMax, 30*time.Minute)
	c.InitialDelay = cmp.Or(c.InitialDelay, 3*time.Second)
	c.MembersMax = cmp.Or(c.MembersMax, 10_000)
	c.ConsumersMax = cmp.Or(c.ConsumersMax, 10_000)
	c.OffsetsRetention = cmp.Or(c.OffsetsRetention, 7*24*time.Hour)
	c.ExpireEvery = cmp.Or(c.ExpireEvery, 10*time.Minute)
	c.ShareMembersMax = cmp.Or(c.ShareMembersMax, 200)
	c.StreamsMembersMax = cmp.Or(c.StreamsMembersMax, 10_000)
	c.MetadataBytesMax = cmp.Or(c.MetadataBytesMax, 4096)
	c.LoadBytes = cmp.Or(c.LoadBytes, 1<<20)
	c.LogRecords = cmp.Or(c.LogRecords, 20_000)
	c.NewMemberJoinWithin = cmp.Or(c.NewMemberJoinWithin, 5*time.Minute)
	c.MembersBytesMax = cmp.Or(c.MembersBytesMax, 256<<20)
	c.OffsetsBytesMax = cmp.Or(c.OffsetsBytesMax, 512<<20)
	if c.Properties == nil {
		c.Properties = func(string) kafkaconfig.Group { return kafkaconfig.Group{} }
	}
	if c.LostFrom == nil {
		c.LostFrom = func(string, int32, record.LeaderEpoch) (record.Offset, bool) { return 0, false }
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Random == nil {
		c.Random = rand.Reader
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
}

// consumerSession returns how long a member of the consumer protocol may be silent.
func (c *Config) consumerSession(group string) time.Duration {
	return c.Properties(group).Millis("consumer.session.timeout.ms")
}

// consumerHeartbeat returns how often it should send a heartbeat.
func (c *Config) consumerHeartbeat(group string) time.Duration {
	return c.Properties(group).Millis("consumer.heartbeat.interval.ms")
}

// shareSession returns how long a member of a share group may be silent.
func (c *Config) shareSession(group string) time.Duration {
	return c.Properties(group).Millis("share.session.timeout.ms")
}

// shareHeartbeat returns how often it should send a heartbeat.
func (c *Config) shareHeartbeat(group string) time.Duration {
	return c.Properties(group).Millis("share.heartbeat.interval.ms")
}
