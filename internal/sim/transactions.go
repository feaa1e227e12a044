package sim

import (
	"slices"

	"tidewater/broker/txn"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// deals are the transactions that clients made, and what they know of them. What
// Kafka promises is held, by Jepsen's names (harness/lists.go says what is left out):
// a transaction counts in all its partitions or in none, and never unless its commit
// was asked for; and what it writes lies behind all that counted before it began.
type transactions struct {
	clock int // goes on with each event
	all   []*transaction
	by    map[place]*transaction
	// cut are the producers of which a restore has reported that a partition may lack records.
	cut map[part]bool
}

// part is what a producer wrote to one partition.
type part struct {
	slot     int32
	producer int64
}

// report notes what a restore says of committed transactions that it found in part.
func (d *transactions) report(w *world, lost []manifest.LostPart) {
	for _, x := range lost {
		if t := w.place(txn.Place{Topic: x.Topic, Partition: x.Partition}); t != nil {
			d.cut[part{t.slot, x.ProducerID}] = true
		}
	}
}

// place names a batch in a partition.
type place struct {
	slot int32
	name batchID
}

// deal is one transaction. Its times are the deals' clock, 0 is never.
type transaction struct {
	producer *writer
	number   int
	wrote    []place
	began    int
	asked    int // its commit was about to be asked for
	acked    int // its commit was answered
	aborted  int // its abort was answered
	read     int // a reader of committed data had a record of it
	atRisk   bool
	// decided is the end of __transaction_state when the commit was answered: the decision is below.
	decided record.Offset
	// partial: a restore brought only a part of it back, or nothing although the bucket has the
	// decision to commit it. unproven: the bucket did not prove that it was committed.
	partial, unproven bool
}

func (d *transactions) tick() int {
	d.clock++
	return d.clock
}

func (d *transactions) begin(p *writer) *transaction {
	x := &transaction{producer: p, number: len(d.all) + 1, began: d.tick()}
	d.all = append(d.all, x)
	return x
}

// write notes a batch that is about to be sent.
func (d *transactions) write(x *transaction, t *model, b record.Batch) {
	at := place{t.slot, batchIDOf(b)}
	x.wrote = append(x.wrote, at)
	d.by[at] = x
}

// read notes that a reader of committed data was given a batch.
func (d *transactions) read(w *world, t *model, one *loggedBatch) {
	x := d.by[place{t.slot, one.name}]
	if x == nil || x.read > 0 {
		return
	}
	x.read = d.tick()
	if x.asked == 0 {
		w.violate(abortedRead, "%d: offset %d was read, nobody had asked to commit transaction %d of %s", t.slot, one.base, x.number, x.producer.id)
	}
}

// shake notes a restore. It brings the logs back to moments that differ by up to a
// second, so that what was not at rest may be there in part; a topic that is not in
// the bucket is empty.
func (d *transactions) markAtRisk(w *world) {
	for _, p := range w.writers {
		p.replaced = 0 // the restore may have lost the producer that replaced it
	}
	for _, x := range d.all {
		x.atRisk = x.atRisk || !w.rested
		x.wrote = slices.DeleteFunc(x.wrote, func(at place) bool { return !w.parts[at.slot].topic.tiered })
	}
}

// restored looks for transactions of which a restore brings only a part back, or nothing, and
// whether the bucket proves that they were committed: by a commit marker in any log, or by the
// decision. Without proof a restore cannot know that records are missing, and need not report it:
//
//	| records | marker | deleted by clients | restored ...     partition 0
//	| records ...      | ends here: the rest is lost           partition 1
//	                   | ends here: the decision is lost       __transaction_state
//
// A log lacks a marker only if clients deleted everything up to it. So nobody can read a part of
// such a transaction: it looks like one that was lost as a whole.
func (d *transactions) restored(w *world) {
	decisions := w.place(txn.Place{Topic: transactionsName})
	for _, x := range d.all {
		if x.decided > decisions.referenceLog.next {
			x.decided = 0
		}
		missing, kept, proven := false, false, x.decided > 0
		for _, at := range x.wrote {
			t := w.parts[at.slot]
			i, ok := t.referenceLog.at[at.name]
			switch {
			case !ok || t.referenceLog.batches[i].fate == dropped:
				missing = true
			case t.referenceLog.batches[i].fate == visible:
				kept = true
				proven = proven || t.referenceLog.endOf(i) >= t.first
			}
		}
		// Only the restore that loses a part can find that out: clients may delete the proof later.
		if missing && (kept || x.decided > 0) && !x.partial {
			x.partial, x.unproven = true, !proven
		}
	}
}

// audit compares what clients know with the logs, when all has come to rest.
func (d *transactions) audit(w *world) {
	for _, x := range d.all {
		d.whole(w, x)
	}
	for _, t := range w.parts {
		if t.referenceLog != nil {
			d.order(w, t)
		}
	}
}

// whole looks whether a transaction counts as its end says.
func (d *transactions) whole(w *world, x *transaction) {
	var fates [dropped + 1]int // absent is undecided: nothing is at rest
	var secret []place         // absent, and no restore has said so
	for _, at := range x.wrote {
		s := w.parts[at.slot].referenceLog
		if i, ok := s.at[at.name]; ok {
			fates[s.batches[i].fate]++
		} else {
			fates[undecided]++
			if !d.cut[part{at.slot, at.name.producer}] {
				secret = append(secret, at)
			}
		}
	}
	n := fates[visible]
	switch {
	case n > 0 && (x.asked == 0 || x.aborted > 0):
		w.violate(abortedRead, "%d batches of transaction %d of %s count, nobody asked to commit it", n, x.number, x.producer.id)
	case x.unproven:
	case n > 0 && fates[dropped] > 0:
		w.violate(torn, "%d batches of transaction %d of %s count, %d are there and do not", n, x.number, x.producer.id, fates[dropped])
	case (n > 0 || x.partial) && len(secret) > 0 && x.atRisk:
		w.violate(torn, "%d of %d batches of transaction %d of %s count, and no restore reported that partition %d lacks one of producer %d",
			n, len(x.wrote), x.number, x.producer.id, secret[0].slot, secret[0].name.producer)
	case x.atRisk:
	case n > 0 && n < len(x.wrote):
		w.violate(torn, "%d of %d batches of transaction %d of %s count", n, len(x.wrote), x.number, x.producer.id)
	case n == 0 && len(x.wrote) > 0 && (x.acked > 0 || x.read > 0):
		w.violate(lost, "the commit of transaction %d of %s was answered, or it was read, and none of its %d batches count", x.number, x.producer.id, len(x.wrote))
	}
}

// order looks for transactions that lie before others which were over when they
// began.
func (d *transactions) order(w *world, t *model) {
	youngest := &transaction{}
	for i := range t.referenceLog.batches {
		one := &t.referenceLog.batches[i]
		x := d.by[place{t.slot, one.name}]
		switch {
		case x == nil || one.fate != visible:
		case x.began >= youngest.began:
			youngest = x
		case x.acked > 0 && x.acked < youngest.began:
			w.violate(writeCycle, "%d: offset %d is of transaction %d, committed before transaction %d began, which lies before it", t.slot, one.base, x.number, youngest.number)
		case x.read > 0 && x.read < youngest.began:
			w.violate(circular, "%d: offset %d is of transaction %d, read before transaction %d began, which lies before it", t.slot, one.base, x.number, youngest.number)
		}
	}
}
