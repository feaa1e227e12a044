package restored

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// No transaction comes back in part. A committed one that may lack records is aborted in all its
// partitions, and so is each transaction that builds on it (docs/decisions/0026):
//
//	txn.Past: no proof, or later of the same producer ─┐
//	                     ▲                             ▼
//	offsets.go: read or followed an aborted one ◂── aborted ──▸ abort markers replace its commit markers
//
// The set only grows, and each round that goes on adds a transaction, or finds an earlier loss in
// one of the logs. That bounds the rounds.

// markerSpan is a marker in a log.
type markerSpan struct {
	logio.Marker
	partition.Span
}

func (e *markerSpan) txn() txn.Txn { return txn.Txn{ProducerID: e.ProducerID, Began: e.Began} }

// note remembers the markers in a part of a log. The parts come newest first, and end is where this
// one ends.
func (r *restorer) note(p *restore.Partition, found *partition.ReplayResult, end record.Offset) {
	all := r.endings[p.Dir.ID]
	if all == nil {
		all = map[record.Offset]*markerSpan{}
		r.endings[p.Dir.ID] = all
	}
	// A later part that began without producer state has missed the first records of these.
	for _, x := range found.Producers {
		if x.TxnStart < 0 {
			continue
		}
		var next *markerSpan
		for at, e := range all { // a minimum, so the order does not matter
			if e.ProducerID == x.ID && at >= end && (next == nil || at < next.Last) {
				next = e
			}
		}
		if next != nil {
			next.First = min(next.First, x.TxnStart)
		}
	}
	for i, s := range found.Spans {
		if all[s.Last] == nil {
			all[s.Last] = &markerSpan{found.Markers[i], s}
		}
	}
}

// judge decides which committed transactions the restore aborts. It returns the records that take
// back their consumer offsets.
func (r *restorer) judge(ctx context.Context, plan *restore.Plan, past *txn.RestoreResolver, metadata Metadata,
	of map[txn.TopicPartition]*restore.Partition,
) (map[record.PartitionID][][]byte, error) {
	// The newer records of a topic that is not copied are lost by the user's choice.
	complete := func(at txn.TopicPartition, producer int64) bool {
		return r.whole[producerPartition{at, producer}] || metadata.NotCopied != nil && metadata.NotCopied(at.Topic)
	}
	offsets, err := r.readOffsets(ctx, plan)
	if err != nil {
		return nil, err
	}
	past.AbortUnproven(complete)
	for changed := true; changed; {
		if err := r.search(ctx, plan, past, past.SoughtToAbort(), r.Fault.NewestAborts); err != nil {
			return nil, err
		}
		// The steps below need the markers of all aborted transactions.
		if changed = past.AbortUnproven(complete); changed {
			continue
		}
		r.keepFinal(plan, past)
		for _, o := range offsets {
			o.keepFinal(past)
		}
		changed = !r.Fault.Unchained && r.abortDependents(past, offsets, metadata, of)
	}
	undo := map[record.PartitionID][][]byte{}
	for _, o := range offsets {
		if undo[o.p.Dir.ID], err = o.undo(past, r.Restore.Now().UnixMilli()); err != nil {
			return nil, fmt.Errorf("take back consumer offsets in %s-%d: %w", o.p.Dir.Topic, o.p.Dir.ID.Partition, err)
		}
	}
	return undo, nil
}

// keepFinal keeps the commits that cannot be undone, because the values that they replaced are
// gone. That needs a log which was far behind the others.
func (r *restorer) keepFinal(plan *restore.Plan, past *txn.RestoreResolver) {
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		undone := map[txn.Txn]bool{}
		for _, e := range r.aborted(p, past) {
			if e.Last < p.Compacted.End && e.Written <= p.Compacted.At+txn.SkewMs {
				past.Keep(e.txn())
			}
			undone[e.txn()] = undone[e.txn()] || e.First >= p.LogStart
		}
		// The group coordinator has copied the offsets below the log start, and removed the older ones.
		if manifest.ClassOf(p.Dir.Topic) == manifest.ClassGroups && p.LogStart > 0 {
			for _, t := range past.AbortedWithMarker(placeOf(p)) {
				if !undone[t] {
					past.Keep(t)
				}
			}
		}
	}
}

// aborted returns the commit markers of a log that the restore replaces, by offset.
func (r *restorer) aborted(p *restore.Partition, past *txn.RestoreResolver) (list []*markerSpan) {
	all := r.endings[p.Dir.ID]
	for _, at := range slices.Sorted(maps.Keys(all)) {
		if e := all[at]; e.Commit && past.Aborts(e.txn()) {
			list = append(list, e)
		}
	}
	return list
}

// abort replaces the commit markers of aborted transactions. It returns where their records are,
// also for those that get their marker from ends.
func (r *restorer) abort(ctx context.Context, plan *restore.Plan, past *txn.RestoreResolver, logs map[txn.TopicPartition]txn.Log,
	ends []txn.End,
) (report []restore.Aborted, _ error) {
	open := map[txn.TopicPartition][]*markerSpan{}
	for _, x := range ends {
		if e := (&markerSpan{Marker: x.Marker}); past.Aborts(e.txn()) {
			l := logs[x.TopicPartition]
			at := slices.IndexFunc(l.Producers, func(s logio.ProducerState) bool { return s.ID == e.ProducerID })
			e.Span = partition.Span{First: l.Producers[at].TxnStart, Last: l.End}
			open[x.TopicPartition] = append(open[x.TopicPartition], e)
		}
	}
	with := map[record.PartitionID]map[record.Offset]record.Batch{}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		list := r.aborted(p, past)
		report = append(report, summarize(p, slices.Concat(list, open[placeOf(p)]))...)
		with[p.Dir.ID] = map[record.Offset]record.Batch{}
		for _, e := range list {
			if e.Last < p.LogStart {
				continue // no reader gets its records
			}
			m := e.Marker
			m.Commit = false
			b, err := partition.EncodeMarker(m, m.Written)
			if err != nil {
				return nil, err
			}
			with[p.Dir.ID][e.Last] = b
			delete(r.replayed, p.Dir.ID)
		}
	}
	return report, plan.Replace(ctx, r.Restore, with)
}

// summarize returns one entry for each producer with records in the aborted transactions of a log.
func summarize(p *restore.Partition, list []*markerSpan) (out []restore.Aborted) {
	index := map[int64]int{}
	for _, e := range list {
		first := max(e.First, p.LogStart)
		if first >= e.Last {
			continue // it wrote nothing here, or that was deleted
		}
		i, ok := index[e.ProducerID]
		if !ok {
			i, index[e.ProducerID] = len(out), len(out)
			out = append(out, restore.Aborted{Topic: p.Dir.Topic, Partition: p.Dir.ID.Partition, ProducerID: e.ProducerID, First: first})
		}
		out[i].End = e.Last
		out[i].Transactions++
	}
	return out
}

func placeOf(p *restore.Partition) txn.TopicPartition {
	return txn.TopicPartition{Topic: p.Dir.Topic, Partition: p.Dir.ID.Partition}
}
