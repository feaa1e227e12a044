package kafka

import (
	"context"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Partition is a partition as the Kafka API uses it: a broker/log/partition, or a partition of a
// readreplica. All methods are safe for concurrent use.
type Partition interface {
	// Append appends one checked batch, and reports the result to r.Done. Appends of one goroutine have
	// the order of its calls.
	Append(r logio.AppendRequest)
	Reader
	// Trim moves the log start to before (DeleteRecords; -1 is the high watermark). It returns the log
	// start after that is committed.
	Trim(ctx context.Context, before record.Offset) (record.Offset, error)
	// Guard starts the verification of a transactional batch, for AppendRequest.Guard. If open is
	// false, the coordinator has to be asked next.
	Guard(producer int64, epoch int16, sequence int32) (id uint64, open bool, err error)
	// Producers lists the idempotent producers that the partition knows, by id.
	Producers() ([]logio.ProducerState, error)
}

// Reader is the part of a partition that consumers and the table use.
type Reader interface {
	Offsets() (logio.Offsets, error)
	// Read returns the batches that exist at the moment. At the end of what the isolation level shows,
	// it returns no batches and no error.
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
	// Notify calls fn once, soon after the end that the isolation level shows has passed after; at once
	// if it has already. cancel cancels that. fn must not block.
	Notify(iso logio.Isolation, after record.Offset, fn func()) (cancel func())
	// Find returns the first record that is not older than ts (milliseconds since the Unix epoch), or
	// the record for one of logio.Time….
	Find(ctx context.Context, ts int64, iso logio.Isolation) (logio.FoundOffset, error)
	// EpochEnd answers OffsetForLeaderEpoch.
	EpochEnd(epoch record.LeaderEpoch) (logio.EpochEnd, error)
}

// beginsInBucket reports whether only the bucket has the oldest records of a log.
func beginsInBucket(log Reader) bool {
	o, err := log.Offsets()
	return err == nil && o.LogStart < o.LocalLogStart
}
