package partition

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// admit applies a topic's rules to a batch before it is appended, and returns the batch to append.
// It may change the batch in three ways that Kafka also allows: LogAppendTime, compression.type,
// and the greatest timestamp in the header. Records without a timestamp also get the time of the
// append, since retention needs one.
//
// The records of a client's batch are read once, whatever is needed of them (admission).
//
// The caller passes queued to releaseQueued, also after an error.
func admit(r logio.AppendRequest, s *topicconfig.Settings, budget *Budget, nowMs int64) (b record.Batch, queued *fair.Share, err error) {
	if err := admitHeader(r, s); err != nil {
		return nil, nil, err
	}
	a := newAdmission(r, s, nowMs)
	if r.Mirrored {
		a = newMirroredAdmission(r.Batch, s)
	}
	a.budget, a.client, a.bodyMax, a.sentBytes = budget, r.Client, budget.bodyMax(r), r.SentBytes
	if r.Refusal == nil && a.needed() {
		if err := budget.open(r, a.recompressed(), a.read); err != nil {
			return nil, a.queued, err
		}
	}
	b = a.batch
	if err := a.checkSize(len(b)); err != nil {
		return nil, a.queued, err
	}
	if most := budget.batchBytesMax(&r); int64(len(b)) > most && !r.Internal {
		return nil, a.queued, fmt.Errorf("%w: batch of %d bytes, and this broker's memory holds at most %d: send smaller batches, or raise its setting memory",
			logio.ErrTooLarge, len(b), most)
	}
	timeless := b.BaseTimestamp() == -1 && b.MaxTimestamp() == -1
	switch {
	case r.Mirrored && b.MaxTimestamp() < 0 && !b.Hole() && !b.LogAppendTime():
		b.SetMaxTimestamp(nowMs) // for retention; the records keep their timestamps
	case !r.Mirrored && (s.LogAppendTime || timeless) && !b.Control():
		b.SetLogAppendTime(nowMs)
	}
	err = a.reserve()
	return b, a.queued, err
}

// admitHeader checks what can be checked without the records.
func admitHeader(r logio.AppendRequest, s *topicconfig.Settings) error {
	b := r.Batch
	switch sent := cmp.Or(r.SentBytes, len(b)); {
	case r.Mirrored && (b.ProducerID() >= 0 || b.Transactional() || b.Control()):
		return fmt.Errorf("%w: a mirrored batch must have no producer", logio.ErrInvalidRecord)
	case r.Mirrored:
	case sent > s.MaxMessageBytes && s.CompressionProducer && !r.Internal:
		return fmt.Errorf("%w: batch of %d bytes, at most %d", logio.ErrTooLarge, sent, s.MaxMessageBytes)
	case b.Control() && !r.Internal:
		return fmt.Errorf("%w: clients do not write control batches", logio.ErrInvalidRecord)
	case b.RecordCount() < 1 || b.RecordCount()-1 != b.LastOffsetDelta():
		return fmt.Errorf("%w: %d records with last offset delta %d", logio.ErrInvalidRecord, b.RecordCount(), b.LastOffsetDelta())
	case b.ProducerID() >= 0 && (b.ProducerEpoch() < 0 || b.BaseSequence() < 0 && !r.Internal):
		return fmt.Errorf("%w: producer %d with epoch %d and sequence %d", logio.ErrInvalidRecord, b.ProducerID(), b.ProducerEpoch(), b.BaseSequence())
	case b.ProducerID() < 0 && (b.Transactional() || b.Control()):
		return fmt.Errorf("%w: transactional batch without a producer", logio.ErrInvalidRecord)
	case b.LogAppendTime() && !s.LogAppendTime:
		return fmt.Errorf("%w: a producer does not set the log append time", logio.ErrInvalidTimestamp)
	}
	return nil
}

// admission reads the records of one batch.
type admission struct {
	batch    record.Batch // replaced if it gets another codec
	settings *topicconfig.Settings
	internal bool

	budget *Budget
	client fair.Client
	queued *fair.Share // see reserve

	first, last int64 // the timestamps that the topic accepts
	keys        bool  // every record needs a key
	numbered    bool  // the records must have consecutive offsets; mirrored ones may have gaps
	fewHeaders  bool  // tables must be able to read each record; a link cannot change its records
	compacted   bool  // compaction must be able to rewrite the batch
	bodyMax     int64 // of the decompressed records
	sentBytes   int   // see logio.AppendRequest

	newest int64 // the greatest timestamp of a record
	seen   int32
	fault  *logio.BatchError
}

func newAdmission(r logio.AppendRequest, s *topicconfig.Settings, nowMs int64) *admission {
	a := &admission{batch: r.Batch, settings: s, internal: r.Internal, first: math.MinInt64, last: math.MaxInt64, newest: math.MinInt64}
	if r.Internal {
		return a
	}
	a.keys, a.compacted, a.numbered, a.fewHeaders = s.CleanupCompact, s.CleanupCompact, true, true
	if !s.LogAppendTime && !unbounded(s.TimestampBeforeMax) {
		a.first = nowMs - s.TimestampBeforeMax.Milliseconds()
	}
	if !s.LogAppendTime && !unbounded(s.TimestampAfterMax) {
		a.last = nowMs + s.TimestampAfterMax.Milliseconds()
	}
	return a
}

// needed reports whether the records must be read. Those of a client are, unless the topic trusts
// its producers: consumers stop at a batch that they cannot read, and nobody can remove it from the
// log.
func (a *admission) needed() bool {
	b := a.batch
	switch {
	case b.Control(), b.Hole():
		return false
	case a.recompressed(), !a.settings.LogAppendTime && b.MaxTimestamp() < b.BaseTimestamp():
		return true
	case a.internal:
		return false
	}
	// The owner of a topic can trust its producers, so that must not lift the limit on memory.
	return !a.settings.TrustedProducers || !b.CountPlausible() || a.keys || a.first != math.MinInt64 || b.MaxTimestamp() > a.last ||
		b.MayExceed(a.bodyMax) || b.LooksTooLarge()
}

// recompressed reports whether the topic stores the batch with another codec.
func (a *admission) recompressed() bool {
	return !a.settings.CompressionProducer && a.batch.Codec() != a.settings.Compression && !a.batch.Control()
}

// read checks the records, and corrects the batch. Body has the decompressed records, nil if they
// are too large to be in memory as a whole.
func (a *admission) read(reader *record.Reader, body []byte, heads iter.Seq[*record.Record]) error {
	// Nearly all batches pass as a whole. Only of others the records are read one by one, to name those
	// that the topic does not accept.
	if body == nil {
		a.readEach(reader, heads)
	} else if all, ok := reader.Extent(); ok && a.accepts(all) {
		a.newest = all.Newest
	} else {
		a.readEach(reader, heads)
	}
	if err := reader.Err(); errors.Is(err, record.ErrLarge) && a.batch.LooksTooLarge() {
		return errZstdHeaders
	} else if errors.Is(err, record.ErrLarge) && a.bodyMax < record.DecompressedBytesMax {
		return fmt.Errorf("%w: the batch needs over %d MiB to decompress: send smaller batches, or raise the broker's setting memory",
			logio.ErrTooLarge, a.bodyMax>>20)
	} else if err != nil {
		// Not ErrCorrupt: a producer would send the batch again and again.
		return fmt.Errorf("%w: the records cannot be read: %v", logio.ErrInvalidRecord, err)
	}
	if a.fault != nil {
		return a.fault
	}
	// Compaction stops at a batch that it cannot rewrite.
	if n := reader.StreamedBytes(); a.compacted && n > record.RetainBytesMax {
		return fmt.Errorf("%w: the batch has %d bytes when decompressed, and a compacted topic accepts %d: send smaller batches",
			logio.ErrTooLarge, n, record.RetainBytesMax)
	}
	// Retention and searches by time look for the greatest timestamp in the header. Some clients, such
	// as Sarama, leave it out. Kafka also replaces it.
	if !a.settings.LogAppendTime && a.batch.MaxTimestamp() != a.newest {
		a.batch.SetMaxTimestamp(a.newest)
	}
	if !a.recompressed() {
		return nil
	}
	// A tiny batch that is refused would otherwise leave megabytes of garbage.
	if body != nil && a.settings.Compression == record.None {
		if err := a.checkSize(record.HeaderBytes + len(body)); err != nil {
			return err
		}
	}
	out, err := a.recompress(body)
	if errors.Is(err, record.ErrLarge) {
		return fmt.Errorf("%w: %v", logio.ErrTooLarge, err)
	} else if err != nil {
		return fmt.Errorf("recompress batch as %s: %w", a.settings.Compression, err)
	}
	a.batch = out
	return a.reserve() // during the turn, so that only a few such batches wait
}

// checkSize applies max.message.bytes to the batch as it is stored, after the compression. A masked
// batch also passes if it was legal as sent: its producer cannot know what masks add.
func (a *admission) checkSize(storedBytes int) error {
	if most := a.settings.MaxMessageBytes; min(storedBytes, cmp.Or(a.sentBytes, storedBytes)) > most && !a.internal {
		return fmt.Errorf("%w: batch of %d bytes, at most %d", logio.ErrTooLarge, storedBytes, most)
	}
	return nil
}

// accepts reports whether the topic accepts all records of the batch.
func (a *admission) accepts(all record.Extent) bool {
	return all.Oldest >= a.first && all.Newest <= a.last && !(a.keys && all.Keyless) && !(a.numbered && all.Misnumbered)
}

// misnumbered reports whether the current record has a wrong offset. Consumers would skip it, or
// others of its batch.
func (a *admission) misnumbered(one *record.Record) bool {
	return a.numbered && one.Offset != a.batch.BaseOffset()+record.Offset(a.seen)
}

func (a *admission) readEach(reader *record.Reader, heads iter.Seq[*record.Record]) {
	for one := range heads {
		if a.fewHeaders && reader.HeaderCount() > record.HeadersMax {
			a.fault = &logio.BatchError{Err: errManyHeaders, Records: []int32{a.seen}}
			return
		}
		a.newest = max(a.newest, one.Timestamp)
		if a.keys && one.Key == nil || one.Timestamp < a.first || one.Timestamp > a.last || a.misnumbered(one) {
			a.refuse(one)
		}
		if a.seen++; a.fault != nil && len(a.fault.Records) == atFaultMax {
			break
		}
	}
}

func (a *admission) recompress(body []byte) (record.Batch, error) {
	if body == nil {
		return a.batch.Recompress(a.settings.Compression, min(a.settings.MaxMessageBytes, multiraft.EntryBytesMaxDefault))
	}
	return a.batch.WithBody(body, a.settings.Compression)
}

// atFaultMax limits how many records an error names: a small batch can have millions.
const atFaultMax = 10_000

// refuse notes a record that the topic does not accept. The error names the records that have the
// same kind of error as the first one, since a response has room for one reason only.
func (a *admission) refuse(one *record.Record) {
	var err error
	switch {
	case a.keys && one.Key == nil:
		err = errNoKey
	case a.misnumbered(one):
		err = errMisnumbered
	case one.Timestamp > a.last:
		err = fmt.Errorf("%w: %d is later than %d (message.timestamp.after.max.ms)", logio.ErrInvalidTimestamp, one.Timestamp, a.last)
	case one.Timestamp != -1: // -1 means no timestamp, which Kafka accepts
		err = fmt.Errorf("%w: %d is earlier than %d (message.timestamp.before.max.ms)", logio.ErrInvalidTimestamp, one.Timestamp, a.first)
	default:
		return
	}
	switch {
	case a.fault == nil:
		a.fault = &logio.BatchError{Err: err, Records: []int32{a.seen}}
	case errors.Is(err, logio.ErrInvalidRecord) == errors.Is(a.fault.Err, logio.ErrInvalidRecord):
		a.fault.Records = append(a.fault.Records, a.seen)
	}
}

var (
	errNoKey       = fmt.Errorf("%w: a compacted topic needs a key in every record", logio.ErrInvalidRecord)
	errZstdHeaders = fmt.Errorf("%w: its zstd headers ask for over %d MiB: send smaller batches, with one frame and a smaller window",
		logio.ErrTooLarge, record.DecompressedBytesMax>>20)
	errManyHeaders = fmt.Errorf("%w: a record can have %d headers: move the rest into its value", logio.ErrTooLarge, record.HeadersMax)
	errMisnumbered = fmt.Errorf("%w: the offset deltas of a batch must be 0, 1, 2 and so on: update the client library", logio.ErrInvalidRecord)
)

// unbounded reports whether a topic's duration is no limit: it is negative, or as long as Kafka's
// default (the largest int64 of ms).
func unbounded(d time.Duration) bool { return d < 0 || d > 100*365*24*time.Hour }
