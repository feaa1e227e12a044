package sim

import (
	"context"
	"slices"

	"tidewater/broker/log/partition"
	"tidewater/internal/record"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// followAborts finds the commit markers that restores have replaced below end, and changes them in
// the model. The plan must name every record that consumers no longer get.
func (t *model) followAborts(w *world, plan *restore.Plan, p *restore.Partition, end record.Offset) {
	s := t.referenceLog
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if s == nil || err != nil {
		return
	}
	log := remote.New(remote.Config{Store: w.backingStore.Mem, Dir: p.Dir, Cache: cache})
	err = log.Scan(context.Background(), p.LogStart, end, func(b record.Batch) error {
		i := s.find(b.BaseOffset())
		if !b.Control() || i == len(s.batches) || s.batches[i].kind != commits {
			return nil
		}
		if commit, _, err := partition.Outcome(b); commit || err != nil {
			return err
		}
		s.batches[i].kind = aborts
		delete(t.knownBatches, b.BaseOffset())
		for _, one := range slices.Backward(s.batches[:i]) {
			if one.name.producer != b.ProducerID() {
				continue
			}
			if one.kind != transactional || one.next <= p.LogStart {
				break
			}
			if !slices.ContainsFunc(plan.Aborted, func(x restore.Aborted) bool {
				return x.Topic == p.Dir.Topic && x.Partition == p.Dir.ID.Partition && x.ProducerID == b.ProducerID() && x.First < one.next && one.next <= x.End
			}) {
				w.violate(lost, "%d: the restore aborted offset %d of producer %d, and does not report it", t.slot, one.base, b.ProducerID())
			}
		}
		return nil
	})
	if err != nil {
		w.violate(held, "read a restored partition: %v", err)
	}
}

// checkAtomic runs after a restore. Consumers must get all records of a transaction or none, except
// for those that clients have deleted. And they must get none of a transaction if they lack an
// earlier one that its producer committed.
func (d *transactions) checkAtomic(w *world) {
	undone := map[*writer]*transaction{}
	for _, x := range d.all {
		// Clocks decide for a log that has forgotten its producers, and they may jump.
		shown, gone, named, byClock := 0, 0, true, w.stats.ClockJumps > 0
		for _, at := range x.wrote {
			t := w.parts[at.slot]
			i, ok := t.referenceLog.at[at.name]
			if !ok || t.referenceLog.batches[i].visibility == dropped {
				gone, named, byClock = gone+1, named && d.cut[producerPartition{at.slot, at.name.producer}], byClock && t.forgot
			} else if one := &t.referenceLog.batches[i]; one.visibility == visible && one.next > t.logStart {
				shown++
			}
		}
		switch {
		case shown == 0 && gone > 0:
			// After an earlier restore, the writer has started again with a new producer id.
			if !x.undone && x.acked > 0 && undone[x.producer] == nil {
				undone[x.producer] = x
			}
			x.undone = true
		case shown == 0:
		case gone > 0 && named && (byClock || d.compacts(x.producer)):
			x.final = true
		case gone > 0:
			w.violate(torn, "after a restore, consumers get %d batches of transaction %d of %s, and lack %d", shown, x.number, x.producer.id, gone)
		case undone[x.producer] != nil && !d.compacts(x.producer) && d.proves(w, undone[x.producer]):
			w.violate(torn, "after a restore, consumers get transaction %d of %s, but not the earlier %d", x.number, x.producer.id, undone[x.producer].number)
		}
	}
}

// compacts reports whether a writer has written to the topic that is compacted in the bucket. A
// restore cannot abort a transaction that compaction has used, nor the earlier ones of its writer.
func (d *transactions) compacts(p *writer) bool {
	return slices.ContainsFunc(d.all, func(x *transaction) bool {
		return x.producer == p && slices.ContainsFunc(x.wrote, func(at batchKey) bool { return p.w.parts[at.slot].topic.compacted })
	})
}

// proves reports whether a restored log has a record of a transaction, and the marker that its
// coordinator wrote.
func (d *transactions) proves(w *world, x *transaction) bool {
	return slices.ContainsFunc(x.wrote, func(at batchKey) bool {
		t := w.parts[at.slot]
		i, ok := t.referenceLog.at[at.name]
		return ok && t.referenceLog.batches[i].base >= t.logStart && t.referenceLog.endOf(i) < t.forked
	})
}
