package mode

import (
	"context"
	"fmt"
	"strconv"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// A record of 40 kB can decompress to 200 MB, and decoding takes many times that. So other packages
// reach a mode only through NewRows and NewChanges, which weigh each record first.

const (
	// RecordBytesMax is the largest Weight of a record that can get a row. It is fixed, so that all
	// brokers, a replay and verify agree.
	RecordBytesMax = 16 << 20
	// headerBytes is about the memory of a header without its name and value.
	headerBytes = 40
	// OmittedHeader is the only header of the dead letter for a record over the limit. It has the
	// record's Weight as text.
	OmittedHeader = "__tidewater.omitted.bytes"
	// omittedKeyBytesMax is the longest key that such a letter keeps.
	omittedKeyBytesMax = 64 << 10
)

// Weight returns the decompressed size of a record's key, value and headers.
func Weight(rec *record.Record) int {
	n := len(rec.Key) + len(rec.Value)
	for _, h := range rec.Headers {
		n += headerBytes + len(h.Key) + len(h.Value)
	}
	return n
}

// refusal returns why no mode may decode a record, or "".
func refusal(rec *record.Record) string {
	if n := Weight(rec); n > RecordBytesMax {
		return fmt.Sprintf("the record has %d bytes when decompressed, and the limit for tables is %d: "+
			"read it from the topic, and send smaller records", n, RecordBytesMax)
	}
	// A replay would take a result of DeadLetter for a tombstone.
	if rec.Value == nil && len(rec.Headers) == 1 && rec.Headers[0].Key == OmittedHeader {
		return "the header " + OmittedHeader + " stands for a record that was too large: read that record from its topic"
	}
	return ""
}

// DeadLetter returns what the dead-letter table keeps of a record. That is all of it, unless it is
// over the limit: one such row could make its whole file too large to read.
func DeadLetter(rec *record.Record) *record.Record {
	n := Weight(rec)
	if n <= RecordBytesMax {
		return rec
	}
	letter := &record.Record{Offset: rec.Offset, Timestamp: rec.Timestamp, Headers: []record.Header{{Key: OmittedHeader, Value: []byte(strconv.Itoa(n))}}}
	if len(rec.Key) <= omittedKeyBytesMax {
		letter.Key = rec.Key
	}
	return letter
}

// NewRows returns what adds records to the builder to, which was made for that table and for
// m.Columns. A record over RecordBytesMax or columns.PartitionBytesMax does not fit.
func NewRows(m Mode, to *columns.Builder, table Table) Rows {
	rows := m.bind(to, table)
	if _, ok := rows.(*upsertRows); ok {
		return rows // they use NewChanges, because a refused record also removes the row of its key
	}
	return limitedRows{limitPartitions(rows, to)}
}

// limitPartitions makes rows refuse a record whose partition values are too long.
func limitPartitions(rows Rows, to *columns.Builder) Rows {
	if !to.HasPartitionCopies() {
		return rows
	}
	return partitionedRows{rows, to}
}

type partitionedRows struct {
	Rows
	to *columns.Builder
}

// Append implements Rows.
func (r partitionedRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	r.to.Mark()
	if reason, ok, err = r.Rows.Append(ctx, partition, rec); ok && r.to.LongPartition() {
		r.to.Undo()
		return columns.ErrLongPartition.Error(), false, nil
	}
	return reason, ok, err
}

type limitedRows struct{ Rows }

// Append implements Rows.
func (r limitedRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	if reason = refusal(rec); reason != "" {
		return reason, false, nil
	}
	return r.Rows.Append(ctx, partition, rec)
}

// Lookahead implements Rows.
func (r limitedRows) Lookahead() func(*record.Record) {
	look := r.Rows.Lookahead()
	if look == nil {
		return nil
	}
	return func(rec *record.Record) {
		if refusal(rec) == "" {
			look(rec)
		}
	}
}

// NewChanges returns a function that says what a record does, for one caller and one round. Its
// result is valid until the next call. Its error is the schema registry's. A record over
// RecordBytesMax has the effect Refuse.
func NewChanges(u Upsert) func(context.Context, *record.Record) (Change, error) {
	changeOf := u.changes()
	return func(ctx context.Context, rec *record.Record) (Change, error) {
		if reason := refusal(rec); reason != "" {
			return Change{Effect: Refuse, Reason: reason}, nil
		}
		return changeOf(ctx, rec)
	}
}
