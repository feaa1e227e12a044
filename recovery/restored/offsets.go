package restored

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/partition"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// The consumer offsets in a transaction say what it has read, and so on which others it builds. The
// restore aborts a transaction if its offset
//
//   - follows one of an aborted transaction: the group would skip the input of that one;
//   - is above records that the restore aborts or lacks: their producer writes them again, and the
//     group would process them twice, or skip them.

// offsetsLog has the offset commits in one partition of __consumer_offsets.
type offsetsLog struct {
	p *restore.Partition
	// keys has the commits of each group and partition in the order of the log, from the last one
	// before the first transactional one on. Keys without a transactional commit are left out.
	keys [][]*offsetCommit
}

// offsetCommit is one record of an offsetsLog.
type offsetCommit struct {
	key, value []byte // value is nil for a tombstone
	read       txn.TopicPartition
	offset     record.Offset
	// transactional commits count if committed is set. txn and written are those of their marker.
	transactional, committed bool
	txn                      txn.Txn
	written                  int64
}

// readOffsets reads the partitions of __consumer_offsets that transactions wrote to.
func (r *restorer) readOffsets(ctx context.Context, plan *restore.Plan) (logs []*offsetsLog, _ error) {
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		if manifest.ClassOf(p.Dir.Topic) == manifest.ClassGroups && len(r.replayed[p.Dir.ID].Producers) > 0 {
			logs = append(logs, &offsetsLog{p: p})
		}
	}
	return logs, r.Restore.Each(ctx, len(logs), func(ctx context.Context, i int) error {
		o := logs[i]
		err := o.read(func(see func(record.Batch) error) error { return r.scan(ctx, o.p, o.p.LogStart, o.p.End, see) })
		if err != nil {
			return fmt.Errorf("read %s-%d: %w", o.p.Dir.Topic, o.p.Dir.ID.Partition, err)
		}
		return nil
	})
}

func (o *offsetsLog) read(scan func(func(record.Batch) error) error) error {
	index, open := map[string]int{}, map[int64][]*offsetCommit{}
	var records record.Reader
	err := scan(func(b record.Batch) error {
		if b.Control() {
			commit, began, err := partition.Outcome(b)
			for _, c := range open[b.ProducerID()] {
				c.committed, c.txn, c.written = commit, txn.Txn{ProducerID: b.ProducerID(), Began: began}, b.MaxTimestamp()
			}
			delete(open, b.ProducerID())
			return err
		}
		if err := records.Reset(b, 0); err != nil {
			return err
		}
		for records.Next() {
			c := decodeCommit(records.Record())
			if c == nil {
				continue
			}
			if c.transactional = b.Transactional(); c.transactional {
				open[b.ProducerID()] = append(open[b.ProducerID()], c)
			}
			i, ok := index[string(c.key)]
			if !ok {
				i, index[string(c.key)], o.keys = len(o.keys), len(o.keys), append(o.keys, nil)
			}
			if list := o.keys[i]; len(list) == 1 && !list[0].transactional && !c.transactional {
				o.keys[i] = nil // a plain commit replaces a plain one
			}
			o.keys[i] = append(o.keys[i], c)
		}
		return records.Err()
	})
	o.keys = slices.DeleteFunc(o.keys, func(list []*offsetCommit) bool { return len(list) == 1 && !list[0].transactional })
	return err
}

// decodeCommit returns nil for a record that is no offset commit. The group coordinator reports
// those that cannot be read.
func decodeCommit(r *record.Record) *offsetCommit {
	var key kmsg.OffsetCommitKey
	value := kmsg.OffsetCommitValue{Offset: -1}
	if len(r.Key) < 2 || binary.BigEndian.Uint16(r.Key) > 1 || key.ReadFrom(r.Key) != nil || r.Value != nil && value.ReadFrom(r.Value) != nil {
		return nil
	}
	return &offsetCommit{key: slices.Clone(r.Key), value: slices.Clone(r.Value),
		read: txn.TopicPartition{Topic: key.Topic, Partition: key.Partition}, offset: record.Offset(value.Offset)}
}

// abortDependents aborts the transactions that build on aborted or lost records. It reports whether
// another round is needed.
func (r *restorer) abortDependents(past *txn.RestoreResolver, offsets []*offsetsLog, metadata Metadata,
	of map[txn.TopicPartition]*restore.Partition,
) (changed bool) {
	limits := map[txn.TopicPartition]readLimit{}
	for _, o := range offsets {
		for _, list := range o.keys {
			at := list[0].read
			limit, ok := limits[at]
			if !ok {
				limit = r.readLimit(past, metadata, of[at])
				limits[at] = limit
			}
			follows := false
			for _, c := range list {
				if !c.committed {
					continue
				}
				if limit.lostSince < past.LossSince && limit.lostPassedBy(c) {
					past.LossSince, changed = limit.lostSince, true
				}
				if follows || limit.passedBy(c) {
					changed = past.Abort(c.txn) || changed
				}
				follows = follows || past.Aborts(c.txn)
			}
		}
	}
	return changed
}

// readLimit says how far a transaction that stays committed may have read a partition.
type readLimit struct {
	// aborted is the first record whose commit the restore undoes. lost is the end of the log, or the
	// first record of a transaction that is open there.
	aborted, lost record.Offset
	// abortedSince and lostSince are the earliest times at which a consumer can have passed them. A
	// higher offset from before is its client's own choice.
	abortedSince, lostSince int64
	// created is when the topic was created. Older offsets belong to a deleted topic of that name.
	created int64
}

// passedBy reports whether the transaction of a commit has read beyond the limit.
func (l readLimit) passedBy(c *offsetCommit) bool {
	return l.lostPassedBy(c) || c.offset > l.aborted && c.written >= max(l.abortedSince, l.created-txn.MarginMs)
}

// lostPassedBy is passedBy for lost records only.
func (l readLimit) lostPassedBy(c *offsetCommit) bool {
	return c.offset > l.lost && c.written >= max(l.lostSince, l.created-txn.MarginMs)
}

// readLimit returns the limit of a log. p is nil for a partition that is not restored.
func (r *restorer) readLimit(past *txn.RestoreResolver, metadata Metadata, p *restore.Partition) readLimit {
	limit := readLimit{aborted: 1<<63 - 1, lost: 1<<63 - 1}
	if p == nil || metadata.NotCopied != nil && metadata.NotCopied(p.Dir.Topic) {
		return limit
	}
	limit.created = metadata.created(p.Dir.Topic)
	for _, e := range r.aborted(p, past) {
		if e.First < min(e.Last, limit.aborted) {
			// A consumer of committed records commits after the transactions that it has read. So no real
			// chain leads back before the loss. Invented offsets would lead back by the skew in each round.
			limit.aborted, limit.abortedSince = e.First, max(e.Began-txn.SkewMs, past.LossSince)
		}
	}
	// At a past time, the ends of logs are those that the user chose.
	if at := r.Restore.At; at != nil && at.Point != nil {
		return limit
	}
	limit.lost, limit.lostSince = p.End, p.Until-txn.SkewMs
	for _, x := range r.replayed[p.Dir.ID].Producers {
		if x.TxnStart >= 0 {
			limit.lost = min(limit.lost, x.TxnStart)
		}
	}
	return limit
}

// state returns the commit of a key that counts without the aborted transactions, nil for none.
//
// An abort marker is not always enough. To keep its log short, the coordinator writes current
// offsets again as plain records. copied is the aborted commit whose copy would count otherwise.
func state(list []*offsetCommit, past *txn.RestoreResolver) (counts, copied *offsetCommit) {
	aborted := map[string]*offsetCommit{} // by value, which has the time of the commit
	for _, c := range list {
		switch {
		case c.transactional && !c.committed:
		case c.transactional && past.Aborts(c.txn):
			aborted[string(c.value)] = c
		case !c.transactional && aborted[string(c.value)] != nil:
			copied = aborted[string(c.value)]
		default:
			counts, copied = c, nil
		}
	}
	return counts, copied
}

// keepFinal keeps the transactions whose offsets were copied, if the offsets before them may have
// been removed.
func (o *offsetsLog) keepFinal(past *txn.RestoreResolver) {
	for _, list := range o.keys {
		if counts, copied := state(list, past); copied != nil && counts == nil && o.p.LogStart > 0 {
			past.Keep(copied.txn)
		}
	}
}

// undo returns the batches that replace the copies of aborted offsets.
func (o *offsetsLog) undo(past *txn.RestoreResolver, nowMs int64) (batches [][]byte, _ error) {
	for _, list := range o.keys {
		counts, copied := state(list, past)
		if copied == nil {
			continue
		}
		var value []byte // a tombstone, if the group had no offset before
		if counts != nil {
			value = counts.value
		}
		var one record.Builder
		one.Add(nowMs, copied.key, value)
		b, err := one.Build(0)
		if err != nil {
			return nil, err
		}
		batches = append(batches, b)
	}
	return batches, nil
}
