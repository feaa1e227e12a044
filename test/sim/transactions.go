package sim

import (
	"slices"

	"tidewater/broker/coordinator/txn"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// transactions records every transaction that a writer began, and what clients learned about it.
// The checks cover Kafka's guarantees, and use Jepsen's names for the anomalies
// (test/faults/lists.go explains which ones do not apply):
//
//   - A transaction is visible in all its partitions or in none.
//   - A transaction is visible only if its writer requested the commit.
//   - Its records follow those of all transactions that were committed or read before it began.
type transactions struct {
	clock int // logical clock that orders client events
	all   []*transaction
	by    map[batchKey]*transaction
	// cut holds the producers and partitions for which a restore reported possibly missing records.
	cut map[producerPartition]bool
}

// producerPartition identifies the records of one producer in one partition.
type producerPartition struct {
	slot     int32
	producer int64
}

// report records the losses that a restore reported for committed transactions.
func (d *transactions) report(w *world, lost []manifest.LostPart) {
	for _, x := range lost {
		if t := w.place(txn.TopicPartition{Topic: x.Topic, Partition: x.Partition}); t != nil {
			d.cut[producerPartition{t.slot, x.ProducerID}] = true
		}
	}
}

// batchKey identifies a batch in a partition.
type batchKey struct {
	slot int32
	name batchID
}

// transaction is one transaction of a writer. Its times come from transactions.clock; 0 means
// never.
type transaction struct {
	producer *writer
	number   int
	wrote    []batchKey
	began    int
	asked    int // the writer first requested the commit
	acked    int // the commit was acked
	aborted  int // the abort was acked
	read     int // a read_committed consumer first received one of its records
	// atRisk is set if a restore ran after the transaction began, and the cluster had not settled
	// before that restore.
	atRisk bool
	// decided is the end offset of __transaction_state when the commit was acked, so the commit
	// decision lies below it. It is 0 if a restore may have lost the decision.
	decided record.Offset
	// partial is set if a restore recovered only some of the batches, or none although the bucket
	// had the commit decision. unproven is set if the bucket had no proof of the commit then.
	partial, unproven bool
	// undone is set if consumers got none of its records after a restore. final is set if a restore
	// reported that it lacks records, and could not abort it (whole.go).
	undone, final bool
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

// write records a batch that is about to be sent.
func (d *transactions) write(x *transaction, t *model, b record.Batch) {
	at := batchKey{t.slot, batchIDOf(b)}
	x.wrote = append(x.wrote, at)
	d.by[at] = x
}

// read records that a read_committed consumer received a batch.
func (d *transactions) read(w *world, t *model, one *loggedBatch) {
	x := d.by[batchKey{t.slot, one.name}]
	if x == nil || x.read > 0 {
		return
	}
	x.read = d.tick()
	if x.asked == 0 {
		w.violate(abortedRead, "%d: offset %d was read before a commit was requested for transaction %d of %s", t.slot, one.base, x.number, x.producer.id)
	}
}

// markAtRisk prepares the checks for a restore. The restored logs end at moments up to a second
// apart, so a transaction may survive only in part unless the cluster had settled. Topics that are
// not tiered come back empty, so their batches are no longer expected.
func (d *transactions) markAtRisk(w *world) {
	for _, p := range w.writers {
		p.replaced = 0 // the restore may have lost the producer that replaced it
	}
	for _, x := range d.all {
		x.atRisk = x.atRisk || !w.rested
		x.wrote = slices.DeleteFunc(x.wrote, func(at batchKey) bool { return !w.parts[at.slot].topic.tiered })
	}
}

// restored finds the committed transactions that a restore recovered in part or not at all. It also
// records whether the bucket proves the commit, by a commit marker in any log or by the
// coordinator's decision. Without proof a restore cannot detect the loss, and need not report it:
//
//	| records | marker | deleted by clients | restored ...     partition 0
//	| records ...      | ends here: the rest is lost           partition 1
//	                   | ends here: the decision is lost       __transaction_state
//
// A restored log lacks the marker of a committed batch only if clients deleted everything up to the
// marker. So no consumer can read a part of such a transaction: it appears to be lost as a whole.
func (d *transactions) restored(w *world) {
	decisions := w.place(txn.TopicPartition{Topic: transactionsName})
	for _, x := range d.all {
		if x.decided > decisions.referenceLog.next {
			x.decided = 0
		}
		missing, kept, proven := false, false, x.decided > 0
		for _, at := range x.wrote {
			t := w.parts[at.slot]
			i, ok := t.referenceLog.at[at.name]
			switch {
			case !ok || t.referenceLog.batches[i].visibility == dropped:
				missing = true
			case t.referenceLog.batches[i].visibility == visible:
				kept = true
				proven = proven || t.referenceLog.endOf(i) >= t.first
			}
		}
		// Judge the proof at the restore that loses the batches, because clients may delete it
		// later.
		if missing && (kept || x.decided > 0) && !x.partial {
			x.partial, x.unproven = true, !proven
		}
	}
}

// audit compares what the clients observed with the reference logs, after the cluster has settled.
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

// whole checks that a transaction is atomic, and that its visibility matches the outcome that its
// writer observed.
func (d *transactions) whole(w *world, x *transaction) {
	// No transaction is open after the cluster has settled, so undecided counts the missing
	// batches.
	var counts [dropped + 1]int
	var secret []batchKey // missing batches that no restore reported
	for _, at := range x.wrote {
		s := w.parts[at.slot].referenceLog
		if i, ok := s.at[at.name]; ok {
			counts[s.batches[i].visibility]++
		} else {
			counts[undecided]++
			if !d.cut[producerPartition{at.slot, at.name.producer}] {
				secret = append(secret, at)
			}
		}
	}
	n := counts[visible]
	switch {
	case n > 0 && (x.asked == 0 || x.aborted > 0):
		w.violate(abortedRead, "%d batches of transaction %d of %s are visible, but it was aborted or no commit was requested", n, x.number, x.producer.id)
	case x.final, x.undone && (x.atRisk || w.shape.DeleteEvery > 0 || w.shape.RetentionBytes >= 0):
		// checkAtomic has checked it. A log whose newest records were deleted cannot prove that it had
		// them, so a restore may abort a transaction even after the cluster has settled.
	case x.unproven:
		// The restore could not have detected the loss; see restored.
	case n > 0 && counts[dropped] > 0:
		w.violate(torn, "%d batches of transaction %d of %s are visible, %d are aborted", n, x.number, x.producer.id, counts[dropped])
	case (n > 0 || x.partial) && len(secret) > 0 && x.atRisk:
		w.violate(torn, "%d of %d batches of transaction %d of %s are visible, and no restore reported that partition %d lacks one of producer %d",
			n, len(x.wrote), x.number, x.producer.id, secret[0].slot, secret[0].name.producer)
	case x.atRisk:
		// A restore may lose the whole transaction, or a part that it reports.
	case n > 0 && n < len(x.wrote):
		w.violate(torn, "%d of %d batches of transaction %d of %s are visible", n, len(x.wrote), x.number, x.producer.id)
	case n == 0 && len(x.wrote) > 0 && (x.acked > 0 || x.read > 0):
		w.violate(lost, "transaction %d of %s was acknowledged as committed or was read, but none of its %d batches are visible",
			x.number, x.producer.id, len(x.wrote))
	}
}

// order checks that a partition respects the real-time order of transactions. It walks the visible
// batches and tracks the transaction that began last. No later batch may belong to a transaction
// that was committed (G0) or read (G1c) before that one began.
func (d *transactions) order(w *world, t *model) {
	youngest := &transaction{}
	for i := range t.referenceLog.batches {
		one := &t.referenceLog.batches[i]
		x := d.by[batchKey{t.slot, one.name}]
		switch {
		case x == nil || one.visibility != visible:
		case x.began >= youngest.began:
			youngest = x
		case x.acked > 0 && x.acked < youngest.began:
			w.violate(writeCycle, "%d: offset %d belongs to transaction %d, which was committed before transaction %d began but follows it in the log",
				t.slot, one.base, x.number, youngest.number)
		case x.read > 0 && x.read < youngest.began:
			w.violate(circular, "%d: offset %d belongs to transaction %d, which was read before transaction %d began but follows it in the log",
				t.slot, one.base, x.number, youngest.number)
		}
	}
}
