package commit

import (
	"context"
	"errors"
	"fmt"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// A replay decodes no value itself. It copies some megabytes of records, and passes them to the
// topic's Executor as one task. A task only writes files with new names, so it can run again.
//
// A task has all its records from the start. If it read them on demand, it could hold its worker's
// turn for memory while it waits for the broker's turn, and another replay could do the reverse.

const (
	// A task has records of about taskBytesMax. Each one counts taskRecordBytes more, for its result.
	taskBytesMax, taskRecordBytes = 8 << 20, 64
	// The records are in memory taskCopies times while the broker encodes their task.
	taskCopies = 3
	// A step ends when the entries of its files describe stepColumnsMax columns.
	stepColumnsMax = 64 << 10
)

// recordQueue collects the records for a task.
type recordQueue struct {
	// run is the task. It returns how many of the first records are done, which is at least one.
	run     func(context.Context, []translate.Packed) (done int, err error)
	records []translate.Packed
	bytes   int64
	memory  turns.Reservation // the caller releases it
}

// add copies a record, and runs tasks if the queue is full.
func (q *recordQueue) add(ctx context.Context, partition int32, rec *record.Record) error {
	weight := mode.Weight(rec)
	if err := paceReplay(ctx); err != nil || weight > mode.RecordBytesMax { // each mode refuses such a record
		return err
	}
	q.bytes += int64(weight) + taskRecordBytes
	if err := q.memory.Grow(ctx, taskCopies*q.bytes); err != nil {
		return err
	}
	if q.records = append(q.records, translate.Pack(partition, rec)); q.bytes < taskBytesMax {
		return nil
	}
	return q.flush(ctx)
}

// flush runs tasks until all records are done.
func (q *recordQueue) flush(ctx context.Context) error {
	for len(q.records) > 0 {
		if err := paceReplay(ctx); err != nil {
			return err
		}
		turns.JobOf(ctx).Idle()
		done, err := q.run(ctx, q.records)
		if err != nil {
			return fmt.Errorf("decode records for a replay: %w", err)
		}
		q.records = q.records[done:]
	}
	q.records, q.bytes = nil, 0
	q.memory.Release()
	return nil
}

var errEnoughRows = errors.New("the step has enough rows")

// replayRows collects the results of the tasks that write the rows of a step.
type replayRows struct {
	executor Executor
	cfg      translate.Config
	request  translate.Request // RangeBytesMax is what the step has left

	rows    int64
	moved   offsetLists // gets the letters of these rows
	files   []ice.DataFile
	columns int // of files
	// wanted is from one task, which bounds its size. The next step finds the types of the others.
	wanted []*columns.Type
}

// write is a recordQueue.run. It returns errEnoughRows when the step is full.
func (w *replayRows) write(ctx context.Context, records []translate.Packed) (done int, _ error) {
	result, retried, err := w.executor.Retry(ctx, w.cfg, w.request, records)
	if err != nil {
		return 0, err
	}
	for _, at := range retried.Added {
		w.rows++
		w.moved.add(at.Partition, at.Offset)
	}
	for _, f := range result.Files {
		w.files, w.columns = append(w.files, f), w.columns+len(f.ValueCounts())
	}
	if len(w.wanted) == 0 {
		w.wanted = result.Wanted
	}
	if w.request.RangeBytesMax -= retried.Bytes; retried.Full || w.columns >= stepColumnsMax {
		err = errEnoughRows
	}
	return retried.Examined, err
}
