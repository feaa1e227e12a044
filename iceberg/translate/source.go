package translate

import (
	"context"
	"fmt"
	"log/slog"
	"maps"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Source is one partition of the topic on its leader: a broker/log/partition and its ID.
type Source interface {
	ID() record.PartitionID
	Offsets() (logio.Offsets, error)
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
}

// Action is what happens to a record whose value does not fit the schema
// (topic property tidewater.iceberg.invalid.record.action).
type Action uint8

// The actions. DeadLetter is the default.
const (
	DeadLetter Action = iota
	Drop
	Fail
)

// ParseAction reads the property's value; empty is the default.
func ParseAction(s string) (Action, error) {
	switch s {
	case "", "dlq_table":
		return DeadLetter, nil
	case "drop":
		return Drop, nil
	case "fail":
		return Fail, nil
	}
	return 0, fmt.Errorf("invalid record action %q: use dlq_table, drop or fail", s)
}

// Target describes the table that files are written for.
type Target struct {
	Schema   *ice.Schema
	Spec     ice.PartitionSpec
	Location string // of the table, in our bucket
	// Partitions names the fields of the table's current and earlier partition specs. New columns must
	// not use these names.
	Partitions []string
	// Settled means that Schema must not change to fit values.
	Settled bool
}

// Range is what to translate of one partition: offsets in [From, To).
type Range struct {
	Source   Source
	From, To record.Offset
	// Marked is an offset below which the bucket has the marker of every transaction's batch. Such a
	// marker may be above To, behind the beginning of a transaction that is still open.
	Marked record.Offset
	// Decided holds the offsets, starting at From, that are already in the dead-letter table because
	// of a crash between its commit and the table's commit. These records are not translated or
	// validated again.
	Decided OffsetSet
}

// OffsetSet has a bit for each offset, in words of 64. One round can have millions of dead letters.
type OffsetSet map[record.Offset]uint64

// Add adds an offset.
func (s OffsetSet) Add(o record.Offset) { s[o>>6] |= 1 << (o & 63) }

// Has reports whether an offset was added.
func (s OffsetSet) Has(o record.Offset) bool { return s[o>>6]&(1<<(o&63)) != 0 }

// DropWordsAbove removes the words that have only offsets above o.
func (s OffsetSet) DropWordsAbove(o record.Offset) {
	maps.DeleteFunc(s, func(word record.Offset, _ uint64) bool { return word > o>>6 })
}

// Request is one round.
type Request struct {
	Table Target
	// Dead is where dead letters go; if it is nil, the action DeadLetter works like Fail.
	Dead *Target
	// Mode converts records to rows.
	Mode    mode.Mode
	Invalid Action
	// EndAtInvalid makes the action Fail end a range before its first invalid record, without an
	// error.
	EndAtInvalid bool
	Ranges       []Range
	// RangeBytesMax ends a range early after this many bytes of keys and values. 0 means no limit.
	RangeBytesMax int64
	// RangeRecordsMax ends a range after this many records, also inside a batch. 0 means no limit.
	RangeRecordsMax int64
	// Decided, if not nil, gets the records that Mode does not get, because they are in Range.Decided.
	Decided func(partition int32, rec *record.Record) error
}

// RangeResult is the outcome for one Range.
type RangeResult struct {
	Partition record.PartitionID
	// From (inclusive) and To (exclusive) bound the translated offsets. To is less than Range.To if
	// the range ended early.
	From, To record.Offset
	// Epoch is the leader epoch of the last batch, -1 if there was none.
	Epoch record.LeaderEpoch
	// Rows counts records written to the table, Dead new dead letters, Dropped discarded records, and
	// Decided records that were already dead letters.
	Rows, Dead, Dropped, Decided int64
	// Lost counts offsets at the start of the range that retention or
	// DeleteRecords had removed from the log.
	Lost int64
	// CompactedEnd is the end of the last batch from which compaction has removed records, or 0. It
	// does not travel between brokers.
	CompactedEnd record.Offset `json:"-"`
	// ValueBytes is the size of keys and values seen.
	ValueBytes int64
}

// Result holds a round's files and the progress of each partition.
type Result struct {
	Files, DeadFiles []ice.DataFile
	Done             []RangeResult
	// Wanted are types for which the table lacks columns: ranges end before the first value
	// of such a type.
	Wanted []*columns.Type
}

// Rows is the number of rows in Files.
func (r *Result) Rows() (n int64) {
	for _, f := range r.Files {
		n += f.Count()
	}
	return n
}

// Config configures a Translator.
type Config struct {
	FS tablefs.FS
	// Name returns a new unique file name, without an extension.
	Name func() string
	Log  *slog.Logger
	// FileBytes is the size at which a file is closed and another begun.
	// Default 128 MiB.
	FileBytes int
	// RowGroupBytes is how much content is held as columns before it is
	// encoded. Default 16 MiB.
	RowGroupBytes int
	// ReadBytes is the size of one read from a partition. Default 1 MiB.
	ReadBytes int
	// PartitionsMax is the approximate number of table partitions at which a round ends early. The
	// limit is higher if non-time partition fields have many values. Default 64.
	PartitionsMax int
	// BeforeLarge is called before a round decompresses its first batch above 8 MiB. It may be nil.
	BeforeLarge func()
	// Proceed is called before each batch of a round, with the size of the rows and files that the
	// round has in memory. If it returns false, the round ends early. Nil always proceeds.
	Proceed func(next Position, heldBytes int) bool
	// Overdue is called after each record, so it must be cheap. If it returns true, the round ends
	// there. It may be nil.
	Overdue func() bool
	// Step paces the work that stays in a broker, such as rewrites. It is called with the bytes of each
	// read or row group, and may wait. Its error ends the work. It must be safe for concurrent use. Nil
	// never waits.
	Step func(ctx context.Context, bytes int) error
}

// Position is an offset in one of a topic's partitions.
type Position struct {
	Partition int32
	Offset    record.Offset
}

func (c *Config) withDefaults() {
	if c.FileBytes == 0 {
		c.FileBytes = 128 << 20
	}
	if c.RowGroupBytes == 0 {
		c.RowGroupBytes = 16 << 20
	}
	if c.ReadBytes == 0 {
		c.ReadBytes = 1 << 20
	}
	if c.PartitionsMax == 0 {
		c.PartitionsMax = 64
	}
	if c.Step == nil {
		c.Step = func(context.Context, int) error { return nil }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
}

// InvalidRecordError stops a round when the action is Fail.
type InvalidRecordError struct {
	Partition record.PartitionID
	Offset    record.Offset
	Reason    string
}

func (e *InvalidRecordError) Error() string {
	return fmt.Sprintf("record at partition %d offset %d does not fit the table: %s "+
		"(topic property tidewater.iceberg.invalid.record.action is fail: set dlq_table or drop, or change the schema)",
		e.Partition.Partition, e.Offset, e.Reason)
}
