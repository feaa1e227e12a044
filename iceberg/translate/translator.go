package translate

import (
	"context"
	"errors"
	"fmt"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Translator makes data files. It is for one caller at a time.
type Translator struct{ cfg Config }

// New makes a translator.
func New(cfg Config) *Translator {
	cfg.withDefaults()
	return &Translator{cfg: cfg}
}

// round is the state of one Translate.
type round struct {
	*Translator
	request Request
	reader  record.Reader
	large   bool // it has its turn for large batches, up to its end
	table   *writer
	dead    *writer
	rows    mode.Rows // of table
	done    Done      // of the range at hand, as are those below
	markers markers
	ended   bool // the range ends before its To
}

// Translate makes the files of one round. After an error nothing of it may be
// committed.
func (t *Translator) Translate(ctx context.Context, request Request) (Result, error) {
	r := &round{Translator: t, request: request}
	defer func() {
		if r.large {
			t.cfg.Large.Release(1)
		}
	}()
	var err error
	if r.table, err = newWriter(&t.cfg, request.Table, request.Mode.Columns()); err != nil {
		return Result{}, fmt.Errorf("write table %s: %w", request.Table.Location, err)
	}
	r.table.rows.Reuse()
	defer r.table.rows.Recycle()
	r.rows = request.Mode.Rows(r.table.rows, mode.Table{
		Schema: request.Table.Schema, Partitions: request.Table.Partitions, Settled: request.Table.Settled,
	})
	if request.Dead != nil {
		if r.dead, err = newWriter(&t.cfg, *request.Dead, columns.DeadLetterValue()); err == nil {
			err = r.dead.rows.TakesDeadLetters()
		}
		if err != nil {
			return Result{}, fmt.Errorf("write dead letters %s: %w", request.Dead.Location, err)
		}
	}
	var out Result
	for i := range request.Ranges {
		if err := r.translateRange(ctx, &request.Ranges[i]); err != nil {
			return Result{}, err
		}
		out.Done = append(out.Done, r.done)
	}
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
	r.done, r.markers, r.ended = Done{Partition: id, From: a.From, To: a.From, Epoch: -1}, markers{}, false
	o, err := a.Source.Offsets()
	if err != nil {
		return fmt.Errorf("translate partition %s: %w", id, err)
	}
	if o.LogStart > a.From {
		r.done.To = min(o.LogStart, a.To)
		r.done.Lost = int64(r.done.To - a.From)
		r.cfg.Log.Warn("records were removed from the log before they were translated",
			"partition", id.Partition, "from", a.From, "to", r.done.To)
	}
	for r.done.To < a.To && !r.full() && !r.ended {
		got, err := a.Source.Read(ctx, logio.ReadRequest{
			Offset: r.done.To, Isolation: logio.ReadCommitted, BytesMax: r.cfg.ReadBytes, MinOne: true, CurrentEpoch: -1,
		})
		if err != nil {
			return fmt.Errorf("translate partition %s: read at offset %d: %w", id, r.done.To, err)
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
	return nil
}

// release lets later reads use the memory of a read's batches.
func release(got logio.ReadResult) {
	if got.Release != nil {
		got.Release()
	}
}

// full reports whether the range has used up its share of the round, or the round its
// table partitions: the history of a quiet topic has one for each hour.
func (r *round) full() bool {
	return r.table.parts != nil && r.table.parts.full() || r.request.RangeBytesMax > 0 && r.done.ValueBytes >= r.request.RangeBytesMax
}

// batches translates what one read gave, as far as it belongs to the range and fits into
// the round.
func (r *round) batches(ctx context.Context, a *Range, got logio.ReadResult) error {
	for b, err := range record.Batches(got.Batches...) {
		if err != nil {
			return fmt.Errorf("batch after offset %d: %w", r.done.To, err)
		}
		if b.BaseOffset() >= a.To {
			r.done.To = a.To
			return nil
		}
		if b.NextOffset() <= r.done.To {
			continue // before the asked offset
		}
		if b.Transactional() && !b.Control() && !isAborted(b, got.Aborted) {
			within, err := r.markers.within(ctx, a, b, r.cfg.ReadBytes)
			if r.ended = !within; err != nil || r.ended {
				return err
			}
		}
		before := r.done.ValueBytes
		end, err := r.batch(ctx, a, b, got.Aborted)
		if err != nil {
			return err
		}
		// A compressed batch is more work than its size says.
		if err := r.cfg.Step(ctx, max(len(b), int(r.done.ValueBytes-before))); err != nil {
			return err
		}
		if end > r.done.To {
			r.done.To, r.done.Epoch = end, b.Epoch()
		}
		if r.full() || r.ended {
			return nil
		}
	}
	return nil
}

// batch translates what belongs to the range, up to end.
func (r *round) batch(ctx context.Context, a *Range, b record.Batch, aborted []logio.AbortedTxn) (end record.Offset, err error) {
	end = min(b.NextOffset(), a.To)
	if err := b.Check(); err != nil || b.Control() || isAborted(b, aborted) {
		return end, err
	}
	if err := r.unpack(ctx, b); err != nil {
		return end, err
	}
	next := max(b.BaseOffset(), r.done.To)
	unreadable, err := each(&r.reader, r.done.To, a.To, func(rec *record.Record) error {
		if err := r.record(ctx, a, rec); err != nil {
			return err
		}
		next = max(next, rec.Offset+1)
		if r.dead != nil {
			if err := r.dead.endRecord(ctx, rec); err != nil {
				return err
			}
		}
		return r.table.endRecord(ctx, rec)
	})
	r.ended = errors.Is(err, mode.ErrColumns)
	switch {
	case r.ended, errors.Is(err, errFull):
		end, err = next, nil
	case unreadable != nil && next < end:
		err = r.unreadable(next, end, unreadable)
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

// largeBytes is what a batch may unpack to without a turn: more than nearly all do.
const largeBytes = 8 << 20

// unpack has the reader begin with a batch, when it is the round's turn if that is large.
// What the reader cannot read it tells at its end.
func (r *round) unpack(ctx context.Context, b record.Batch) error {
	if !r.large {
		if r.reader.Reset(b, largeBytes) == nil {
			return nil
		}
		// It is larger, or corrupt.
		if err := r.cfg.Large.Acquire(ctx, 1); err != nil {
			return fmt.Errorf("wait for a turn to unpack a large batch: %w", err)
		}
		r.large = true
	}
	_ = r.reader.Reset(b, 0) // see above
	return nil
}

// each gives a batch's records in [from, to). Of one whose checksum holds, what cannot
// be read was written so by its producer, and no consumer reads it either: unreadable says
// why, and the records before it were given.
func each(reader *record.Reader, from, to record.Offset, fn func(*record.Record) error) (unreadable, err error) {
	for reader.Next() {
		if rec := reader.Record(); rec.Offset >= from && rec.Offset < to {
			if err := fn(rec); err != nil {
				return nil, err
			}
		}
	}
	if err := reader.Err(); !errors.Is(err, record.ErrCorrupt) {
		return nil, err
	}
	return reader.Err(), nil
}

// unreadable passes the records in [from, to), which nobody can read. A table that waited
// for them would do so for ever, and its log with it.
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
	decided := a.Decided[rec.Offset]
	if decided && !a.Shared {
		r.done.ValueBytes += int64(len(rec.Key) + len(rec.Value))
		r.done.Decided++
		return nil
	}
	reason, ok, err := r.rows.Append(ctx, partition, rec)
	if err != nil {
		return err
	}
	r.done.ValueBytes += int64(len(rec.Key) + len(rec.Value))
	switch {
	case !ok && decided:
		r.done.Decided++
		return nil
	case !ok:
		return r.invalid(rec, reason)
	}
	r.done.Rows++
	r.done.Checksum += RowSum(partition, rec)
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
	r.dead.rows.AppendDeadLetter(r.done.Partition.Partition, rec, reason)
	r.done.Dead++
	return nil
}

// Records gives every committed data record of a partition in [from, to), in
// order: what a table of it must hold. A record is valid during the call only.
// It ends early, at end, when the log does.
func Records(ctx context.Context, s Source, from, to record.Offset, fn func(*record.Record) error) (end record.Offset, err error) {
	return scanRecords(ctx, s, from, to, 0, fn)
}

// SomeRecords is Records without those of large batches, which would need a turn.
func SomeRecords(ctx context.Context, s Source, from, to record.Offset, fn func(*record.Record) error) error {
	_, err := scanRecords(ctx, s, from, to, largeBytes, fn)
	return err
}

// scanRecords passes over batches that unpack to more than bodyBytesMax, if that is not 0.
func scanRecords(ctx context.Context, s Source, from, to record.Offset, bodyBytesMax int, fn func(*record.Record) error) (end record.Offset, err error) {
	const readBytes = 1 << 20
	var reader record.Reader
	for at := from; at < to; {
		got, err := s.Read(ctx, logio.ReadRequest{Offset: at, Isolation: logio.ReadCommitted, BytesMax: readBytes, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return at, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, err)
		}
		before := at
		for b, err := range record.Batches(got.Batches...) {
			if err != nil {
				return at, fmt.Errorf("read partition %s at offset %d: %w", s.ID(), at, err)
			}
			if err := records(&reader, b, got.Aborted, at, to, bodyBytesMax, fn); err != nil {
				return at, err
			}
			at = max(at, b.NextOffset())
		}
		if at == before {
			return at, nil
		}
	}
	return to, nil
}

func records(reader *record.Reader, b record.Batch, aborted []logio.AbortedTxn, from, to record.Offset, bodyBytesMax int, fn func(*record.Record) error) error {
	if b.NextOffset() <= from || b.BaseOffset() >= to || b.Control() || isAborted(b, aborted) {
		return nil
	}
	if err := b.Check(); err != nil {
		return err
	}
	_ = reader.Reset(b, bodyBytesMax) // each tells, or passes it
	_, err := each(reader, from, to, fn)
	return err
}
