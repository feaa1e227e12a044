package txn

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// RestoreResolver decides how a restore ends the transactions that are open in restored logs.
//
// The bucket has each partition up to another moment. So one log may have the marker of a
// transaction, while another log ends in the middle of it. A transaction must end the same way in
// all its partitions: it is committed if its producer may have received that answer, else it is
// aborted. Two sources can say that it was committed: a commit marker in any log, and the decision
// in __transaction_state, which may be restored up to an earlier moment:
//
//	                      1 │ began         2 │ decided      3 │ marked
//	__transaction_state  ───┴─────────────────┴──┤ ends here: committed
//	orders-0             ──────batches───────────────────────┴─ has its marker
//	orders-1             ──────batches──┤ ends here: gets a commit marker, missing records are reported
//
// That is the outcome unless the caller aborts what may lack records (whole.go). It feeds a
// RestoreResolver in this order:
//
//	NewPast: all logs ▸ Take: the state of transactions ▸ Sought, See: older markers ▸ Ends
type RestoreResolver struct {
	// ListedUntil is up to when the cluster's metadata are known to have all topics, in ms since the
	// Unix epoch.
	ListedUntil int64
	// JudgedEnd is above the producer ids whose transactions an earlier restore has decided. None of
	// these is aborted now: consumers may have read it since, and its proof may have been deleted.
	JudgedEnd int64
	// Whole has the result of NewestCommits at the promote that made the lost cluster. That promote had
	// all records, so these transactions and the earlier ones of their producers need no proof.
	Whole map[int64]logio.TxnPosition
	// LossSince is the earliest time at which a transaction can have built on lost records, in ms since
	// the Unix epoch. AbortUnproven lowers it, and so does a caller that finds another loss.
	LossSince int64

	logs   map[TopicPartition]Log
	newest int64 // time of the last write to the bucket
	// since is the time of the oldest decision whose missing records are reported, in ms since the Unix
	// epoch. If a log lacks an older transaction, it has most likely forgotten the producer.
	since int64
	open  map[int64]bool // producers with an open transaction
	// decisions are the transactions in the restored __transaction_state, and markers those of the
	// logs, both by producer. known caches history, which merges them.
	decisions      map[int64][]restoredTransaction
	markers        map[int64][]logio.Marker
	known          map[int64][]restoredTransaction
	positions      map[Txn]int // in the lists of known
	abortDecisions abortDecisions
	// ids has the newest record of each transactional id, and commits the lists of all ids by producer.
	// commits is nil until it is needed.
	ids     idRecords
	commits map[int64][]commit
	read    record.Reader
	// unlisted reports whether a place is missing in the cluster's metadata, which were saved at
	// metadataAt.
	unlisted   func(TopicPartition) bool
	metadataAt int64
}

// Log is what a restored log says about transactions.
type Log struct {
	End       record.Offset
	Producers []logio.ProducerState // by id
	// Markers are those of the log's newest part.
	Markers []logio.Marker
	// Until is up to when the bucket is known to have all records of the log, in ms since the Unix
	// epoch; 0 if that is not known.
	Until int64
	// Gap says that Producers lacks what deleted records said.
	Gap bool
	// Created is when the topic was created, in ms since the Unix epoch; 0 if that is not known.
	Created int64
}

// End is the marker that a log lacks.
type End struct {
	TopicPartition
	Marker logio.Marker
}

// TruncatedWrite is the part of a committed transaction in a partition whose log ends before the
// transaction's marker. Records that the transaction wrote from Missing on, if any, are lost.
type TruncatedWrite struct {
	TopicPartition
	ProducerID int64
	// First is the first of its records that are there, equal to Missing for none.
	First, Missing record.Offset
}

// MarkerSearch names a producer in a log whose older markers are needed: they may say how a
// transaction ended, or in which partitions it wrote. The caller reads the log backwards until In
// reports false.
type MarkerSearch struct {
	TopicPartition
	ProducerID int64
	epoch      int16
	began      int64
	// later: the markers of all later epochs are sought, too, unless they are older than since.
	later bool
	since int64
}

// In reports whether a log may have such a marker before an offset, given the state of all
// producers there.
func (s *MarkerSearch) In(producers []logio.ProducerState) bool {
	x := producerIn(producers, s.ProducerID)
	if s.later {
		return x != nil && (x.Ended == 0 || x.Ended >= s.since) && (x.Epoch > s.epoch || x.Epoch == s.epoch && x.Ended >= s.began)
	}
	// Ended is kept for one epoch only. After a new epoch without a marker it is 0, and says nothing
	// about transactions of the epochs before.
	return x != nil && (x.Ended >= s.began || x.Ended == 0 && x.Epoch > s.epoch)
}

// reportedMs is how long before the loss a transaction may have ended whose missing records
// are reported. A log forgets idle producers, and may have been deleted and created again
// since an older one.
const reportedMs = 3_600_000

// listsBytesMax bounds the lists of commits that a restore keeps in memory.
const listsBytesMax = 256 << 20

// oldMs is the age from which a restore assumes that the markers of a decision were written, if a
// later transaction of the producer can be the open one.
const oldMs = 60_000

// forgottenMs is after how long logs forget an idle producer (producer.id.expiration.ms).
const forgottenMs = 24 * 3_600_000

// NewRestoreResolver returns a RestoreResolver for all restored logs. newest is the time of the
// last write to the bucket, in ms since the Unix epoch.
func NewRestoreResolver(logs map[TopicPartition]Log, newest int64) *RestoreResolver {
	p := &RestoreResolver{logs: logs, since: newest - reportedMs, markers: map[int64][]logio.Marker{}, open: map[int64]bool{},
		decisions: map[int64][]restoredTransaction{}, ids: idRecords{listBytesMax: listsBytesMax}}
	p.newest, p.abortDecisions, p.LossSince = newest, newAbortDecisions(), math.MaxInt64
	for _, at := range slices.SortedFunc(maps.Keys(logs), comparePlaces) {
		l := logs[at]
		p.See(l.Markers)
		for i := range l.Producers {
			if l.Producers[i].TxnStart >= 0 {
				p.open[l.Producers[i].ID] = true
			}
		}
	}
	return p
}

// Metadata says what the restored cluster's metadata know, and when they were saved, in ms since
// the Unix epoch. A transaction that ended later may have written to a topic that they lack.
func (p *RestoreResolver) Metadata(savedAt int64, has func(TopicPartition) bool) {
	p.metadataAt, p.ListedUntil, p.unlisted = savedAt, savedAt, func(at TopicPartition) bool { return !has(at) }
}

// Sought lists the producers whose markers the caller must look for in older parts of logs.
// NewRestoreResolver got those of the newest parts only.
func (p *RestoreResolver) Sought() (list []MarkerSearch) {
	outcomes := p.outcomeSearches()
	for _, at := range slices.SortedFunc(maps.Keys(p.logs), comparePlaces) {
		for i := range p.logs[at].Producers {
			x := &p.logs[at].Producers[i]
			if s, ok := outcomes[x.ID]; ok && s.In(p.logs[at].Producers) {
				s.TopicPartition = at
				list = append(list, s)
			}
			// This log has the end of a transaction that the restored __transaction_state does not have yet.
			// Only the marker can name the other partitions of the transaction, and they may lack their part.
			epoch, to := p.decidedTo(x.ID)
			known := epoch >= 0
			epoch = max(epoch, 0) // no epoch is before 0, so the search ends there
			// In a new epoch without an end, the log does not say when the older ones ended. The state of
			// transactions may have forgotten a producer that was idle for long. For such a producer the
			// search would read the whole log, so it needs an open transaction, too.
			earlier := x.Ended == 0 && x.CoordinatorEpoch >= 0 && x.Epoch > epoch && (known || x.TxnStart >= 0)
			if x.Ended > to && x.Ended >= p.since || earlier {
				list = append(list, MarkerSearch{TopicPartition: at, ProducerID: x.ID, epoch: epoch, began: max(to+1, p.since)})
			}
		}
	}
	return list
}

// outcomeSearches returns, by producer, one search that covers its open transactions in all logs.
// A search for each pair of logs would take gigabytes.
func (p *RestoreResolver) outcomeSearches() map[int64]MarkerSearch {
	all := map[int64]MarkerSearch{}
	for at, l := range p.logs { // minimums, so the order does not matter
		for i := range l.Producers {
			s, needed := p.outcomeSearch(at, &l.Producers[i])
			if !needed {
				continue
			}
			if other, ok := all[s.ProducerID]; ok {
				s.epoch, s.began = min(s.epoch, other.epoch), min(s.began, other.began)
			}
			all[s.ProducerID] = s
		}
	}
	return all
}

// outcomeSearch returns the search for the marker of a transaction that is open in the log at. None
// is needed if the outcome is known already.
func (p *RestoreResolver) outcomeSearch(at TopicPartition, x *logio.ProducerState) (s MarkerSearch, needed bool) {
	if x.TxnStart < 0 {
		return s, false
	}
	s = MarkerSearch{ProducerID: x.ID, epoch: x.Epoch}
	switch d := p.openIn(at, x); {
	case d != nil && d.outcome != undecided:
		return s, false
	case d != nil:
		s.began = d.began
	default:
		// It began after the last one that ended here, and after all that the restored state
		// of transactions has of the producer.
		_, to := p.decidedTo(x.ID)
		s.began = max(x.Ended, to) + 1
	}
	return s, true
}

// Ends returns the markers that logs lack, and the parts of committed transactions that may have
// lost records.
func (p *RestoreResolver) Ends() (lacking []End, cut []TruncatedWrite) {
	for _, at := range slices.SortedFunc(maps.Keys(p.logs), comparePlaces) {
		l := p.logs[at]
		for i := range l.Producers {
			x := &l.Producers[i]
			if x.TxnStart < 0 {
				continue
			}
			// The marker is an abort unless the transaction is known as committed.
			m := logio.Marker{ProducerID: x.ID, ProducerEpoch: x.Epoch, CoordinatorEpoch: max(x.CoordinatorEpoch, 0)}
			d := p.openIn(at, x)
			if d != nil {
				m.Began, m.Commit = d.began, d.outcome == committed && !p.Aborts(Txn{x.ID, d.began})
				if d.wrote.complete {
					m.Places = encodePlaces(d.wrote.places, partitionSetBytesMax)
				}
			}
			if lacking = append(lacking, End{at, m}); m.Commit && !p.whole(x.ID, d) {
				cut = append(cut, TruncatedWrite{at, x.ID, x.TxnStart, l.End})
			}
		}
	}
	return lacking, p.absent(cut)
}

// Forgotten returns up to when transactions may have committed that Ends does not report, because
// the coordinator no longer knew where they wrote (facts.forgotten), in ms since the Unix epoch. 0
// is never in the time that Ends reports.
func (p *RestoreResolver) Forgotten() (last int64) {
	for _, f := range p.ids.all() {
		if f.forgotten >= p.since {
			last = max(last, f.forgotten)
		}
	}
	return last
}

// openIn returns the transaction that is open in a log, or nil if nothing is known about it.
//
// A log knows the open transaction by producer and epoch only, and several transactions of one
// producer may share an epoch. The time at which it began tells them apart, if the bucket has it.
// Otherwise the open transaction is the oldest one that has not ended in this log.
func (p *RestoreResolver) openIn(at TopicPartition, x *logio.ProducerState) (found *restoredTransaction) {
	var carriedOut *restoredTransaction
	list := p.history(x.ID)
	if x.Began > 0 {
		// The start time is known: match it exactly.
		if i := slices.IndexFunc(list, func(d restoredTransaction) bool { return d.epoch == x.Epoch && d.began == x.Began }); i >= 0 {
			return &list[i]
		}
		// A marker may have the epoch of its transaction's records, or the one after it. A log whose
		// records before the marker were deleted cannot say which. The marker belongs to this transaction
		// if the start times agree.
		if i := slices.IndexFunc(list, func(d restoredTransaction) bool { return d.mayRaise && d.epoch == x.Epoch+1 && d.began == x.Began }); i >= 0 {
			return &list[i]
		}
		return &restoredTransaction{epoch: x.Epoch, began: x.Began} // undecided, so it is aborted
	}
	for i := range list {
		d := &list[i]
		// It cannot be one of another epoch, of other partitions, or one that ended here. If only a list of
		// commits names the partition, an older transaction can be the open one. That is no matter if it
		// was committed, too: no transaction was aborted since the last one that ended here.
		named := !d.partly || d.wrote.has(at) && d.aborted <= x.Ended
		if !named || d.epoch != x.Epoch || !d.wrote.may(at) || endedIn(x, d) {
			continue
		}
		// A log without any end in this epoch may have forgotten the producer, or its topic was deleted and
		// created again. So prefer a later transaction to one that was decided long ago. If there is no
		// later one, the marker of the old one was still on its way.
		if x.Ended == 0 && d.outcome != undecided && d.updated < p.newest-oldMs {
			// After a day without records, a log has certainly forgotten the producer. Then the open
			// transaction is a new one, of which nobody knows the outcome.
			if d.updated >= p.newest-forgottenMs {
				carriedOut = d
			}
			continue
		}
		found = d
		break
	}
	if found == nil {
		return carriedOut
	}
	return found
}

// endedIn reports whether a log has the transaction's marker.
func endedIn(x *logio.ProducerState, d *restoredTransaction) bool {
	// No log has anything of a later transaction before this one has all its markers.
	return x.Epoch > d.epoch || x.Epoch == d.epoch && x.Ended >= d.began && d.began > 0
}

// absent adds the partitions that have no record of a committed transaction, although it wrote
// there. One entry stands for all transactions of the producer from there on.
//
// Unlike lacks, it does not trust Log.Until, and so also names a log whose marker a client has
// deleted. A restore to a past time extends the logs that it names, and there Until is not the time
// of the log's end.
func (p *RestoreResolver) absent(cut []TruncatedWrite) []TruncatedWrite {
	type part struct {
		TopicPartition
		producer int64
	}
	seen := map[part]bool{}
	for _, c := range cut {
		seen[part{c.TopicPartition, c.ProducerID}] = true
	}
	for _, producer := range p.producers() {
		if p.abortDecisions.ended[producer] {
			continue // an earlier restore has reported or aborted them
		}
		for _, d := range p.history(producer) {
			if d.updated < p.since || d.outcome != committed || p.whole(producer, &d) || p.Aborts(Txn{producer, d.began}) {
				continue
			}
			for _, at := range d.wrote.places {
				l, ok := p.logs[at]
				// Without a log, the topic is not tiered or was deleted, and nothing of it is lost. Or it was
				// created after the metadata were saved, and all of it is lost.
				if !ok && p.unlisted != nil {
					ok = p.unlisted(at) && d.updated > p.metadataAt
				}
				// The log does not know the transaction's end, and has nothing of it open (cut has those).
				x := producerIn(l.Producers, producer)
				if ok && !seen[part{at, producer}] && (x == nil || !endedIn(x, &d)) {
					seen[part{at, producer}] = true
					cut = append(cut, TruncatedWrite{at, producer, l.End, l.End})
				}
			}
		}
	}
	return cut
}

// producers returns all producers of which a transaction is known, sorted.
func (p *RestoreResolver) producers() []int64 {
	producers := map[int64]bool{}
	for id := range p.decisions {
		producers[id] = true
	}
	for id := range p.markers {
		producers[id] = true
	}
	for _, f := range p.ids.all() {
		for _, c := range f.commits {
			producers[c.producer] = true
		}
	}
	return slices.Sorted(maps.Keys(producers))
}

func producerIn(list []logio.ProducerState, id int64) *logio.ProducerState {
	i, ok := slices.BinarySearchFunc(list, id, func(x logio.ProducerState, id int64) int { return cmp.Compare(x.ID, id) })
	if !ok {
		return nil
	}
	return &list[i]
}
