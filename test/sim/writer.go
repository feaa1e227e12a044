package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/txn"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// writer is a transactional producer that writes to several partitions. Sometimes a new writer
// takes over its transactional id while it still runs.
type writer struct {
	caller
	id string
	// raises selects transaction protocol version 2 (KIP-890): each EndTxn bumps the epoch, and
	// partition leaders add partitions to the transaction.
	raises bool
	who    batchID // producer id and epoch
	next   []int32 // next sequence, by slot
	// replaced is when a newer writer with the same id received its epoch, by transactions.clock.
	// It is 0 until then.
	replaced int

	transaction *transaction
	left        []pendingWrite
	added       map[int32]bool // slots that the coordinator may have in the transaction
	idle        bool           // between transactions
	// copier selects the workload of copier.go instead of random records.
	copier bool
	gone   bool
}

// pendingWrite is a pending write of a transaction: a batch, or a copier's offset commit.
type pendingWrite struct {
	slot   int32
	batch  record.Batch
	copied *inputOffset // nil for a batch
	until  time.Time    // deadline, after which the writer aborts
}

const (
	txnTimeout = 2500 * time.Millisecond
	// pendingWriteWait is how long a writer retries one draft.
	pendingWriteWait = 4 * time.Second
)

func (w *world) newWriter(id string) *writer {
	p := &writer{caller: newCaller(w), id: id, raises: w.rng.IntN(2) == 0, who: batchID{producer: -1, epoch: -1},
		next: make([]int32, len(w.parts)), added: map[int32]bool{}, copier: id == copierID}
	w.writers = append(w.writers, p)
	p.soon(w.shape.ProduceEvery, p.init)
	return p
}

// soon calls then after about d.
func (p *writer) soon(d time.Duration, then func()) {
	p.w.add(p.w.jitter(d), event{front: true, run: then})
}

// again calls then after a short retry backoff.
func (p *writer) again(then func()) { p.soon(60*time.Millisecond, then) }

// leave shuts the writer down. Before the epilogue, it starts a new writer if no other has the
// transactional id.
func (p *writer) leave(why string) {
	w := p.w
	w.say("%s %d/%d is done: %s", p.id, p.who.producer, p.who.epoch, why)
	p.gone = true
	w.writers = slices.DeleteFunc(w.writers, func(o *writer) bool { return o == p })
	if !w.closing && !slices.ContainsFunc(w.writers, func(o *writer) bool { return o.id == p.id }) {
		w.newWriter(p.id)
	}
}

// ask sends a request to its coordinator and calls then with the response, or with nil after a
// timeout. It checks fencing: a request sent after the writer was replaced must fail, unless it
// only reads.
func (p *writer) ask(req kmsg.Request, then func(r kmsg.Response, code int16)) {
	w, sent := p.w, p.w.transactions.tick()
	p.caller.ask(req, func(r kmsg.Response, code int16, by *process) {
		_, reads := req.(*kmsg.OffsetFetchRequest)
		if code == 0 && !reads && p.replaced > 0 && p.replaced < sent && by.node.c == w.active && !by.node.c.zombie {
			w.violate(fencing, "%s: %d/%d was replaced, and a %T that it sent later was served", p.id, p.who.producer, p.who.epoch, req)
		}
		then(r, code)
	})
}

// init sends InitProducerId, to get a producer id or a new epoch.
func (p *writer) init() {
	w := p.w
	if p.who.producer < 0 && w.closing && !p.copier {
		p.leave("the end")
		return
	}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionalID, req.TransactionTimeoutMillis = 4, &p.id, int32(txnTimeout.Milliseconds())
	req.ProducerID, req.ProducerEpoch = p.who.producer, p.who.epoch
	p.ask(req, func(r kmsg.Response, code int16) {
		switch {
		case code == 0:
			r := r.(*kmsg.InitProducerIDResponse)
			w.say("%s %d/%d is %d/%d", p.id, p.who.producer, p.who.epoch, r.ProducerID, r.ProducerEpoch)
			p.is(r.ProducerID, r.ProducerEpoch)
			p.replaces()
			p.pause()
		case code == kerr.RequestTimedOut.Code || retriableCode(code):
			p.again(p.init)
		default:
			p.leave(errText(kerr.ErrorForCode(code)))
		}
	})
}

// is sets the writer's producer id and epoch. A change resets the sequences.
func (p *writer) is(producer int64, epoch int16) {
	if now := (batchID{producer: producer, epoch: epoch}); now != p.who {
		p.who = now
		clear(p.next)
	}
}

// replaces marks the older writers with the same transactional id as fenced.
func (p *writer) replaces() {
	for _, o := range p.w.writers {
		older := o.who.producer < p.who.producer || o.who.producer == p.who.producer && o.who.epoch < p.who.epoch
		if o != p && o.id == p.id && o.who.producer >= 0 && o.replaced == 0 && older {
			p.w.stats.Fenced++
			if p.copier {
				p.w.stats.CopiersFenced++
			}
			o.replaced = p.w.transactions.tick()
		}
	}
}

// pause clears the finished transaction, and schedules the next one.
func (p *writer) pause() {
	p.transaction, p.left, p.idle = nil, nil, true
	clear(p.added)
	p.soon(p.w.shape.ProduceEvery, func() {
		switch {
		case p.copier:
			p.copy()
		case p.w.closing:
			p.leave("the end")
		default:
			p.begin()
		}
	})
}

// begin starts a transaction with up to four batches for random partitions.
func (p *writer) begin() {
	w := p.w
	p.idle = false
	p.transaction = w.transactions.begin(p)
	for range 1 + w.rng.IntN(4) {
		slot := int32(w.rng.IntN(len(w.parts)))
		if t := w.parts[slot].topic; t.internal || t.copy {
			continue
		}
		who := record.Producer{ID: p.who.producer, Epoch: p.who.epoch, Sequence: p.next[slot]}
		b := w.makeBatch(w.parts[slot], record.Builder{Transactional: true, Producer: &who}, false)
		p.next[slot] += b.RecordCount()
		w.transactions.write(p.transaction, w.parts[slot], b)
		p.left = append(p.left, pendingWrite{slot: slot, batch: b})
	}
	p.write()
}

// write sends the next draft. When none is left, it ends the transaction, with an abort one time in
// five.
func (p *writer) write() {
	w := p.w
	if len(p.left) == 0 {
		if !w.closing && w.rng.IntN(25) == 0 { // commit only after the transaction has timed out
			w.add(txnTimeout, event{front: true, run: func() { p.end(true) }})
			return
		}
		p.end(w.rng.IntN(5) > 0)
		return
	}
	d := &p.left[0]
	if d.until.IsZero() {
		d.until = w.now.Add(pendingWriteWait)
	}
	switch {
	case w.now.After(d.until):
		p.end(false)
	case !p.raises && !p.added[d.slot]:
		p.add(d.slot)
	case d.copied != nil:
		p.commitOffset(d)
	default:
		p.send(d)
	}
}

// add adds a partition to the transaction, with AddPartitionsToTxn or AddOffsetsToTxn.
func (p *writer) add(slot int32) {
	t := p.w.parts[slot]
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.Version, add.TransactionalID, add.ProducerID, add.ProducerEpoch = 3, p.id, p.who.producer, p.who.epoch
	add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: t.topic.name, Partitions: []int32{t.id.Partition}}}
	var req kmsg.Request = add
	if t.topic.internal {
		req = &kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: p.id, ProducerID: p.who.producer, ProducerEpoch: p.who.epoch, Group: copierID}
	}
	p.ask(req, func(_ kmsg.Response, code int16) {
		switch {
		case code == 0:
			p.added[slot] = true
			p.write()
		case code == kerr.RequestTimedOut.Code || retriableCode(code):
			p.again(p.write)
		default:
			p.leave(errText(kerr.ErrorForCode(code)))
		}
	})
}

// send sends a batch to the partition's presumed leader, which verifies the transaction before it
// appends.
func (p *writer) send(d *pendingWrite) {
	w := p.w
	answered := false
	answer := func(err error) {
		if !answered {
			answered = true
			p.sent(err)
		}
	}
	w.add(requestTimeout, event{front: true, run: func() { answer(kerr.RequestTimedOut) }})
	n := w.active.bootstrap(d.slot)
	if n == nil || n.process == nil || !n.process.up {
		return
	}
	proc, at := n.process, w.transactions.tick()
	p.added[d.slot] = true
	w.add(w.millis(0, 5), event{process: proc, front: true, run: func() {
		to := proc.parts[d.slot]
		to.verify(to.check(p.id, p.who.producer, p.who.epoch, d.batch.BaseSequence(), p.raises), w.now.Add(verifyWait), func(guard logio.Guard, err error) {
			back := func(r logio.AppendResult) {
				w.add(w.millis(0, 5), event{front: true, run: func() {
					if r.Err == nil && !answered {
						p.acked(d, proc, at, r.BaseOffset)
					}
					answer(r.Err)
				}})
			}
			if err != nil {
				back(logio.AppendResult{Err: err})
				return
			}
			to.Append(logio.AppendRequest{Batch: slices.Clone(d.batch), Acks: logio.AcksAll, Guard: guard, Done: func(r logio.AppendResult) {
				if w.rng.IntN(40) > 0 {
					back(r)
				}
			}})
			proc.stepSoon()
		})
	}})
}

// acked checks an ack and records it in the model. sent is the time of the request, by
// transactions.clock.
func (p *writer) acked(d *pendingWrite, proc *process, sent int, base record.Offset) {
	w, t := p.w, p.w.parts[d.slot]
	if proc.node.c != w.active || proc.node.c.zombie {
		return
	}
	w.stats.Acked++
	if p.replaced > 0 && p.replaced < sent {
		w.violate(fencing, "%s: %d/%d was replaced, and a batch that it sent later to %d was accepted", p.id, p.who.producer, p.who.epoch, d.slot)
	}
	t.acknowledged(w, d.batch, base)
}

// sent handles the response to a draft: it continues, retries or aborts.
func (p *writer) sent(err error) {
	w := p.w
	switch {
	case err == nil:
		p.left = p.left[1:]
		p.write()
	case errors.Is(err, kerr.RequestTimedOut), errors.Is(err, kerr.NotEnoughReplicas), errors.Is(err, logio.ErrNotVerified), retriable(err):
		p.again(p.write)
	default:
		// The epoch is stale, the transaction has ended, or a restore lost an earlier batch. In
		// each case the writer must abort.
		w.say("%s %d/%d aborts transaction %d: %v", p.id, p.who.producer, p.who.epoch, p.transaction.number, err)
		if errors.Is(err, logio.ErrOutOfOrderSequence) && !p.transaction.atRisk {
			w.violate(once, "%d: producer %d got an unexplained sequence error: %v", p.left[0].slot, p.who.producer, err)
		}
		p.end(false)
	}
}

// end commits or aborts the transaction. It retries until the coordinator confirms the outcome or
// returns a fatal error.
func (p *writer) end(commit bool) {
	w := p.w
	if len(p.added) == 0 {
		p.over(commit)
		return
	}
	if commit && p.transaction.asked == 0 {
		p.transaction.asked = w.transactions.tick()
	}
	req := kmsg.NewPtrEndTxnRequest()
	req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = 4, p.id, p.who.producer, p.who.epoch, commit
	if p.raises {
		req.Version = 5
	}
	p.ask(req, func(r kmsg.Response, code int16) {
		switch {
		case code == 0 && commit:
			w.stats.Commits++
			p.transaction.acked = w.transactions.tick()
			if !p.transaction.atRisk {
				p.transaction.decided = w.place(txn.TopicPartition{Topic: transactionsName}).referenceLog.next
			}
		case code == 0:
			w.stats.Aborts++
			p.transaction.aborted = w.transactions.tick()
		case code == kerr.RequestTimedOut.Code || retriableCode(code):
			p.again(func() { p.end(commit) })
			return
		default:
			p.leave(errText(kerr.ErrorForCode(code)))
			return
		}
		if p.raises {
			r := r.(*kmsg.EndTxnResponse)
			p.is(r.ProducerID, r.ProducerEpoch)
		}
		p.over(commit)
	})
}

// over continues after a transaction. An abort may leave a gap in the sequences, so the writer then
// needs a new epoch. With protocol version 2, EndTxn has already provided one.
func (p *writer) over(commit bool) {
	if commit || p.raises && len(p.added) > 0 {
		p.pause()
		return
	}
	p.transaction, p.left = nil, nil
	clear(p.added)
	p.init()
}
