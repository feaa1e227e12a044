package restored

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A table must lose the rows of aborted records and no others. Only the log says which records
// these are, and clients may delete them as soon as a broker runs. So the fork lists them.

const (
	// abortedSpansMax bounds the lists of one fork to about 10 MiB. The committers of further
	// partitions read their logs.
	abortedSpansMax = 1 << 18
	// markerBytesMax bounds the record of a control batch.
	markerBytesMax = 1 << 20
)

var errNoRoom = errors.New("too many runs of aborted records")

// abortedRun collects the aborted records of one producer.
type abortedRun struct {
	spans []manifest.Span
	// decided is the number of spans that an abort marker has followed.
	decided int
}

// listAborted reads from a restored log which records the restore has aborted. firsts has the first
// such offset by producer id. It takes the number of spans from room. The result is nil if they do
// not fit, or if the log is damaged there.
func (r *restorer) listAborted(ctx context.Context, p *restore.Partition, firsts map[int64]record.Offset, room *int) (manifest.AbortedRecords, error) {
	runs, from, count := map[int64]*abortedRun{}, p.End, 0
	for producer, first := range firsts { // a minimum, so the order does not matter
		if first >= p.LogStart {
			runs[producer], from = &abortedRun{}, min(from, first)
		}
	}
	err := r.scan(ctx, p, from, p.End, func(b record.Batch) error {
		run := runs[b.ProducerID()]
		if run == nil || !b.Transactional() || b.NextOffset() <= firsts[b.ProducerID()] {
			return nil
		}
		before := len(run.spans)
		err := run.add(b)
		if count += len(run.spans) - before; count > *room {
			return errNoRoom
		}
		return err
	})
	if errors.Is(err, errNoRoom) || restore.IsDamage(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	// Records without a marker stay in the list: the restore appends an abort marker.
	list := manifest.AbortedRecords{}
	for producer, run := range runs { // the order does not matter
		first := firsts[producer]
		list[first] = append(list[first], run.spans...)
	}
	*room -= count
	return list, nil
}

// add takes the producer's next batch.
func (run *abortedRun) add(b record.Batch) error {
	if b.Control() {
		commit, err := commits(b)
		if commit { // the restore has kept this transaction (keepFinal)
			run.spans = run.spans[:run.decided]
		}
		run.decided = len(run.spans)
		return err
	}
	if n := len(run.spans); n > run.decided && run.spans[n-1].End == b.BaseOffset() {
		run.spans[n-1].End = b.NextOffset()
	} else {
		run.spans = append(run.spans, manifest.Span{Start: b.BaseOffset(), End: b.NextOffset()})
	}
	return nil
}

// commits reports whether a control batch is a commit marker. The key of its record is a version
// and a type, where 1 is commit.
func commits(b record.Batch) (bool, error) {
	var r record.Reader
	if err := r.Reset(b, markerBytesMax); err != nil {
		return false, fmt.Errorf("read the marker at offset %d: %w", b.BaseOffset(), err)
	}
	return r.Next() && len(r.Record().Key) >= 4 && binary.BigEndian.Uint16(r.Record().Key[2:]) == 1, r.Err()
}
