package restored

import (
	"context"
	"errors"
	"fmt"

	"tidewater/broker/coordinator/txn"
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
		for i := range plan.Partitions {
			if err := r.date(ctx, &plan.Partitions[i]); err != nil {
				return err
			}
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
		moved, r.whole = false, map[producerPartition]bool{}
		for i := range plan.Partitions {
			p := &plan.Partitions[i]
			end, err := r.complete(ctx, p, newest[p])
			if err == nil && end > p.End {
				delete(r.replayed, p.Dir.ID)
				moved, err = true, p.EndAt(ctx, r.Restore.Store, end)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// date replays a log, unless that was done for its present end. It then finds out when its open
// transactions began, which their later markers say.
func (r *restorer) date(ctx context.Context, p *restore.Partition) error {
	if r.replayed[p.Dir.ID] != nil {
		return nil
	}
	found, err := r.replay(ctx, p)
	if err != nil {
		return err
	}
	r.replayed[p.Dir.ID] = found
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
// committed. newest has, by producer, when the last of them began.
func (r *restorer) complete(ctx context.Context, p *restore.Partition, newest map[int64]int64) (record.Offset, error) {
	end := p.End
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
			r.whole[producerPartition{txn.TopicPartition{Topic: p.Dir.Topic, Partition: p.Dir.ID.Partition}, producer}] = true
			delete(newest, producer)
		}
		return err
	})
	return end, err
}

var errEnough = errors.New("enough was read")

// later calls see for the batches above the end of a log, until done reports true.
func (r *restorer) later(ctx context.Context, p *restore.Partition, done func() bool, see func(record.Batch) error) error {
	if done() {
		return nil
	}
	err := r.log(p).Scan(ctx, p.End, p.Readable(), func(b record.Batch) error {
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
