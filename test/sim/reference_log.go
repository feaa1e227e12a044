package sim

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"sort"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// referenceLog holds every batch that the replicas of a partition have committed, in order, with
// the outcome of its transaction. The real log may hold less, after compaction or a move of its
// start offset. Of the rest, read_committed consumers must receive exactly the visible records.
type referenceLog struct {
	batches []loggedBatch
	next    record.Offset
	at      map[batchID]int          // index in batches
	open    map[int64][]int          // batches of the open transaction, by producer id
	newest  map[string]*latestRecord // newest visible record, by key
	reader  record.Reader
	// known is the offset at which the real log's producer state begins. The log does not detect a
	// retry of a batch below it as a duplicate.
	known record.Offset
}

// batchID identifies a batch of an idempotent producer within a partition.
type batchID struct {
	producer int64
	epoch    int16
	sequence int32
}

func batchIDOf(b record.Batch) batchID {
	return batchID{b.ProducerID(), b.ProducerEpoch(), b.BaseSequence()}
}

// loggedBatch is one batch of a reference log.
type loggedBatch struct {
	base, next record.Offset
	name       batchID
	kind       kind
	visibility visibility
	records    []loggedRecord
}

type kind uint8

const (
	plain         kind = iota
	transactional      // the producer's next marker decides its visibility
	forgotten          // the restored log does not know its transaction; see forget
	commits            // commit marker
	aborts             // abort marker
)

// visibility says whether read_committed consumers receive the records of a batch.
type visibility uint8

const (
	undecided visibility = iota // its transaction has no marker, or it is a marker itself
	visible                     // not transactional, or committed
	dropped                     // aborted
)

// loggedRecord is one record of a reference log.
type loggedRecord struct {
	offset  record.Offset
	key     string
	sum     uint32 // checksum of key and value
	deletes bool   // it is a tombstone
}

// latestRecord is the last visible record of a key.
type latestRecord struct {
	offset  record.Offset
	deletes bool
}

func newReferenceLog() *referenceLog {
	return &referenceLog{at: map[batchID]int{}, open: map[int64][]int{}, newest: map[string]*latestRecord{}}
}

// tell appends a newly committed batch. It checks that the batch leaves no gap and is no duplicate.
func (s *referenceLog) tell(w *world, t *model, b record.Batch) {
	if b.BaseOffset() != s.next {
		w.violate(agreed, "%d: offset %d is committed, want %d next", t.slot, b.BaseOffset(), s.next)
		return
	}
	one := loggedBatch{base: b.BaseOffset(), next: b.NextOffset(), name: batchIDOf(b)}
	if err := s.reader.Reset(b, 0); err != nil {
		w.violate(sane, "%d: batch at %d: %v", t.slot, b.BaseOffset(), err)
		return
	}
	for s.reader.Next() {
		r := s.reader.Record()
		one.records = append(one.records, recordOf(r))
		switch {
		case !b.Control():
		case isCommit(r):
			one.kind = commits
		default:
			one.kind = aborts
		}
	}
	if b.Transactional() && !b.Control() {
		one.kind = transactional
	}
	if before, ok := s.at[one.name]; ok && one.name.sequence >= 0 && one.name.producer >= 0 && s.batches[before].base >= s.known {
		w.violate(once, "%d: producer %d has sequence %d of epoch %d at offset %d and at %d",
			t.slot, one.name.producer, one.name.sequence, one.name.epoch, s.batches[before].base, one.base)
	}
	s.add(one)
}

func recordOf(r *record.Record) loggedRecord {
	return loggedRecord{r.Offset, string(r.Key), crc32.Update(crc32.ChecksumIEEE(r.Key), crc32.IEEETable, r.Value), r.Value == nil}
}

// add appends a batch. A marker also decides the visibility of its producer's open batches.
func (s *referenceLog) add(one loggedBatch) {
	at := len(s.batches)
	s.batches, s.next = append(s.batches, one), one.next
	switch one.kind {
	case plain:
		s.settle(at, visible)
	case transactional:
		s.open[one.name.producer] = append(s.open[one.name.producer], at)
	case commits, aborts:
		f := visible
		if one.kind == aborts {
			f = dropped
		}
		for _, i := range s.open[one.name.producer] {
			s.settle(i, f)
		}
		delete(s.open, one.name.producer)
		return // markers are not looked up by batch id
	}
	s.at[one.name] = at
}

// isCommit reports whether a control record is a commit marker.
func isCommit(r *record.Record) bool { return binary.BigEndian.Uint16(r.Key[2:]) == 1 }

// endOf returns the offset of the marker that ended the transaction of a batch.
func (s *referenceLog) endOf(i int) record.Offset {
	for _, one := range s.batches[i:] {
		if (one.kind == commits || one.kind == aborts) && one.name.producer == s.batches[i].name.producer {
			return one.base
		}
	}
	return s.next
}

// has reports whether a batch was committed at an offset. For a batch without a producer id, it
// only checks that some batch starts there.
func (s *referenceLog) has(b record.Batch, base record.Offset) bool {
	if b.ProducerID() >= 0 {
		i, ok := s.at[batchIDOf(b)]
		return ok && s.batches[i].base == base
	}
	i := s.find(base)
	return i < len(s.batches) && s.batches[i].base == base
}

func (s *referenceLog) settle(i int, f visibility) {
	one := &s.batches[i]
	one.visibility = f
	if f != visible {
		return
	}
	for _, r := range one.records {
		if of := s.newest[r.key]; of == nil {
			s.newest[r.key] = &latestRecord{r.offset, r.deletes}
		} else if of.offset < r.offset {
			*of = latestRecord{r.offset, r.deletes}
		}
	}
}

// cut truncates the reference log at end, after a restore. It replays the remaining batches, so
// that a transaction whose marker was cut off is open again.
func (s *referenceLog) cut(end record.Offset) {
	all, known := s.batches, s.known
	*s = *newReferenceLog()
	s.known = known
	for _, one := range all {
		if one.next > end {
			break
		}
		one.visibility = undecided
		s.add(one)
	}
	s.next = end
}

// forget drops the producer state that a restore cannot rebuild if the bucket has a gap below the
// log start:
//
//	| open transaction | missing | restored batches ...
//	                             ^ gapEnd, at most the log start
//
// The missing records may include markers and newer batches of the same producers, so the restore
// begins with an empty producer state at gapEnd. It writes no marker for a transaction whose
// records all lie below gapEnd. That is safe: no consumer receives them, and the last stable offset
// need not wait for them. A transaction with a record after the gap stays open until the restored
// log has its marker.
func (s *referenceLog) forget(gapEnd record.Offset) {
	s.known = max(s.known, gapEnd)
	for producer, batches := range s.open {
		if s.batches[batches[len(batches)-1]].next > gapEnd {
			continue
		}
		for _, i := range batches {
			s.batches[i].kind = forgotten // the next restore must not open it again
		}
		delete(s.open, producer)
	}
}

// stable returns the last stable offset.
func (s *referenceLog) stable() record.Offset {
	at := s.next
	for _, of := range s.open { // a minimum, so map order does not matter
		at = min(at, s.batches[of[0]].base)
	}
	return at
}

// find returns the index of the first batch that ends after offset o.
func (s *referenceLog) find(o record.Offset) int {
	return sort.Search(len(s.batches), func(i int) bool { return s.batches[i].next > o })
}

// kept filters a read_committed response as a Kafka consumer does, and returns the remaining
// records. It skips a producer's transactional batches from the first offset of each listed aborted
// transaction up to the abort marker.
func kept(w *world, res *logio.ReadResult) (records []loggedRecord) {
	aborted := slices.Clone(res.Aborted)
	slices.SortFunc(aborted, func(a, b logio.AbortedTxn) int { return int(a.FirstOffset - b.FirstOffset) })
	out := map[int64]bool{}
	var r record.Reader
	for _, raw := range res.Batches {
		b := record.Batch(raw)
		for len(aborted) > 0 && aborted[0].FirstOffset <= b.LastOffset() {
			out[aborted[0].ProducerID] = true
			aborted = aborted[1:]
		}
		if err := r.Reset(b, 0); err != nil {
			w.violate(sane, "batch at %d: %v", b.BaseOffset(), err)
			return nil
		}
		for r.Next() {
			switch {
			case b.Control():
				if !isCommit(r.Record()) {
					delete(out, b.ProducerID())
				}
			case !b.Transactional() || !out[b.ProducerID()]:
				records = append(records, recordOf(r.Record()))
			}
		}
	}
	return records
}

// check compares a read_committed response for the offsets [from, to) with the reference log.
func (s *referenceLog) check(w *world, t *model, who string, from, to record.Offset, res *logio.ReadResult) {
	if from == to {
		return
	}
	// Walk both lists in offset order. Each received record must be visible and unchanged. Each
	// visible record must be received, unless it is below the fetch offset or the log start, or
	// compaction may have removed it.
	got := kept(w, res)
	next := 0
	for i := s.find(from); i < len(s.batches) && s.batches[i].base < to; i++ {
		one, before := &s.batches[i], next
		for _, want := range one.records {
			found := next < len(got) && got[next].offset == want.offset
			if found {
				next++
			}
			switch {
			case found && one.visibility != visible:
				w.violate(abortedRead, "%d: %s received offset %d of producer %d, whose transaction has not committed",
					t.slot, who, want.offset, one.name.producer)
			case found && got[next-1] != want:
				w.violate(same, "%d: %s received different bytes at offset %d", t.slot, who, want.offset)
			case !found && one.visibility == visible && want.offset >= max(from, res.Offsets.LogStart) && !(t.topic.compacted && s.superseded(want)):
				w.violate(lost, "%d: %s did not receive the visible offset %d of producer %d in [%d, %d)",
					t.slot, who, want.offset, one.name.producer, from, to)
			}
			if w.failed() {
				return
			}
		}
		if next > before {
			w.transactions.read(w, t, one)
		}
	}
	if next < len(got) {
		w.violate(agreed, "%d: %s received offset %d, which was never committed", t.slot, who, got[next].offset)
	}
}

// superseded reports whether compaction may remove a record: it is a tombstone, or its key has a
// newer visible record.
func (s *referenceLog) superseded(r loggedRecord) bool {
	return r.deletes || s.newest[r.key].offset > r.offset
}
