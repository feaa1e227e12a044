package partition

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"sort"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// transactions has the transactions of a log: which are open, which were aborted, and where readers
// of committed data must stop. A transaction goes through three calls:
//
//	begin     its first batch is in the log
//	end       its marker is in the log, but may be truncated: readers still have to wait
//	commit    its marker is committed: readers go on, and skip its records if it was aborted
type transactions struct {
	// undecided are transactions without a committed marker, by first offset. A marker may still be
	// truncated, so until it is committed the transaction counts as open for readers.
	undecided []transaction
	// open has the first offsets of those without any marker, by producer. It is nil if it is empty.
	open map[int64]record.Offset
	// aborted are in the order of their markers. An element never changes, so a copy of the slice
	// can be read without a lock.
	aborted []logio.AbortedTxn
}

type transaction struct {
	producer int64
	first    record.Offset
	marker   record.Offset // -1 while there is none
	abort    bool
}

// find returns the index in undecided of a producer's open transaction, or -1.
func (t *transactions) find(producer int64) int {
	first, ok := t.open[producer]
	if !ok {
		return -1
	}
	want := transaction{producer: producer, first: first, marker: -1}
	i := sort.Search(len(t.undecided)-1, func(i int) bool { return t.undecided[i].first >= first })
	if t.undecided[i] == want {
		return i
	}
	// producerRebuilder.reopen adds transactions out of order, at the end.
	for i, x := range slices.Backward(t.undecided) {
		if x == want {
			return i
		}
	}
	return -1
}

func (t *transactions) isOpen(producer int64) bool {
	_, ok := t.open[producer]
	return ok
}

// begin adds a transaction if the producer has none open. base is the offset of its first batch.
func (t *transactions) begin(producer int64, base record.Offset) {
	if !t.isOpen(producer) {
		t.add(producer, base)
	}
}

func (t *transactions) add(producer int64, first record.Offset) {
	if t.open == nil {
		t.open = map[int64]record.Offset{}
	}
	t.open[producer] = first
	t.undecided = append(t.undecided, transaction{producer: producer, first: first, marker: -1})
}

// end stores the marker of the producer's open transaction. Without one it does nothing: the
// coordinator may send a marker again.
func (t *transactions) end(producer int64, marker record.Offset, abort bool) {
	if i := t.find(producer); i >= 0 {
		t.undecided[i].marker, t.undecided[i].abort = marker, abort
		if delete(t.open, producer); len(t.open) == 0 {
			t.open = nil
		}
	}
}

// settle forgets the transactions without a marker, after batches from a compacted segment.
// Compaction only touches what is decided, and removes the markers of committed transactions. So
// these transactions were committed.
func (t *transactions) settle() {
	t.undecided = slices.DeleteFunc(t.undecided, func(x transaction) bool { return x.marker < 0 })
	t.open = nil
}

// commit decides the transactions whose marker is below highWatermark.
func (t *transactions) commit(highWatermark record.Offset) {
	var ended []logio.AbortedTxn
	t.undecided = slices.DeleteFunc(t.undecided, func(x transaction) bool {
		done := x.marker >= 0 && x.marker < highWatermark
		if done && x.abort {
			ended = append(ended, logio.AbortedTxn{ProducerID: x.producer, FirstOffset: x.first, LastOffset: x.marker})
		}
		return done
	})
	t.undecided = shrink.Slice(t.undecided)
	slices.SortFunc(ended, func(a, b logio.AbortedTxn) int { return int(a.LastOffset - b.LastOffset) })
	t.aborted = append(t.aborted, ended...)
}

// firstUndecided returns the last stable offset: readers of committed data stop there.
func (t *transactions) firstUndecided(highWatermark record.Offset) record.Offset {
	if len(t.undecided) > 0 {
		return min(highWatermark, t.undecided[0].first)
	}
	return highWatermark
}

// abortedBefore returns how many aborted transactions have their marker below an offset.
func (t *transactions) abortedBefore(offset record.Offset) int {
	return sort.Search(len(t.aborted), func(i int) bool { return t.aborted[i].LastOffset >= offset })
}

// abortedIn returns the aborted transactions that have records or their marker in [from, to).
func (t *transactions) abortedIn(from, to record.Offset) []logio.AbortedTxn {
	var in []logio.AbortedTxn
	for _, a := range t.aborted[t.abortedBefore(from):] {
		if a.FirstOffset < to {
			in = append(in, a)
		}
	}
	return in
}

// forgetBefore forgets aborted transactions that end below logStart.
func (t *transactions) forgetBefore(logStart record.Offset) {
	had := uint(len(t.aborted))
	t.aborted = t.aborted[t.abortedBefore(logStart):]
	// Free the memory of the forgotten ones whenever the list falls below a power of two.
	if bits.Len(uint(len(t.aborted))) < bits.Len(had) {
		t.aborted = append([]logio.AbortedTxn(nil), t.aborted...)
	}
}

func (t *transactions) clone() transactions {
	return transactions{undecided: slices.Clone(t.undecided), open: maps.Clone(t.open), aborted: slices.Clone(t.aborted)}
}

// marker is the content of Kafka's control record that ends a transaction.
type marker struct {
	commit           bool
	coordinatorEpoch int32
	began            int64  // when the transaction began, by its coordinator's clock; 0 if not known
	places           string // logio.Marker.Places
}

// These headers of a marker's record say when its transaction began, and which partitions it wrote
// to. Kafka's markers have no headers, and clients ignore them.
const (
	beganHeader  = "began"      // eight bytes, big-endian
	placesHeader = "partitions" // logio.Marker.Places
)

// parseMarker reads a control batch. It has one record. The key is version and type (0 abort, 1
// commit), the value is version and coordinator epoch.
func parseMarker(b record.Batch) (marker, error) {
	var r record.Reader
	if err := r.Reset(b, markerBytesMax); err != nil {
		return marker{}, err
	}
	if !r.Next() {
		return marker{}, fmt.Errorf("%w: control batch at %d has no record: %v", record.ErrCorrupt, b.BaseOffset(), r.Err())
	}
	rec := r.Record()
	if len(rec.Key) < 4 || len(rec.Value) < 6 {
		return marker{}, fmt.Errorf("%w: control record at %d: key of %d, value of %d bytes", record.ErrCorrupt, rec.Offset, len(rec.Key), len(rec.Value))
	}
	kind := binary.BigEndian.Uint16(rec.Key[2:])
	if kind > 1 {
		return marker{}, fmt.Errorf("%w: control record at %d has type %d", record.ErrCorrupt, rec.Offset, kind)
	}
	m := marker{commit: kind == 1, coordinatorEpoch: int32(binary.BigEndian.Uint32(rec.Value[2:]))}
	for _, h := range rec.Headers {
		switch {
		case h.Key == placesHeader:
			m.places = string(h.Value)
		case h.Key == beganHeader && len(h.Value) == 8:
			m.began = int64(binary.BigEndian.Uint64(h.Value))
		}
	}
	return m, nil
}

// aborts reports whether a control batch ends an aborted transaction.
func aborts(b record.Batch) bool {
	m, err := parseMarker(b)
	return err == nil && !m.commit
}

// markerBytesMax limits the body of a control batch. A marker has about 50 bytes.
const markerBytesMax = 4 << 10
