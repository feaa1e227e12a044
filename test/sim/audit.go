package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/catalog"
	"tidewater/iceberg/verify"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/remote"
)

// epilogue ends all faults and audits the cluster three times: as it is, after a power cut, and
// after a restore from the bucket alone.
func (w *world) epilogue(ctx context.Context) {
	w.say("epilogue")
	w.heal()
	for n, then := range []func(){w.cutPower, func() { w.lose(false) }, nil} {
		w.settle()
		if !w.failed() {
			w.audit(ctx, n != 1) // the power cut does not change the table
		}
		if w.failed() || then == nil {
			return
		}
		w.rested = true
		then()
		if w.shape.Copies {
			w.newWriter(copierID) // it must find nothing left to copy
		}
	}
}

// cutPower kills all processes, drops a random part of their unsynced writes, and restarts them.
func (w *world) cutPower() {
	w.say("the power is cut")
	w.active.kill()
	for _, n := range w.active.nodes {
		n.cutPower()
	}
	w.active.boot()
}

// settle runs the simulation without faults until no work is pending. It reports a violation if
// that takes more than 40 seconds of virtual time.
func (w *world) settle() {
	why := ""
	for range 80 {
		w.runUntil(w.now.Add(500 * time.Millisecond))
		if w.failed() {
			return
		}
		if why = w.pendingWork(); why == "" {
			return
		}
	}
	w.violate(rest, "%s", why)
}

// pendingWork describes the first unfinished work that it finds, or returns "" if the cluster has
// settled.
func (w *world) pendingWork() string {
	// A move comes first: a restore waits for the operator to end a pause whose mover has died.
	if why := w.bucketMoves.pending(); why != "" {
		return why
	}
	if w.restoring {
		return "the restore has not finished"
	}
	if why := cmp.Or(w.promotePending(), w.mounts.pending()); why != "" {
		return why
	}
	for _, n := range w.active.nodes {
		if proc := n.process; !n.lost && (proc == nil || !proc.up || proc.sick || proc.tier.ends.Tails() == nil) {
			return fmt.Sprintf("broker %d is not serving", n.id)
		}
		if n.paused() {
			return fmt.Sprintf("broker %d is paused", n.id)
		}
	}
	for _, n := range w.active.nodes {
		if n.process == nil {
			continue
		}
		if why := n.process.mover.left(); why != "" {
			return why
		}
	}
	if n := w.active.hurt; n != nil {
		return fmt.Sprintf("the replicas of broker %d are not rebuilt yet: %v", n.id, w.active.agreeing)
	}
	for _, p := range w.writers {
		return fmt.Sprintf("%s %d/%d is not done, with %d batches left", p.id, p.who.producer, p.who.epoch, len(p.left))
	}
	for _, p := range w.producers {
		if p.idempotent && slices.ContainsFunc(p.queue, func(s *queuedBatch) bool { return !s.answered }) {
			return fmt.Sprintf("producer %d has %d batches unanswered", p.pid, len(p.queue))
		}
	}
	processes := w.active.processes()
	for _, t := range w.parts {
		if why := w.partitionPending(processes, t); why != "" {
			return why
		}
	}
	if why := cmp.Or(w.uncut(), w.linkPending()); why != "" {
		return why
	}
	if slot := w.uncopied(); slot >= 0 {
		w.newWriter(copierID) // the previous copier may have exited before these records arrived
		return fmt.Sprintf("partition %d is not copied to its end", slot)
	}
	if slot := w.unshared(); slot >= 0 {
		return fmt.Sprintf("the share group has not finished partition %d", slot)
	}
	if why := w.active.replicaDifference(processes); why != "" {
		return why
	}
	if w.replica != nil && !w.replica.caught {
		return "the read replica is behind the bucket"
	}
	for _, proc := range processes {
		for _, name := range []string{"segments", "retain", "archive", "tail", "keeper", "table", "root"} {
			if err := proc.tier.errs[name]; err != nil {
				return fmt.Sprintf("broker %d: %s: %v", proc.node.id, name, err)
			}
		}
	}
	return ""
}

// partitionPending is pendingWork for one partition. The partition must have a leader and no open
// transaction, and the bucket and the table must have caught up with it.
func (w *world) partitionPending(processes []*process, t *model) string {
	p := leaderOf(processes, t.slot)
	first := leaderOf(processes, 0)
	if p == nil || first == nil {
		return fmt.Sprintf("partition %d: no leader", t.slot)
	}
	o, err := p.Offsets()
	if err != nil {
		return fmt.Sprintf("partition %d: %v", t.slot, err)
	}
	if o.LastStable != o.HighWatermark {
		return fmt.Sprintf("partition %d: a transaction is open since %d, the log ends at %d", t.slot, o.LastStable, o.HighWatermark)
	}
	if !t.topic.tiered {
		return ""
	}
	errs := p.process.tier.errs
	if end := p.process.bucketEnd(t.id); end != o.HighWatermark {
		return fmt.Sprintf("partition %d: the bucket has %d of %d: %v %v", t.slot, end, o.HighWatermark, errs["tail"], errs["archive"])
	}
	if t.id.Topic != w.ids.topic {
		return ""
	}
	m, begun := first.process.tier.committer.Offsets().Marks[t.slot]
	if m.End != o.HighWatermark && (begun || o.LogStart < o.HighWatermark) {
		return fmt.Sprintf("partition %d: the table has %d of %d: %v", t.slot, m.End, o.HighWatermark, first.process.tier.errs["table"])
	}
	return ""
}

// replicaDifference describes the first difference between the replicas of a Raft group, or returns
// "" if there is none.
func (c *cluster) replicaDifference(processes []*process) string {
	for _, id := range c.groupIDs() {
		var first partition.StateDigest
		for i, proc := range processes {
			a := proc.partition(id).Agreed()
			if i == 0 {
				first = a
			}
			if a != first {
				return fmt.Sprintf("group %s: broker %d has %+v, broker %d %+v", id, processes[0].node.id, first, proc.node.id, a)
			}
		}
	}
	return ""
}

// audit reads all partitions from the leaders, the followers and the bucket, and compares them with
// the model. If table is set, it also verifies the table. No events run meanwhile.
func (w *world) audit(ctx context.Context, table bool) {
	w.still = true
	defer func() { w.still = false }()
	for _, t := range w.parts {
		p := w.active.leader(t.slot)
		if !t.topic.compacted {
			w.auditLog(ctx, p.process, p)
			w.auditFollowers(ctx, p)
		}
		if t.topic.tiered {
			w.auditBucket(ctx, p.process, p)
		}
		if t.referenceLog != nil {
			w.auditCommitted(ctx, t)
		}
	}
	w.transactions.audit(w)
	if w.shape.Link {
		for _, proc := range w.active.processes() {
			w.auditMirror(ctx, proc.partition(w.mirrorID()))
		}
	}
	if w.shape.Copies {
		w.auditCopies()
	}
	if w.shape.Shares {
		w.auditShares()
	}
	if table {
		w.auditTable(ctx, w.active.leader(0).process)
	}
	w.checkTableHeld(ctx)
}

// auditFollowers reads each follower's log to its end and compares it with the model.
func (w *world) auditFollowers(ctx context.Context, leader *hostedReplica) {
	for _, proc := range w.active.processes() {
		p := proc.parts[leader.model.slot]
		if p == leader {
			continue
		}
		o, _ := p.Offsets()
		for at := o.LogStart; at < o.HighWatermark && !w.failed(); {
			batches, err := p.Batches(ctx, at, o.HighWatermark, 16<<10)
			if err != nil || len(batches) == 0 {
				w.violate(equal, "%d: broker %d returned no batches at %d of [%d, %d): %v", p.model.slot, proc.node.id, at, o.LogStart, o.HighWatermark, err)
				return
			}
			for _, b := range batches {
				p.model.shown(w, equal, "a follower", b)
				at = record.Batch(b).NextOffset()
			}
		}
	}
}

// auditLog reads a partition from start to end. The log must have no gap, contain every acked
// batch, and contain each batch of an idempotent producer once and in order.
func (w *world) auditLog(ctx context.Context, proc *process, p *hostedReplica) {
	o, err := p.Offsets()
	if err != nil {
		w.violate(rest, "%d: %v", p.model.slot, err)
		return
	}
	// First read the whole log, which stores the bytes of each batch in the model.
	found := map[record.Offset]bool{}
	for at := o.LogStart; at < o.HighWatermark && !w.failed(); {
		_, next, err := w.read(ctx, proc, p, logio.ReadRequest{Offset: at, BytesMax: 1 + w.rng.IntN(16<<10), MinOne: true, CurrentEpoch: -1})
		if next == at {
			w.violate(acked, "%d: nothing can be read at %d of [%d, %d): %v", p.model.slot, at, o.LogStart, o.HighWatermark, err)
		}
		at = next
	}
	// A batch of the model that still has no bytes was acked, but no read returned it.
	next := map[batchID]int32{}
	payloads := map[uint64]record.Offset{}
	for _, base := range p.model.bases() {
		f := p.model.knownBatches[base]
		if f.next <= o.LogStart {
			continue
		}
		found[base] = true
		if f.whole == nil {
			w.violate(acked, "%d: offset %d was acknowledged and is not in the log [%d, %d)", p.model.slot, base, o.LogStart, o.HighWatermark)
			return
		}
		w.auditBatch(p.model, f.whole, next, payloads)
	}
}

// auditBatch checks one batch against the earlier batches of its log. next holds the next sequence
// of each producer and epoch; payloads holds the offset of each record seen so far.
func (w *world) auditBatch(t *model, b record.Batch, next map[batchID]int32, payloads map[uint64]record.Offset) {
	if b.Control() || t.id.Topic != w.ids.topic {
		return
	}
	if who := batchIDOf(b); who.producer >= 0 {
		who.sequence = 0
		if want, ok := next[who]; ok && want != b.BaseSequence() {
			w.violate(once, "%d: producer %d has sequence %d at offset %d, want %d", t.slot, who.producer, b.BaseSequence(), b.BaseOffset(), want)
		}
		next[who] = b.BaseSequence() + b.RecordCount()
	}
	var r record.Reader
	if err := r.Reset(b, 0); err != nil {
		w.violate(sane, "%d: batch at %d: %v", t.slot, b.BaseOffset(), err)
		return
	}
	for r.Next() {
		if r.Record().Value == nil {
			continue // a tombstone has no number
		}
		id := binary.BigEndian.Uint64(r.Record().Value)
		if before, ok := payloads[id]; ok {
			w.violate(once, "%d: the record at %d is also at %d", t.slot, r.Record().Offset, before)
		}
		payloads[id] = r.Record().Offset
		if w.alien[id] {
			w.violate(fencing, "%d: the record at %d was written to a zombie broker", t.slot, r.Record().Offset)
		}
	}
}

// auditCommitted reads a partition from every replica with read_committed. In a compacted topic,
// the last record read for a key must be its newest one, so that no deleted key comes back.
func (w *world) auditCommitted(ctx context.Context, t *model) {
	for _, proc := range w.active.processes() {
		p := proc.parts[t.slot]
		o, _ := p.Offsets()
		last := map[string]record.Offset{}
		for at := o.LogStart; at < o.HighWatermark && !w.failed(); {
			res, err := p.Read(ctx, logio.ReadRequest{Offset: at, Isolation: logio.ReadCommitted,
				BytesMax: 1 + w.rng.IntN(16<<10), MinOne: true, CurrentEpoch: -1, Follower: true})
			if err != nil || len(res.Batches) == 0 {
				w.violate(lost, "%d: broker %d returned no batches for read_committed at %d of [%d, %d): %v",
					t.slot, proc.node.id, at, o.LogStart, o.HighWatermark, err)
				return
			}
			next := record.Batch(res.Batches[len(res.Batches)-1]).NextOffset()
			t.referenceLog.check(w, t, fmt.Sprintf("a reader of broker %d", proc.node.id), at, next, &res)
			for _, r := range kept(w, &res) {
				last[r.key] = r.offset
			}
			at = next
		}
		for _, key := range slices.Sorted(maps.Keys(last)) {
			if of := t.referenceLog.newest[key]; t.topic.compacted && of != nil && of.offset != last[key] && !w.failed() {
				w.violate(revived, "%d: broker %d returned the value of %q from offset %d, but the key was deleted at %d",
					t.slot, proc.node.id, key, last[key], of.offset)
			}
		}
	}
}

// auditBucket reads a partition from the bucket alone, with an empty cache, and compares it with
// the model. It also checks that the bucket lacks no object of the partition.
func (w *world) auditBucket(ctx context.Context, proc *process, p *hostedReplica) {
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		w.violate(sane, "open cache: %v", err)
		return
	}
	r := remote.New(remote.Config{Store: w.backingStore.Mem, Dir: proc.dir(p.model.id), Cache: cache})
	if _, err := r.Refresh(ctx); err != nil {
		w.violate(cold, "%d: read manifest: %v", p.model.slot, err)
		return
	}
	keys := map[string]record.Offset{}
	err = r.Scan(ctx, r.Start(), r.End(), func(b record.Batch) error {
		w.auditCompacted(p.model, r.Manifest(), b, keys)
		p.model.shown(w, cold, "the bucket", b)
		return nil
	})
	if err != nil {
		w.violate(cold, "%d: read the bucket [%d, %d): %v", p.model.slot, r.Start(), r.End(), err)
	}
	report, err := archive.Scrub(ctx, w.backingStore.Mem, proc.dir(p.model.id), time.Hour, false)
	if err != nil || len(report.Missing) > 0 {
		w.violate(cold, "%d: scrub: missing %v, %v", p.model.slot, report.Missing, err)
	}
}

// auditTable compares the whole table with the log.
func (w *world) auditTable(ctx context.Context, proc *process) {
	fs := w.backingStore.direct().files()
	cfg, err := verify.Open(ctx, w.tables, fs, tableIdent(), w.shape.table(), proc.sources())
	if errors.Is(err, catalog.ErrNoTable) && proc.tier.committer.Offsets().Seq == 0 {
		return // no record was ever committed, so the table was never created
	}
	if err != nil {
		w.violate(rows, "open table: %v", err)
		return
	}
	report, err := verify.Run(ctx, cfg)
	if err != nil {
		w.violate(rows, "verify: %v", err)
	} else if !report.OK() {
		w.violate(rows, "%s", report)
	}
}
