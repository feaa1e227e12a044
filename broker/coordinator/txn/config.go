package txn

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Config is what a Coordinator needs. Zero fields take Kafka's defaults.
type Config struct {
	// Partitions is the number of partitions of __transaction_state, 0 while the
	// topic does not exist.
	Partitions func() int32
	// OffsetsPlace is where a group's offsets are committed; false while there is
	// no such topic.
	OffsetsPlace func(group string) (TopicPartition, bool)
	// ProducerID returns a producer id that was never used. It may block.
	ProducerID func(ctx context.Context) (int64, error)
	// Mark writes markers to the logs of partitions. It does not block. It calls done once, on any
	// goroutine, with the partitions that have no committed marker yet.
	Mark func(m logio.Marker, places []TopicPartition, done func(left []TopicPartition))

	// Past returns the offset at which the restored records of a partition of __transaction_state end
	// (past.go). Nil means 0 for all partitions.
	Past func(partition int32) record.Offset

	TimeoutMax   time.Duration // transaction.max.timeout.ms, 15 min
	Expiration   time.Duration // transactional.id.expiration.ms, 7 days
	MarkersRetry time.Duration // pause before markers are sent again, 100 ms
	LoadBytes    int           // transaction.state.log.load.buffer.size, 1 MiB per Step
	LogRecords   int           // a partition with more records is shortened if most are superseded, 20,000
	// IDsBytesMax bounds the memory of all transactional ids here, 64 MiB, which clients share fairly.
	// Above it, new ones are refused until others expire.
	IDsBytesMax int64
	// Exhausted is memory.Budget.Exhausted. It may be nil.
	Exhausted func() bool
	// Quota limits how fast each client writes to the log. It may be nil.
	Quota *coordinator.WriteQuota
	// AdmitMarker reports whether a partition has disk space for a further marker of a user. It must
	// not block, and may be nil.
	AdmitMarker func(user string, p TopicPartition) bool
	// Producers limits the state that markers leave in partitions. The zero value sets no limit.
	Producers ProducersConfig

	Now func() time.Time // time.Now
	Log *slog.Logger     // slog.Default
	// Fault plants errors that the simulation's checkers must catch.
	Fault Fault
}

// ProducersConfig describes the memory in which the partitions of a cluster remember producers.
type ProducersConfig struct {
	BytesMax int64 // on each broker
	// Expiration returns producer.id.expiration.ms. It must not block.
	Expiration func() time.Duration
	// Replicas returns the brokers that store a partition. It must not block.
	Replicas func(TopicPartition) []int32
	// Coordinators returns how many brokers can coordinate transactions. It must not block.
	Coordinators func() int
}

// Fault switches off a safety rule, for tests. Only the zero value is safe for data.
type Fault struct {
	// MarkEarly sends markers before the decision is committed.
	MarkEarly bool
	// ServeFenced serves every epoch of a producer.
	ServeFenced bool
	// ForgetCommits keeps the log short without remembering the commits in removed records.
	ForgetCommits bool
}

// Validate reports every fault.
func (c *Config) Validate() error {
	var errs []error
	if c.Partitions == nil || c.OffsetsPlace == nil || c.ProducerID == nil || c.Mark == nil {
		errs = append(errs, errors.New("txn: Partitions, OffsetsPlace, ProducerID and Mark are needed"))
	}
	if c.TimeoutMax < 0 || c.Expiration < 0 || c.MarkersRetry < 0 || c.LoadBytes < 0 || c.LogRecords < 0 || c.IDsBytesMax < 0 {
		errs = append(errs, errors.New("txn: a bound is negative"))
	}
	if p := c.Producers; p.BytesMax != 0 && (p.Expiration == nil || p.Replicas == nil || p.Coordinators == nil) {
		errs = append(errs, errors.New("txn: Producers.BytesMax needs Expiration, Replicas and Coordinators"))
	}
	return errors.Join(errs...)
}

func (c *Config) fill() {
	c.TimeoutMax = cmp.Or(c.TimeoutMax, 15*time.Minute)
	c.Expiration = cmp.Or(c.Expiration, 7*24*time.Hour)
	c.MarkersRetry = cmp.Or(c.MarkersRetry, 100*time.Millisecond)
	c.LoadBytes = cmp.Or(c.LoadBytes, 1<<20)
	c.LogRecords = cmp.Or(c.LogRecords, 20_000)
	c.IDsBytesMax = cmp.Or(c.IDsBytesMax, 64<<20)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
}
