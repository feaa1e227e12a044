package txn

import (
	"cmp"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// This file collects what a restore can know about a producer's transactions. Each source may lack
// what the others have:
//
//	records of __transaction_state   put ──▸ decisions ┐
//	lists of commits in them         ids ──▸ commits ──┼▸ history: one list by producer, oldest first
//	markers in the logs              See ──▸ markers ──┘

// restoredTransaction is one transaction, as the restored __transaction_state and the markers in
// restored logs describe it.
type restoredTransaction struct {
	outcome outcome
	epoch   int16 // of its batches
	began   int64 // ms since the Unix epoch, tells a producer's transactions apart; 0: not known
	updated int64 // time of the newest record or marker about it, in ms since the Unix epoch
	wrote   partitionSet
	// partly: the record with its partitions was removed. wrote may lack some, or all.
	partly bool
	// aborted is when the newest transaction began that was aborted in the same epoch before this one,
	// as far as a list of commits says so.
	aborted int64
	// mayRaise: only a marker is known, and it may have raised the epoch. Then the batches have the
	// epoch before.
	mayRaise bool
	// marked: a marker names some or all of its partitions.
	marked bool
}

type outcome int8

const (
	undecided outcome = iota
	aborted
	committed
)

func outcomeOf(commit bool) outcome {
	if commit {
		return committed
	}
	return aborted
}

// Take decodes a batch of __transaction_state. Batches come in the order of the log.
func (p *RestoreResolver) Take(b record.Batch) error {
	if b.Control() {
		return nil
	}
	if err := p.read.Reset(b, 0); err != nil {
		return err
	}
	for p.read.Next() {
		r := p.read.Record()
		id, f, _, err := decodeRecord(r.Key, r.Value)
		if err != nil {
			return err
		}
		p.abortDecisions.note(f, p.ids.newest[id])
		p.commits = nil
		if f == nil {
			// The id was not used for a week, or it is from before an earlier restore.
			p.ids.remove(id)
			continue
		}
		p.ids.put(id, f)
		p.put(f)
	}
	return p.read.Err()
}

// put adds one record. The bucket has committed records only. So a producer may have received the
// answer to its EndTxn if the bucket has the decision, even without any marker.
func (p *RestoreResolver) put(f *stateRecord) {
	p.known = nil
	// Only producers with an open transaction, and recent transactions, which may lack records, matter.
	if !p.open[f.producer] && f.updated < p.since {
		return
	}
	list := p.decisions[f.producer]
	same := len(list) > 0 && list[len(list)-1].began == f.started
	// Until it is decided, a transaction may get more partitions.
	d := restoredTransaction{epoch: f.epoch, began: f.started, updated: f.updated, wrote: partitionSet{places: f.places, complete: f.state != ongoing}}
	switch {
	case f.state == ongoing:
	case f.state.prepared() && len(f.places) > 0:
		d.outcome = outcomeOf(f.state == prepareCommit)
	case (f.state == completeCommit || f.state == completeAbort) && !same && f.started > 0:
		// The record with the partitions was removed when the log was shortened (coordinator.Compactor).
		// Markers and lists of commits may still name them.
		d.outcome, d.partly, d.wrote = outcomeOf(f.state == completeCommit), true, partitionSet{}
	default: // no transaction, one that wrote nothing, or one whose outcome is known from the record before
		return
	}
	if same {
		last := &list[len(list)-1]
		last.outcome, last.updated, last.wrote, last.partly = d.outcome, d.updated, d.wrote, false
		return
	}
	if f.state != ongoing && f.version >= 2 {
		d.epoch-- // the end raised it
	}
	p.decisions[f.producer] = append(list, d)
}

// decidedTo returns how far the restored __transaction_state goes for a producer: it has, or once
// had, the outcome of every transaction that began up to this time. epoch is that of the newest
// transaction, -1 for none.
func (p *RestoreResolver) decidedTo(producer int64) (epoch int16, began int64) {
	list := p.decisions[producer]
	if len(list) == 0 {
		// The records of a producer are removed when its id has got another one.
		if old := p.committed(producer); len(old) > 0 {
			return old[len(old)-1].epoch, old[len(old)-1].began
		}
		return -1, 0
	}
	newest := &list[len(list)-1]
	if newest.outcome == undecided {
		return newest.epoch, newest.began - 1
	}
	return newest.epoch, newest.began
}

// committed returns the commits of a producer that its transactional id remembers, oldest first.
func (p *RestoreResolver) committed(producer int64) []commit {
	if p.commits == nil {
		p.commits = map[int64][]commit{}
		for _, f := range p.ids.all() { // a producer belongs to one id, so their order does not matter
			for _, c := range f.commits {
				p.commits[c.producer] = append(p.commits[c.producer], c)
			}
		}
	}
	return p.commits[producer]
}

// See adds markers of a log.
func (p *RestoreResolver) See(markers []logio.Marker) {
	p.known = nil
	for _, m := range markers {
		p.markers[m.ProducerID] = append(p.markers[m.ProducerID], m)
	}
}

// history returns all known transactions of a producer, oldest first.
func (p *RestoreResolver) history(producer int64) []restoredTransaction {
	if list, ok := p.known[producer]; ok {
		return list
	}
	list := slices.Clone(p.decisions[producer])
	for _, c := range p.committed(producer) {
		at := slices.IndexFunc(list, func(d restoredTransaction) bool { return d.epoch == c.epoch && d.began == c.began })
		if at < 0 {
			at, list = len(list), append(list, restoredTransaction{outcome: committed, epoch: c.epoch, began: c.began, updated: c.decided, partly: true})
		}
		if list[at].partly {
			list[at].wrote.places, list[at].aborted = c.places, c.aborted
		}
	}
	// A producer may have many thousand transactions here, so they are found by their start time.
	index := map[int64]int{}
	for i, d := range slices.Backward(list) {
		index[max(d.began, 0)] = i
	}
	for i := range p.markers[producer] {
		m := &p.markers[producer][i]
		at, ok := index[m.Began]
		if _, undated := index[0]; m.Began == 0 || undated {
			at = slices.IndexFunc(list, func(d restoredTransaction) bool { return ends(m, &d) })
			ok = at >= 0
		}
		if ok {
			// The marker is newer than any record about the transaction in __transaction_state. That topic
			// may be restored up to a moment before the decision, and even before the last partition was
			// added.
			d := &list[at]
			d.outcome, d.updated, d.partly = outcomeOf(m.Commit), max(d.updated, m.Written), false
			if d.marked = d.marked || m.Places != ""; !d.wrote.complete {
				d.wrote.learn(decodePlaces(m.Places))
			}
			continue
		}
		d := restoredTransaction{outcome: outcomeOf(m.Commit), epoch: m.ProducerEpoch, began: m.Began, updated: m.Written,
			wrote: decodePlaces(m.Places), mayRaise: m.MayRaise, marked: m.Places != ""}
		if m.Raised {
			d.epoch-- // the batches have the epoch before the marker's
		}
		index[m.Began], list = len(list), append(list, d)
	}
	slices.SortStableFunc(list, func(a, b restoredTransaction) int {
		return cmp.Or(cmp.Compare(a.epoch, b.epoch), cmp.Compare(a.began, b.began))
	})
	if p.known == nil {
		p.known, p.positions = map[int64][]restoredTransaction{}, map[Txn]int{}
	}
	for i, d := range slices.Backward(list) {
		if d.began > 0 {
			p.positions[Txn{producer, d.began}] = i
		}
	}
	p.known[producer] = list
	return list
}

// ends reports whether a marker ended a transaction. Without start times only the epoch can tell,
// and only if the marker raised it: otherwise many transactions share one epoch.
func ends(m *logio.Marker, d *restoredTransaction) bool {
	if m.Began > 0 && d.began > 0 {
		return m.Began == d.began
	}
	return m.Raised && m.ProducerEpoch == d.epoch+1
}
