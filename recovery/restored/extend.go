package restored

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"tidewater/broker/log/partition"
	"tidewater/internal/record"
	"tidewater/tiering/restore"
)

// The ends in a restore point are up to a second apart, so one log may have the commit marker of a
// transaction whose records in another log lie above the end. The bucket has these records, and the
// restore takes them along:
//
//	orders-0   ── a1 ── commit a ──┤
//	orders-1   ── a2 ──┤ ── b1 ── a3 ┤ ── b2 ── commit a
//	           restore point         new end; a gets its marker from the restore
//
// The records that come along may include other markers, so this is repeated until nothing moves.
// A log grows only up to a record that was written before a restored commit, and so before the time
// of the point. That also bounds the rounds.

// extend implements restore.Config.Extend.
func (r *restorer) extend(ctx context.Context, plan *restore.Plan) error {
	metadata, err := r.Metadata(plan.Blob)
	if err != nil {
		return err
	}
	for moved := !r.Fault.Unextended; moved; {
		if err := r.dateAll(ctx, plan); err != nil {
			return err
		}
		logs, of, err := r.logs(ctx, plan, metadata)
		if err != nil {
			return err
		}
		past, err := r.past(ctx, plan, logs, metadata)
		if err != nil {
			return err
		}
		_, cut := past.Ends()
		newest := map[*restore.Partition]map[int64]int64{}
		for _, x := range cut {
			if newest[of[x.TopicPartition]] == nil {
				newest[of[x.TopicPartition]] = map[int64]int64{}
			}
			newest[of[x.TopicPartition]][x.ProducerID] = past.NewestCommit(x.TopicPartition, x.ProducerID)
		}
		if moved, err = r.completeAll(ctx, plan, newest); err != nil {
			return err
		}
	}
	return nil
}

// completeAll moves the end of each log to where complete finds it, and reports whether any has
// moved.
func (r *restorer) completeAll(ctx context.Context, plan *restore.Plan, newest map[*restore.Partition]map[int64]int64) (moved bool, err error) {
	var mu sync.Mutex // guards moved and the maps of r
	r.whole = map[producerPartition]bool{}
	err = r.Restore.Each(ctx, len(plan.Partitions), func(ctx context.Context, i int) error {
		p := &plan.Partitions[i]
		end, whole, err := r.complete(ctx, p, newest[p])
		grows := err == nil && end > p.End
		if grows {
			err = p.EndAt(ctx, r.Restore.Store, end)
		}
		mu.Lock()
		defer mu.Unlock()
		for _, producer := range whole {
			r.whole[producerPartition{placeOf(p), producer}] = true
		}
		if grows {
			moved = true
			delete(r.replayed, p.Dir.ID)
		}
		return err
	})
	return moved, err
}

// dateAll replays and dates each log, unless that was done for its present end.
func (r *restorer) dateAll(ctx context.Context, plan *restore.Plan) error {
	found := make([]*partition.ReplayResult, len(plan.Partitions))
	if err := r.Restore.Each(ctx, len(found), func(ctx context.Context, i int) (err error) {
		p := &plan.Partitions[i]
		if found[i] = r.replayed[p.Dir.ID]; found[i] != nil {
			return nil
		}
		if found[i], err = r.replay(ctx, p); err != nil {
			return err
		}
		return r.date(ctx, p, found[i])
	}); err != nil {
		return err
	}
	for i := range found {
		r.replayed[plan.Partitions[i].Dir.ID] = found[i]
	}
	return nil
}

// date finds out when the open transactions of a replayed log began, which their later markers say.
func (r *restorer) date(ctx context.Context, p *restore.Partition, found *partition.ReplayResult) error {
	open := map[int64]record.Offset{}
	for _, x := range found.Producers {
		if x.TxnStart >= 0 && p.Began[restore.TransactionStart{ProducerID: x.ID, FirstOffset: x.TxnStart}] == 0 {
			open[x.ID] = x.TxnStart
		}
	}
	return r.later(ctx, p, func() bool { return len(open) == 0 }, func(b record.Batch) error {
		first, ok := open[b.ProducerID()]
		if !ok || !b.Control() {
			return nil
		}
		delete(open, b.ProducerID())
		_, began, err := partition.Outcome(b)
		p.Began[restore.TransactionStart{ProducerID: b.ProducerID(), FirstOffset: first}] = began
		return err
	})
}

// complete returns the end at which a log has all records of the transactions that count as
// committed. newest has, by producer, when the last of them began. whole are the producers for
// which the log proves that.
func (r *restorer) complete(ctx context.Context, p *restore.Partition, newest map[int64]int64) (end record.Offset, whole []int64, _ error) {
	end = p.End
	wrote := map[int64]record.Offset{} // where the records of each producer's transaction end so far
	err := r.later(ctx, p, func() bool { return len(newest) == 0 }, func(b record.Batch) error {
		producer := b.ProducerID()
		last, ok := newest[producer]
		if !ok {
			return nil
		}
		if !b.Control() {
			wrote[producer] = b.NextOffset()
			return nil
		}
		commit, began, err := partition.Outcome(b)
		if commit && began <= last {
			end = max(end, wrote[producer])
		}
		if delete(wrote, producer); began >= last {
			whole = append(whole, producer)
			delete(newest, producer)
		}
		return err
	})
	return end, whole, err
}

var errEnough = errors.New("enough was read")

// later calls see for the batches above the end of a log, until done reports true.
func (r *restorer) later(ctx context.Context, p *restore.Partition, done func() bool, see func(record.Batch) error) error {
	if done() {
		return nil
	}
	err := r.scan(ctx, p, p.End, p.Readable(), func(b record.Batch) error {
		if err := see(b); err != nil || !done() {
			return err
		}
		return errEnough
	})
	if err != nil && !errors.Is(err, errEnough) {
		return fmt.Errorf("read %s-%d from offset %d: %w", p.Dir.Topic, p.Dir.ID.Partition, p.End, err)
	}
	return nil
}
