package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/group"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A copier is a writer that runs an exactly-once consume-transform-produce loop. In one transaction
// it writes the visible records of a table topic partition to the copies topic, and commits its
// input offset. It keeps no position in memory between transactions. Like every writer, it is
// sometimes fenced by a new instance with the same transactional id.

// copierID is the copier's transactional id and its group id.
const copierID = "copier"

const (
	// One transaction reads at most copyBytesMax bytes and copies at most copiesMax records, so
	// that the copies fit into one Raft entry.
	copyBytesMax = 64 << 10
	copiesMax    = 200
)

// inputOffset is the input offset that a transaction commits.
type inputOffset struct {
	from int32 // slot of the input partition
	next record.Offset
}

// commitOffsets handles a TxnOffsetCommit. It first verifies that the partition of
// __consumer_offsets is part of the transaction.
func (proc *process) commitOffsets(req *kmsg.TxnOffsetCommitRequest, done func(kmsg.Response)) {
	log := proc.parts[proc.w.offsets().slot]
	log.verify(log.check(req.TransactionalID, req.ProducerID, req.ProducerEpoch, -1, req.Version >= 5),
		proc.w.now.Add(verifyWait), func(guard logio.Guard, err error) {
			if err == nil {
				proc.groups.SubmitTransactional(group.Client{}, req, guard, done)
				proc.stepSoon()
				return
			}
			code := kerr.NotCoordinator.Code // another broker leads the partition
			if known := (*kerr.Error)(nil); errors.As(err, &known) && known != kerr.NotEnoughReplicas {
				code = known.Code
			} else if errors.Is(err, logio.ErrInvalidProducerEpoch) {
				code = kerr.InvalidProducerEpoch.Code
			}
			r := req.ResponseKind().(*kmsg.TxnOffsetCommitResponse)
			r.Topics = []kmsg.TxnOffsetCommitResponseTopic{{Topic: req.Topics[0].Topic,
				Partitions: []kmsg.TxnOffsetCommitResponseTopicPartition{{ErrorCode: code}}}}
			done(r)
		})
}

// askOffset builds an OffsetFetch for the copier's stable offset in a partition.
func askOffset(partition int32) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.RequireStable = 8, true
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: copierID,
		Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: topicName, Partitions: []int32{partition}}}}}
	return req
}

func offsetIn(r kmsg.Response) record.Offset {
	return record.Offset(max(r.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].Offset, 0))
}

// copy starts the copier's next transaction: it picks a partition and fetches the committed offset.
func (p *writer) copy() {
	w := p.w
	slot := int32(w.rng.IntN(w.shape.Partitions))
	if w.closing {
		if slot = w.uncopied(); slot < 0 {
			p.leave("all is copied")
			return
		}
	}
	from := w.parts[slot]
	p.ask(askOffset(from.id.Partition), func(r kmsg.Response, code int16) {
		if code != 0 { // the coordinator is moving, or an open transaction has a pending offset
			p.again(p.copy)
			return
		}
		w.after(w.millis(0, 5), func() { p.take(from, offsetIn(r)) })
	})
}

// take reads from an offset with read_committed, and starts a transaction that copies the result.
func (p *writer) take(from *model, at record.Offset) {
	w := p.w
	n := w.active.bootstrap(from.slot)
	if n == nil || n.process == nil || !n.process.up || n.paused() {
		p.again(p.copy)
		return
	}
	most := copyBytesMax
	if !w.closing {
		most = 1 + w.rng.IntN(copyBytesMax)
	}
	var res logio.ReadResult
	err := errDied
	w.guard(n.process, true, func() {
		res, err = n.process.parts[from.slot].Read(context.Background(), logio.ReadRequest{
			Offset: at, Isolation: logio.ReadCommitted, BytesMax: most, MinOne: true, CurrentEpoch: -1,
		})
	})
	if err != nil || len(res.Batches) == 0 {
		p.again(p.copy)
		return
	}
	records, next := kept(w, &res), record.Batch(res.Batches[len(res.Batches)-1]).NextOffset()
	// The first batch may start before the requested offset.
	for len(records) > 0 && records[0].offset < at {
		records = records[1:]
	}
	if len(records) > copiesMax {
		records, next = records[:copiesMax], records[copiesMax].offset
	}
	p.idle, p.transaction = false, w.transactions.begin(p)
	offset := pendingWrite{slot: w.offsets().slot, copied: &inputOffset{from.slot, next}}
	if len(records) > 0 {
		p.left = append(p.left, p.copyOf(from, records))
	}
	p.left = slices.Insert(p.left, w.rng.IntN(len(p.left)+1), offset)
	p.write()
}

// copyOf builds the batch of copies. The key of each copy holds the offset and checksum of its
// original.
func (p *writer) copyOf(from *model, records []loggedRecord) pendingWrite {
	w, to := p.w, p.w.copies(from)
	b := record.Builder{Transactional: true, Producer: &record.Producer{ID: p.who.producer, Epoch: p.who.epoch, Sequence: p.next[to.slot]}}
	for _, r := range records {
		b.Add(w.now.UnixMilli(), copyKey(r), nil)
	}
	batch, err := b.Build(0)
	if err != nil {
		w.violate(sane, "build copies: %v", err)
	}
	p.next[to.slot] += batch.RecordCount()
	w.transactions.write(p.transaction, to, batch)
	return pendingWrite{slot: to.slot, batch: batch}
}

func copyKey(r loggedRecord) []byte { return fmt.Appendf(nil, "%d %08x", r.offset, r.sum) }

// copies returns the output partition for a partition of the table topic.
func (w *world) copies(of *model) *model {
	return w.model(record.PartitionID{Topic: w.ids.copies, Partition: of.id.Partition})
}

// commitOffset commits the copier's input offset as part of its transaction.
func (p *writer) commitOffset(d *pendingWrite) {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	if req.Version = 4; p.raises {
		req.Version = 5
	}
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch, req.Generation = p.id, copierID, p.who.producer, p.who.epoch, -1
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topicName, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{
		Partition: p.w.parts[d.copied.from].id.Partition, Offset: int64(d.copied.next), LeaderEpoch: -1,
	}}}}
	p.added[d.slot] = true
	p.ask(req, func(_ kmsg.Response, code int16) {
		if retriableCode(code) {
			code = kerr.RequestTimedOut.Code
		}
		p.sent(kerr.ErrorForCode(code))
	})
}

// uncopied returns the slot of a partition that is not known to be fully copied, or -1 if there is
// none.
func (w *world) uncopied() int32 {
	if !w.shape.Copies {
		return -1
	}
	at := w.active.leader(w.offsets().slot)
	for _, t := range w.parts[:w.shape.Partitions] {
		p, done := w.active.leader(t.slot), record.Offset(-1)
		if at == nil || p == nil {
			return t.slot
		}
		at.process.groups.Submit(group.Client{}, askOffset(t.id.Partition), func(r kmsg.Response) {
			if codeOf(r) == 0 {
				done = offsetIn(r)
			}
		})
		if o, err := p.Offsets(); err != nil || done < o.HighWatermark {
			return t.slot
		}
	}
	return -1
}

// auditCopies checks that each visible record of the table topic was copied exactly once and in
// order. It runs after the copier has finished.
func (w *world) auditCopies() {
	for _, t := range w.parts[:w.shape.Partitions] {
		to := w.copies(t)
		want := t.referenceLog.counted()
		known, seen := map[string]bool{}, map[string]record.Offset{}
		for _, r := range want {
			known[string(copyKey(r))] = true
		}
		next := 0
		for _, r := range to.referenceLog.counted() {
			first, twice := seen[r.key]
			seen[r.key] = r.offset
			switch {
			case !known[r.key]:
				w.violate(abortedRead, "%d: %q was copied to offset %d, but is not a visible input record", t.slot, r.key, r.offset)
			case twice:
				w.violate(once, "%d: %q was copied to offsets %d and %d", t.slot, r.key, first, r.offset)
			case next < len(want) && string(copyKey(want[next])) == r.key:
				next++
				w.stats.Copied++
				continue
			default:
				w.violate(lost, "%d: %q was copied to offset %d, but the earlier input offset %d was skipped", t.slot, r.key, r.offset, want[next].offset)
			}
			return
		}
		if next < len(want) {
			w.violate(lost, "%d: offset %d is not copied, though the group has committed a higher one", t.slot, want[next].offset)
		}
	}
}

// counted returns all visible records, in offset order.
func (s *referenceLog) counted() (records []loggedRecord) {
	for i := range s.batches {
		if s.batches[i].visibility == visible {
			records = append(records, s.batches[i].records...)
		}
	}
	return records
}
