package txn

import (
	"cmp"
	"maps"
	"slices"

	"tidewater/internal/logio"
)

// A restore keeps a commit only if the bucket proves that the transaction is whole. The proof is
// its marker in each of its partitions, because a marker follows all records of its transaction.
// The restore aborts the first transaction without that proof, and all later ones of its producer:
//
//	orders-0   ── a ── commit a ── b ── commit b ── c ── commit c ──┤
//	orders-1   ── a ── commit a ── b ──┤ b may have more records
//	                               ▲ b is aborted. c builds on b, so it is aborted, too
//
// The caller repeats these steps until nothing changes. Then it calls Ends.
//
//	AbortUnproven ▸ SoughtToAbort, See: older markers ▸ Keep, Abort: what only the caller knows

// Txn names a transaction by its producer and by when it began (logio.Marker.Began).
type Txn struct{ ProducerID, Began int64 }

// SkewMs is how far the clocks of brokers may differ. Times decide only where a log cannot: if it
// has no end of any transaction of a producer.
const SkewMs = 120_000

// MarginMs replaces SkewMs where a missing marker is normal: after clients have deleted records or
// a topic. Kafka Streams deletes records all the time, and cannot read them again after an abort.
const MarginMs = 2000

// timeoutMs is the default of transaction.max.timeout.ms.
const timeoutMs = 15 * 60_000

// abortDecisions say which committed transactions a restore aborts. The keys are producer ids.
type abortDecisions struct {
	// first is when the oldest aborted transaction began, and kept the newest one that cannot be
	// aborted. All after both are aborted.
	first, kept map[int64]int64
	// behind are the logs that lack transactions of which __transaction_state has no records left.
	behind map[int64][]TopicPartition
	// heirs are the next producer ids of the same transactional ids. ended are producers whose ids
	// were removed: an earlier restore has decided their transactions, or they expired.
	heirs map[int64]int64
	ended map[int64]bool
	// oldest has the first record of each producer with a list of commits. The list stands for the
	// records that were removed before it.
	oldest map[int64]*stateRecord
}

func newAbortDecisions() abortDecisions {
	return abortDecisions{first: map[int64]int64{}, kept: map[int64]int64{}, behind: map[int64][]TopicPartition{},
		heirs: map[int64]int64{}, ended: map[int64]bool{}, oldest: map[int64]*stateRecord{}}
}

// note takes a record of an id, as it was decoded. f is nil for a tombstone, before for the first
// record.
func (v *abortDecisions) note(f, before *stateRecord) {
	if f == nil {
		if before != nil {
			v.ended[before.producer] = true
		}
		return
	}
	// The log may begin after a change of the producer id, or end in the middle of it.
	if f.previous >= 0 {
		v.heirs[f.previous] = f.producer
	}
	if f.next >= 0 {
		v.heirs[f.producer] = f.next
	}
	for _, producer := range []int64{f.previous, f.producer} {
		if producer >= 0 && f.commits != nil && v.oldest[producer] == nil {
			v.oldest[producer] = &stateRecord{commits: f.commits, forgotten: f.forgotten}
		}
	}
}

// LookBack includes the transactions since a time, in ms since the Unix epoch, if that is more than
// an hour before the loss. Call it before Take.
func (p *RestoreResolver) LookBack(to int64) {
	p.since = min(p.since, max(to-SkewMs, p.newest-forgottenMs+reportedMs))
}

// AbortUnproven aborts the committed transactions that may lack records. complete reports whether a
// log is known to have all committed records of a producer, even without their marker.
// AbortUnproven reports whether that changed anything.
func (p *RestoreResolver) AbortUnproven(complete func(TopicPartition, int64) bool) (changed bool) {
	for _, producer := range p.producers() {
		if p.abortDecisions.ended[producer] || producer < p.JudgedEnd {
			continue
		}
		known := func(at TopicPartition) bool { return complete(at, producer) }
		changed = p.findBehind(producer, known) || changed
		if began := p.firstUnproven(producer, known); began > 0 {
			p.LossSince = min(p.LossSince, began-SkewMs)
			changed = p.Abort(Txn{producer, began}) || changed
		}
	}
	for _, producer := range slices.Sorted(maps.Keys(p.abortDecisions.first)) {
		if heir, ok := p.abortDecisions.heirs[producer]; ok && len(p.history(heir)) > 0 && len(p.aborted(producer)) > 0 {
			changed = p.Abort(Txn{heir, p.history(heir)[0].began}) || changed
		}
	}
	return changed
}

// firstUnproven returns when the oldest committed transaction of a producer began that may lack
// records, 0 if there is none.
func (p *RestoreResolver) firstUnproven(producer int64, complete func(TopicPartition) bool) int64 {
	open := map[int64]bool{} // by began
	if p.open[producer] {
		for at, l := range p.logs { // the order does not matter
			if x := producerIn(l.Producers, producer); x != nil && x.TxnStart >= 0 && !complete(at) {
				// Without its start time, it is a guess which transaction is open.
				if d := p.openIn(at, x); d != nil && (x.Began > 0 || p.lacks(at, producer, d)) {
					open[d.began] = true
				}
			}
		}
	}
	_, decided := p.decidedTo(producer)
	for _, d := range p.history(producer) {
		if d.outcome != committed || d.began <= 0 || p.whole(producer, &d) {
			continue
		}
		lacks := func(at TopicPartition) bool { return !complete(at) && d.wrote.may(at) && p.lacks(at, producer, &d) }
		// A marker has room for a part of a very long list only. Without the decision, nothing names
		// the other partitions.
		unnamed := !d.wrote.complete && d.marked && d.began > decided && d.updated+SkewMs >= p.decisionsUntil()
		if open[d.began] || unnamed || slices.ContainsFunc(d.wrote.places, lacks) || slices.ContainsFunc(p.abortDecisions.behind[producer], lacks) {
			return d.began
		}
	}
	return 0
}

// lacks reports whether a log may lack records of a committed transaction that wrote there.
func (p *RestoreResolver) lacks(at TopicPartition, producer int64, d *restoredTransaction) bool {
	if d.updated < p.since || p.whole(producer, d) {
		return false
	}
	l, ok := p.logs[at]
	if !ok {
		// The topic is not tiered, or it was deleted, or it is newer than the metadata.
		return p.unlisted != nil && p.unlisted(at) && d.updated+MarginMs > p.ListedUntil
	}
	x := producerIn(l.Producers, producer)
	switch {
	case x != nil && endedIn(x, d):
		return false
	case x != nil && x.Ended > 0:
		return true
	}
	// The log has no end of any transaction of the producer. Either this one never arrived, or the
	// log has forgotten it: its records were deleted, or its topic was created again.
	if l.Gap || l.Created > d.began {
		return d.updated+MarginMs >= l.Until
	}
	return d.updated+SkewMs >= l.Until
}

// NewestCommits returns the newest committed transaction of each producer. It leaves out producers
// whose commits are too old for a restore to abort them.
func (p *RestoreResolver) NewestCommits() map[int64]logio.TxnPosition {
	newest := map[int64]logio.TxnPosition{}
	for _, producer := range p.producers() {
		for _, d := range p.history(producer) {
			if d.outcome == committed && d.began > 0 && (d.updated >= p.since || p.open[producer]) {
				newest[producer] = logio.TxnPosition{Epoch: d.epoch, Began: d.began}
			}
		}
	}
	return newest
}

// whole reports whether a transaction was decided before a promote that had all records.
func (p *RestoreResolver) whole(producer int64, d *restoredTransaction) bool {
	last, ok := p.Whole[producer]
	// A marker alone may give an epoch that is one too high (deal.mayRaise), so the start time
	// identifies the last transaction itself.
	return ok && (d.began == last.Began || cmp.Or(cmp.Compare(d.epoch, last.Epoch), cmp.Compare(d.began, last.Began)) < 0)
}

// decisionsUntil returns up to when the bucket has all of __transaction_state.
func (p *RestoreResolver) decisionsUntil() int64 {
	until := p.newest
	for at, l := range p.logs { // a minimum, so the order does not matter
		if at.Topic == "__transaction_state" {
			until = min(until, l.Until)
		}
	}
	return until
}

// findBehind finds the logs that end before the oldest decision that __transaction_state still has
// of a producer. Only older markers can say which transaction such a log lacks first.
func (p *RestoreResolver) findBehind(producer int64, complete func(TopicPartition) bool) (changed bool) {
	add := func(d *restoredTransaction) {
		for _, at := range d.wrote.places {
			if !slices.Contains(p.abortDecisions.behind[producer], at) && !complete(at) && p.lacks(at, producer, d) {
				p.abortDecisions.behind[producer], changed = append(p.abortDecisions.behind[producer], at), true
			}
		}
	}
	oldest := p.abortDecisions.oldest[producer]
	if oldest == nil {
		return false
	}
	for _, c := range oldest.commits {
		if c.producer == producer {
			add(&restoredTransaction{epoch: c.epoch, began: c.began, updated: c.decided, wrote: partitionSet{places: c.places}})
		}
	}
	// The list is not complete, so any log that lacks a transaction may lack older ones.
	if oldest.forgotten >= p.since {
		for _, d := range p.history(producer) {
			if d.outcome == committed {
				add(&d)
			}
		}
	}
	return changed
}

// Abort aborts a transaction and all later ones of its producer. It reports whether that is new.
// If the cause is a new loss, the caller must lower LossSince.
func (p *RestoreResolver) Abort(t Txn) bool {
	at := p.position(t)
	if at < 0 || t.ProducerID < p.JudgedEnd || p.whole(t.ProducerID, &p.history(t.ProducerID)[at]) {
		return false
	}
	if first, ok := p.abortDecisions.first[t.ProducerID]; ok && p.position(Txn{t.ProducerID, first}) <= at {
		return false
	}
	p.abortDecisions.first[t.ProducerID] = t.Began
	return true
}

// Keep says that the commit of a transaction cannot be undone. The earlier transactions of its
// producer then stay committed, too. Ends reports those that may lack records.
func (p *RestoreResolver) Keep(t Txn) {
	if kept, ok := p.abortDecisions.kept[t.ProducerID]; !ok || p.position(Txn{t.ProducerID, kept}) < p.position(t) {
		p.abortDecisions.kept[t.ProducerID] = t.Began
	}
}

// Aborts reports whether the restore aborts a transaction that was committed.
func (p *RestoreResolver) Aborts(t Txn) bool {
	first, ok := p.abortDecisions.first[t.ProducerID]
	if !ok {
		return false
	}
	at := p.position(t)
	if kept, ok := p.abortDecisions.kept[t.ProducerID]; at < 0 || ok && at <= p.position(Txn{t.ProducerID, kept}) {
		return false
	}
	return at >= p.position(Txn{t.ProducerID, first}) && p.history(t.ProducerID)[at].outcome == committed
}

// aborted returns the committed transactions of a producer that the restore aborts.
func (p *RestoreResolver) aborted(producer int64) []restoredTransaction {
	return slices.DeleteFunc(slices.Clone(p.history(producer)), func(d restoredTransaction) bool { return !p.Aborts(Txn{producer, d.began}) })
}

// AbortedWithMarker returns the transactions that the restore aborts and that a log has a marker
// of, or once had.
func (p *RestoreResolver) AbortedWithMarker(at TopicPartition) (list []Txn) {
	for _, producer := range slices.Sorted(maps.Keys(p.abortDecisions.first)) {
		x := producerIn(p.logs[at].Producers, producer)
		if x == nil {
			continue
		}
		for _, d := range p.aborted(producer) {
			if d.wrote.has(at) && endedIn(x, &d) {
				list = append(list, Txn{producer, d.began})
			}
		}
	}
	return list
}

// SoughtToAbort lists the producers of which the caller must find more markers: all that end
// aborted transactions, and all since a log that is far behind ends.
func (p *RestoreResolver) SoughtToAbort() (list []MarkerSearch) {
	var wanted []MarkerSearch
	for _, producer := range slices.Sorted(maps.Keys(p.abortDecisions.first)) {
		d := &p.history(producer)[p.position(Txn{producer, p.abortDecisions.first[producer]})]
		wanted = append(wanted, MarkerSearch{ProducerID: producer, epoch: d.epoch, began: d.began, later: true})
		if heir, ok := p.abortDecisions.heirs[producer]; ok {
			wanted = append(wanted, MarkerSearch{ProducerID: heir, epoch: -1, later: true})
		}
		for _, at := range p.abortDecisions.behind[producer] {
			s := MarkerSearch{ProducerID: producer, epoch: -1, later: true, since: max(p.since, p.logs[at].Until-SkewMs) - timeoutMs}
			if x := producerIn(p.logs[at].Producers, producer); x != nil {
				s.epoch, s.began = x.Epoch, x.Ended+1
			}
			wanted = append(wanted, s)
		}
	}
	for _, at := range slices.SortedFunc(maps.Keys(p.logs), comparePlaces) {
		for _, s := range wanted {
			if s.TopicPartition = at; s.In(p.logs[at].Producers) {
				list = append(list, s)
			}
		}
	}
	return list
}

// position returns the index of a transaction in the history of its producer, -1 if it is unknown.
func (p *RestoreResolver) position(t Txn) int {
	p.history(t.ProducerID)
	if at, ok := p.positions[t]; ok {
		return at
	}
	return -1
}
