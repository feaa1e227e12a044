package translate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Translator writes data files. It is not safe for concurrent use.
type Translator struct{ cfg Config }

// New returns a Translator.
func New(cfg Config) *Translator {
	cfg.withDefaults()
	return &Translator{cfg: cfg}
}

// round is the state of one Translate.
type round struct {
	*Translator
	request   Request
	reader    batchReader
	job       *turns.Job
	cut       bool  // Config.Proceed, Config.Overdue or the end of its turn has ended the round
	doneBytes int64 // the keys and values of the ranges before the current one
	table     *writer
	dead      *writer
	rows      mode.Rows   // of table
	done      RangeResult // this field and those below describe the current range
	markers   markerFinder
	ended     bool // the range ends before its To
	lacks     bool // it ends before a value for which the table lacks columns
}

// Translate writes the files of one round. After an error, none of them may be committed.
func (t *Translator) Translate(ctx context.Context, request Request) (Result, error) {
	r := &round{Translator: t, request: request, reader: batchReader{beforeLarge: t.cfg.BeforeLarge}, job: turns.JobOf(ctx)}
	defer r.reader.release()
	var err error
	if r.table, err = newRecordWriter(&t.cfg, request.Table, request.Mode.Columns()); err != nil {
		return Result{}, fmt.Errorf("write table %s: %w", request.Table.Location, err)
	}
	r.table.rows.Reuse()
	defer r.table.rows.Recycle()
	r.rows = mode.NewRows(request.Mode, r.table.rows, mode.Table{
		Schema: request.Table.Schema, Partitions: request.Table.Partitions, Settled: request.Table.Settled, OneRound: true,
	})
	if request.Dead != nil {
		if r.dead, err = newRecordWriter(&t.cfg, *request.Dead, columns.DeadLetterValue()); err == nil {
			err = r.dead.rows.TakesDeadLetters()
		}
		if err != nil {
			return Result{}, fmt.Errorf("write dead letters %s: %w", request.Dead.Location, err)
		}
	}
	// All ranges share the writers, so one file can hold rows of several Kafka partitions.
	var out Result
	for _, one := range WarmingRanges(t.cfg.FS.Concurrent, request.Ranges) {
		if err := r.translateRange(ctx, &one); err != nil {
			return Result{}, err
		}
		out.Done, r.doneBytes = append(out.Done, r.done), r.doneBytes+r.done.ValueBytes
	}
	// Warn only if the non-time fields alone exceed the limit. Many time partitions are normal when a
	// round translates old records.
	if p := r.table.parts; p != nil && p.full() && len(p.beside) > p.max {
		t.cfg.Log.Warn("table falls behind because each round writes to too many partitions; use a coarser partition spec",
			"table", request.Table.Location, "partitions", len(p.tuples))
	}
	out.Wanted = r.rows.Wanted()
	if out.Files, err = r.table.close(ctx); err != nil {
		return Result{}, err
	}
	if r.dead != nil {
		if out.DeadFiles, err = r.dead.close(ctx); err != nil {
			return Result{}, err
		}
	}
	return out, nil
}

func (r *round) translateRange(ctx context.Context, a *Range) error {
	id := a.Source.ID()
	r.done, r.markers, r.ended, r.lacks = RangeResult{Partition: id, From: a.From, To: a.From, Epoch: -1}, markerFinder{}, false, false
	o, err := a.Source.Offsets()
	if err != nil {
		return r.unlessWorthKeeping(fmt.Errorf("translate partition %s: %w", id, err))
	}
	// Records below the log start cannot be read any more. Count them as lost and skip them.
	if o.LogStart > a.From {
		r.done.To = min(o.LogStart, a.To)
		r.done.Lost = int64(r.done.To - a.From)
		r.cfg.Log.Warn("records were removed from the log before they were translated",
			"partition", id.Partition, "from", a.From, "to", r.done.To)
	}
	// r.done.To is the next offset to translate. The loop ends early if the round is full, if a
	// transaction or a missing column ends the range, or if the log has no more committed batches.
	for r.done.To < a.To && !r.full() && !r.ended {
		got, err := a.Source.Read(ctx, logio.ReadRequest{
			Offset: r.done.To, Isolation: logio.ReadCommitted, BytesMax: r.cfg.ReadBytes, MinOne: true, CurrentEpoch: -1,
		})
		if err != nil {
			return r.unlessWorthKeeping(fmt.Errorf("translate partition %s: read at offset %d: %w", id, r.done.To, err))
		}
		if len(got.Batches) == 0 {
			return nil
		}
		err = r.batches(ctx, a, got)
		release(got) // the rows have copies of all values
		if err != nil {
			return fmt.Errorf("translate partition %s: %w", id, err)
		}
	}
	if r.lacks {
		return r.lookahead(ctx, a)
	}
	return nil
}

// keptBytesMin is the work from which a further commit costs less than repeating the round.
const keptBytesMin = 2 << 20

// unlessWorthKeeping returns the error of a log, or nil if only the range should end. On a busy
// machine, a leader often refuses reads for a moment. If that failed a long round, the next one
// would be longer still, and the table might never commit.
func (r *round) unlessWorthKeeping(err error) error {
	if errors.Is(err, logio.ErrNotAvailable) && r.doneBytes+r.done.ValueBytes >= keptBytesMin {
		return nil
	}
	return err
}

// release lets later reads use the memory of a read's batches.
func release(got logio.ReadResult) {
	if got.Release != nil {
		got.Release()
	}
}

// counted reports whether the range has reached RangeRecordsMax.
func (r *round) counted() bool {
	d := &r.done
	return r.request.RangeRecordsMax > 0 && d.Rows+d.Dead+d.Dropped+d.Decided >= r.request.RangeRecordsMax
}

// full reports whether the range has reached one of its limits, or the round its limit of table
// partitions. The history of a low-volume topic can have a table partition for every hour.
func (r *round) full() bool {
	return r.cut || r.table.parts != nil && r.table.parts.full() || r.counted() ||
		r.request.RangeBytesMax > 0 && r.done.ValueBytes >= r.request.RangeBytesMax
}

// batches translates the result of one read, until the range ends or the round is full.
func (r *round) batches(ctx context.Context, a *Range, got logio.ReadResult) error {
	for b, err := range record.Batches(got.Batches...) {
		if err != nil {
			return fmt.Errorf("batch after offset %d: %w", r.done.To, err)
		}
		// The rest of the range is a gap in the offsets, so the range is complete.
		if b.BaseOffset() >= a.To {
			r.done.To = a.To
			return nil
		}
		if b.NextOffset() <= r.done.To {
			continue // before the requested offset
		}
		// End the range before a committed transaction whose marker is outside it (see markers).
		if b.Transactional() && !b.Control() && b.BaseOffset() >= a.Marked && !isAborted(b, got.Aborted) {
			within, err := r.markers.within(ctx, a, b, r.cfg.ReadBytes)
			if r.ended = !within; err != nil || r.ended {
				return err
			}
		}
		next := Position{r.done.Partition.Partition, max(b.BaseOffset(), r.done.To)}
		if r.cut = r.cfg.Proceed != nil && !r.cfg.Proceed(next, r.table.heldBytes()+r.dead.heldBytes()); r.cut {
			return nil
		}
		if b.Compacted() {
			r.done.CompactedEnd = b.NextOffset()
		}
		end, err := r.batch(ctx, a, b, got.Aborted)
		if err != nil {
			return err
		}
		if end > r.done.To {
			r.done.To, r.done.Epoch = end, b.Epoch()
		}
		if r.endsTurn(turnTimeMax) || r.full() || r.ended {
			return nil
		}
	}
	return nil
}

// batch translates the records of b that are in the range. It returns the offset at which
// translation continues.
func (r *round) batch(ctx context.Context, a *Range, b record.Batch, aborted []logio.AbortedTxn) (end record.Offset, err error) {
	end = min(b.NextOffset(), a.To)
	if err := b.Check(); err != nil || b.Control() || isAborted(b, aborted) {
		return end, err
	}
	if err := r.reader.unpack(ctx, b); err != nil {
		return end, err
	}
	// next is the offset after the last record that was processed. It advances before endRecord,
	// because errFull ends the round after the current record, not before it.
	next := max(b.BaseOffset(), r.done.To)
	unreadable, err := r.reader.each(ctx, r.done.To, a.To, func(rec *record.Record) error {
		if err := r.record(ctx, a, rec); err != nil {
			return err
		}
		next = max(next, rec.Offset+1)
		if r.dead != nil {
			if err := r.dead.endRecord(ctx, rec); err != nil {
				return err
			}
		}
		if err := r.table.endRecord(ctx, rec); err != nil {
			return err
		}
		// One batch can take minutes. The turn needs a lock, so check it only with the writer's limits.
		r.cut = r.table.records == 0 && r.endsTurn(batchTurnMax) || r.cfg.Overdue != nil && r.cfg.Overdue()
		if r.counted() || r.cut {
			return errFull
		}
		return nil
	})
	// A missing column or a full round is not a failure: the range ends inside the batch, and a later
	// round continues at next.
	r.lacks = errors.Is(err, mode.ErrColumns)
	r.ended = r.lacks
	switch {
	case r.ended, errors.Is(err, errFull):
		end, err = next, nil
	case unreadable != nil && next < end:
		err = r.unreadable(next, end, unreadable)
	}
	if _, invalid := errors.AsType[*InvalidRecordError](err); invalid && r.request.EndAtInvalid {
		end, err, r.ended = next, nil, true
	}
	if err != nil {
		return end, err
	}
	if err := r.table.endBatch(ctx); err != nil {
		return end, err
	}
	if r.dead != nil {
		return end, r.dead.endBatch(ctx)
	}
	return end, nil
}

// endsTurn ends the round if other tables wait for its memory, and reports whether it has ended.
func (r *round) endsTurn(limit time.Duration) bool {
	r.cut = r.cut || r.job.Overdue(limit)
	return r.cut
}

// unreadable skips the records in [from, to), which cannot be decoded, unless the action is Fail.
// Retrying them would block the table and its log forever.
func (r *round) unreadable(from, to record.Offset, why error) error {
	id := r.done.Partition
	if r.request.Invalid == Fail {
		return &InvalidRecordError{Partition: id, Offset: from, Reason: why.Error()}
	}
	r.done.Dropped += int64(to - from)
	r.cfg.Log.Warn("skipped records that cannot be decoded; they are not in the table", "partition", id.Partition, "from", from, "to", to, "error", why)
	return nil
}

func isAborted(b record.Batch, aborted []logio.AbortedTxn) bool {
	if !b.Transactional() {
		return false
	}
	for _, t := range aborted {
		if t.ProducerID == b.ProducerID() && b.BaseOffset() >= t.FirstOffset && b.BaseOffset() <= t.LastOffset {
			return true
		}
	}
	return false
}

func (r *round) record(ctx context.Context, a *Range, rec *record.Record) error {
	partition := r.done.Partition.Partition
	// Skip a record that is already a dead letter.
	if a.Decided.Has(rec.Offset) {
		r.done.ValueBytes += int64(len(rec.Key) + len(rec.Value))
		if r.done.Decided++; r.request.Decided != nil {
			return r.request.Decided(partition, rec)
		}
		return nil
	}
	reason, ok, err := r.rows.Append(ctx, partition, rec)
	if err != nil {
		return err
	}
	r.done.ValueBytes += int64(len(rec.Key) + len(rec.Value))
	if !ok {
		return r.invalid(rec, reason)
	}
	r.done.Rows++
	return nil
}

func (r *round) invalid(rec *record.Record, reason string) error {
	switch {
	case r.request.Invalid == Drop:
		r.done.Dropped++
		return nil
	case r.request.Invalid == Fail || r.dead == nil:
		return &InvalidRecordError{Partition: r.done.Partition, Offset: rec.Offset, Reason: reason}
	}
	r.dead.rows.AppendDeadLetter(r.done.Partition.Partition, mode.DeadLetter(rec), reason)
	r.done.Dead++
	return nil
}

// Records calls fn, in order, for every committed data record of a partition in [from, to). These
// are the records that the table must hold. A record is valid only during the call. end is less
// than to if the log ends earlier.
func Records(ctx context.Context, s Source, from, to record.Offset, fn func(*record.Record) error) (end record.Offset, err error) {
	return scanRecords(ctx, s, from, to, &batchReader{}, fn)
}

// someBytesMax bounds the work of SomeRecords. Its callers count only the values that they get.
const someBytesMax = 16 * largeBytes

// SomeRecords is like Records, but skips batches that decompress to more than largeBytes. It ends
// early when it has decompressed someBytesMax.
func SomeRecords(ctx context.Context, s Source, from, to record.Offset, fn func(*record.Record) error) error {
	_, err := scanRecords(ctx, s, from, to, &batchReader{skipLarge: true}, fn)
	return err
}

// scanRecords implements Records and SomeRecords.
func scanRecords(ctx context.Context, s Source, from, to record.Offset, reader *batchReader, fn func(*record.Record) error) (end record.Offset, err error) {
	const readBytes = 1 << 20
	defer reader.release()
	job, unpacked := turns.JobOf(ctx), 0
	var memory turns.Reservation
	defer memory.Release()
	for at := from; at < to; {
		got, err := ReadCommitted(ctx, s, at, readBytes, &memory)
		if err != nil {
			return at, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, err)
		}
		before := at
		for b, err := range record.Batches(got.Batches...) {
			if err != nil {
				return at, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, err)
			}
			size, err := records(ctx, reader, b, got.Aborted, at, to, fn)
			if err != nil {
				return at, err
			}
			at = max(at, b.NextOffset())
			if unpacked += size; reader.skipLarge && unpacked >= someBytesMax {
				return at, nil
			}
			if job.Overdue(turnTimeMax) {
				// The turn ends here, unless the caller needs it too. A log has no bound on its length.
				if reader.release(); !reader.skipLarge && job.Overdue(scanTurnMax) {
					return at, errLongTurn
				}
			}
		}
		if at == before {
			return at, nil
		}
	}
	return to, nil
}

// records calls fn for the records of a batch, and returns about how much it has decompressed.
func records(ctx context.Context, reader *batchReader, b record.Batch, aborted []logio.AbortedTxn, from, to record.Offset,
	fn func(*record.Record) error) (size int, _ error) {
	if b.NextOffset() <= from || b.BaseOffset() >= to || b.Control() || isAborted(b, aborted) {
		return 0, nil
	}
	if err := b.Check(); err != nil {
		return 0, err
	}
	if err := reader.unpack(ctx, b); err != nil {
		return 0, err
	}
	// each returns the reader's error, or skips the batch.
	if size = len(reader.Body()); reader.Err() != nil {
		size = largeBytes
	}
	_, err := reader.each(ctx, from, to, fn)
	return size, err
}
