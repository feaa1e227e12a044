package partition

import (
	"errors"
	"fmt"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// How a batch gets into the log:
//
//	caller      Append          check what needs no state: bounds, timestamps, compression
//	              ▼
//	shard loop  appendInTurn    behind the batches that wait for room (append_queue.go)
//	              ▼
//	            appendBatch     check ▸ stamp offset and epoch ▸ Propose, which moves the end of the log
//	              ▼
//	            waitProduced    for acks=all: wait until the entry is committed
//	              ⋮             Raft replicates the entry
//	            commitTo        answer the producer (statemachine.go)
//
// The shard loop runs one task at a time, and nothing else moves the end of the log. So what
// appendBatch has checked is still true when it proposes the batch.

// Append appends one batch that has passed record.Batch.Check, and calls r.Done with the result. If
// the queue of the shard loop is full, Append waits for room: at most roomMax, or only for a moment
// if r.Internal is set.
func (p *Partition) Append(r logio.AppendRequest) {
	if !r.Internal {
		p.takeSteps(r.Client, len(r.Batch))
	}
	p.lockForClient()
	settings := p.settings
	p.mu.Unlock()
	b, queued, err := admit(r, &settings, p.cfg.Budget, p.nowMs())
	if err == nil {
		err = p.checkInSync(r.Acks, settings.MinInsyncReplicas)
	}
	if err != nil {
		releaseQueued(queued)
		r.Done(p.refusedBatch(r.Batch, err))
		return
	}
	r.Batch = b
	task := func(g Group) {
		p.appendInTurn(g, r)
		releaseQueued(queued)
	}
	if r.Internal { // the caller may be a task on a shard loop, which must not block for long
		err = p.cfg.Host.Do(p.cfg.ID, task)
	} else {
		err = p.cfg.Host.DoWithin(p.cfg.ID, roomMax, task)
	}
	if err != nil {
		releaseQueued(queued)
		r.Done(p.refusedBatch(r.Batch, err))
	}
}

// checkInSync enforces min.insync.replicas. It is checked before the append only: a batch that is
// in the log is acknowledged when a majority has it, even if other brokers fail in the meantime.
func (p *Partition) checkInSync(acks logio.Acks, least int) error {
	if acks != logio.AcksAll || least <= 1 || p.cfg.InSync == nil {
		return nil
	}
	up, replicas := p.cfg.InSync()
	// A partition with fewer replicas than min.insync.replicas needs all that it has, as in Kafka.
	if least = min(least, max(replicas, 1)); up < least {
		return fmt.Errorf("%w: %s: %d of %d", logio.ErrNotEnoughReplicas, p.Name(), up, least)
	}
	return nil
}

// appendBatch checks, stamps and proposes a batch in one task of the shard loop. If the batch
// cannot be appended yet, appendBatch appends nothing and returns ErrBusy or errUnconfirmed; the
// caller may try again. In all other cases it returns nil, and r.Done is called, at once or later.
func (p *Partition) appendBatch(g Group, r logio.AppendRequest) (later error) {
	if p.answerUnneededMarker(g, &r) {
		return nil
	}
	dup, err := p.checkAppend(g, &r)
	if errors.Is(err, logio.ErrBusy) || errors.Is(err, errUnconfirmed) {
		return err
	}
	if err != nil {
		p.refuse(g, r, err)
		return nil
	}
	res := logio.AppendResult{AppendTime: -1}
	if dup != nil {
		// The producer has sent this batch before. It gets the offset of the original.
		p.answerDuplicate(g, r, *dup)
		return nil
	}
	if r.Batch.LogAppendTime() {
		res.AppendTime = r.Batch.MaxTimestamp()
	}
	// Propose appends the entry at exactly this offset and in this term, or returns an error and
	// appends nothing.
	l := g.Leadership()
	p.mu.Lock()
	res.BaseOffset = p.live.next // live is the state at the end of the log, uncommitted entries included
	p.mu.Unlock()
	r.Batch.SetBaseOffset(res.BaseOffset)
	r.Batch.SetEpoch(record.LeaderEpoch(l.Term))
	index, err := p.proposeBatch(g, &r)
	if err == nil {
		p.cfg.Budget.countHuge(&r, p.cfg.Now)
	}
	switch {
	case errors.Is(err, logio.ErrBusy):
		return err
	case errors.Is(err, multiraft.ErrBusy):
		// Too many bytes are not committed yet. There is room when the followers catch up.
		return p.asLog(err)
	case errors.Is(err, multiraft.ErrDropped):
		// Raft drops proposals during a transfer of leadership. If the transfer fails, this replica still
		// leads.
		return fmt.Errorf("%w: %s: %w", errUnconfirmed, p.Name(), err)
	case err != nil:
		r.Done(p.refusedBatch(r.Batch, err))
	case r.Acks != logio.AcksAll:
		// acks=0 and acks=1 wait for nothing but the leader's log, in memory.
		r.Done(p.result(res, p.fenced()))
	default:
		p.waitProduced(g, &r, index, l.Term, res)
	}
	return nil
}

// proposeBatch proposes a batch if it can reserve disk space for it.
func (p *Partition) proposeBatch(g Group, r *logio.AppendRequest) (record.Index, error) {
	if err := p.cfg.Budget.admitLarge(r, g.PairCrowded(len(r.Batch)), p.cfg.Now); err != nil {
		return 0, err
	}
	if p.cfg.ReserveSpace == nil || r.Internal && !r.NeedsSpace {
		return g.Propose(r.Batch)
	}
	size := entryBytes + int64(len(r.Batch))
	if err := p.cfg.ReserveSpace(r.Client.User, size); err != nil {
		return 0, fmt.Errorf("%s: %w", p.Name(), err)
	}
	index, err := g.Propose(r.Batch)
	if err != nil {
		_ = p.cfg.ReserveSpace(r.Client.User, -size) // a release does not fail
	}
	return index, err
}

// refuse answers a batch that is not appended. Some errors stop the producer for good. A leader
// that does not know yet that it was replaced lacks newer batches, so it could report a valid batch
// as out of order, or a stored one as refused. So refuse returns these errors only after a majority
// has confirmed that this replica still leads.
func (p *Partition) refuse(g Group, r logio.AppendRequest, err error) {
	mayBeStored := errors.Is(err, r.Refusal) && r.Batch.ProducerID() >= 0 && !retried(err)
	if !errors.Is(err, logio.ErrOutOfOrderSequence) && !errors.Is(err, logio.ErrInvalidProducerEpoch) && !errors.Is(err, logio.ErrInvalidTxnState) &&
		!errors.Is(err, logio.ErrCoordinatorFenced) && !mayBeStored {
		r.Done(p.refusedBatch(r.Batch, err))
		return
	}
	done := r.Done // the wait must not keep the batch
	g.ReadIndex(func(_ record.Index, lost error) {
		if lost != nil {
			// Another replica may lead. The producer gets this error instead, and retries with the new
			// leader.
			err = lost
		}
		done(p.refused(err))
	})
}

// checkAppend decides whether a batch may be appended now. If the batch is a duplicate, it returns
// the original.
func (p *Partition) checkAppend(g Group, r *logio.AppendRequest) (dup *recentBatch, err error) {
	if err := p.fenced(); err != nil {
		return nil, err
	}
	if p.cfg.Stopped != nil && p.cfg.Stopped() {
		// Clients retry this error, and read the metadata again before they do.
		return nil, fmt.Errorf("%w: %s: writes are stopped, because a read replica is being promoted", logio.ErrNotLeader, p.Name())
	}
	if err := p.checkWriter(r); err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	if err := p.checkLeader(g); err != nil {
		return nil, err
	}
	if err := p.checkSpace(r); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", logio.ErrStorage, p.Name(), err)
	}
	size := entryBytes + int64(len(r.Batch))
	term := g.Leadership().Term
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case r.Epoch != 0 && uint64(r.Epoch) != term:
		// A coordinator made its decision from the log as it was in term r.Epoch. Other leaders may have
		// appended since.
		return nil, fmt.Errorf("%w: %s: the writer knows the log of term %d, this is %d", logio.ErrNotLeader, p.Name(), r.Epoch, term)
	case r.Mirrored && r.Batch.BaseOffset() != p.live.next:
		return nil, fmt.Errorf("%w: %s: the batch begins at %d, the log ends at %d", logio.ErrOffsetOutOfRange, p.Name(), r.Batch.BaseOffset(), p.live.next)
	case p.storage != nil && !(r.Internal && errors.Is(p.storage, disk.ErrFull)):
		// The last write to the segments failed. More entries would only fill memory and the journal.
		// On a full disk, offsets and markers may do that: they are small, and the journal has its space.
		return nil, fmt.Errorf("%w: %s: %w", logio.ErrStorage, p.Name(), p.storage)
	case p.tail.pendingBytes+size > p.cfg.PendingBytesMax && p.tail.pendingBytes > 0:
		// The segments are behind. If nothing is pending, a batch of any size may pass: otherwise one that
		// is larger than the limit would wait forever.
		return nil, fmt.Errorf("%w: %s has %d bytes that are in no segment yet", logio.ErrBusy, p.Name(), p.tail.pendingBytes)
	}
	if err := p.marks.floor.check(r); err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	// The checks of new batches and the memory budget do not apply to a duplicate, since it adds
	// nothing to the log. A new batch is refused by
	//
	//   - firstSequences.check, if an earlier batch of its producer has to be appended first,
	//   - checkGuard, if its transaction may have ended since it was verified,
	//   - checkLate, if it is a marker that arrives again and would end a later transaction.
	found, err := p.live.producers.check(r.Batch)
	if r.Refusal != nil && found == nil {
		p.firstSequences.expectInstead(&p.live.producers, r.Batch)
		return nil, r.Refusal
	}
	if err == nil && found == nil {
		err = errors.Join(p.firstSequences.check(&p.live.producers, r.Batch), p.checkGuard(r, term), p.checkLate(r, term))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	if found != nil {
		copied := *found // found points into live, which may change after mu is released
		return &copied, nil
	}
	if err := p.admitProducer(r); err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	if err := p.admitTransaction(r); err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	return nil, p.cfg.Budget.room(p, r, size)
}

func (p *Partition) checkSpace(r *logio.AppendRequest) error {
	if p.cfg.CheckSpace == nil || r.Internal && !r.NeedsSpace {
		return nil
	}
	return p.cfg.CheckSpace(r.Client.User, len(r.Batch), r.Internal)
}

// errUnconfirmed is the error of a leader that may not append for the moment: it transfers its
// leadership, or a majority has not confirmed yet that it leads, or it is new and does not know yet
// what is committed.
var errUnconfirmed = fmt.Errorf("%w: its term is not confirmed yet", logio.ErrNotLeader)

// checkLeader returns why this replica may not append, or nil if it leads and its term is
// confirmed.
func (p *Partition) checkLeader(g Group) error {
	l := g.Leadership()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closed:
		return fmt.Errorf("%w: %s", logio.ErrClosed, p.Name())
	case p.stopped != nil:
		return p.stopped
	case p.cfg.Fault.AppendAnywhere:
		return nil
	case !l.Leading:
		return fmt.Errorf("%w: %s: broker %d does", logio.ErrNotLeader, p.Name(), l.Leader)
	case !l.Ready:
		// A new leader does not know which of the older entries are committed until one of its own term is
		// (section 5.4.2 of the Raft paper). It also waits until the old leader's lease has ended
		// (multiraft/lease.go).
		return fmt.Errorf("%w: %s, term %d", errUnconfirmed, p.Name(), l.Term)
	case uint64(record.LeaderEpoch(l.Term)) != l.Term:
		// Batches have 32 bits for the leader epoch, Raft has 64 for the term.
		return fmt.Errorf("%w: %s: term %d is no leader epoch", logio.ErrStorage, p.Name(), l.Term)
	}
	return nil
}

// answerDuplicate answers with the offset of the original batch.
func (p *Partition) answerDuplicate(g Group, r logio.AppendRequest, dup recentBatch) {
	res := logio.AppendResult{AppendTime: -1, BaseOffset: dup.base}
	if r.Batch.LogAppendTime() {
		res.AppendTime = dup.timestamp
	}
	p.mu.Lock()
	committed := dup.index <= p.committed
	p.mu.Unlock()
	// Until the original is committed, another leader's log may still replace it. With acks=all the
	// duplicate waits for it as the original does.
	if committed || p.cfg.Fault.AckUncommittedDuplicates || r.Acks != logio.AcksAll {
		r.Done(p.result(res, p.fenced()))
		return
	}
	p.waitProduced(g, &r, dup.index, dup.term, res)
}

// waitProduced answers a producer when the entry (index, term) is on the disks of a majority. This
// replica's disk need not be one of them. With write.caching, the memory of a majority is enough.
func (p *Partition) waitProduced(g Group, r *logio.AppendRequest, index record.Index, term uint64, res logio.AppendResult) {
	done := r.Done
	p.mu.Lock()
	answerAt := stageCommittedByOthers
	// Coordinators continue from an answer as from a fact that survives any crash, so they always wait
	// for the disks.
	if p.settings.WriteCaching && !r.Internal {
		answerAt = stageReplicated
	}
	p.waiters.add(waiter{index: index, term: term, stage: answerAt, done: func(err error) { done(p.result(res, err)) }})
	p.mu.Unlock()
	if answerAt == stageReplicated {
		// AskReplicated may call stateMachine.Replicated at once, which locks mu. So it follows the unlock.
		g.AskReplicated(index)
	}
}

// wait calls done when the command (index, term) has taken effect or is lost. It runs on the shard
// loop, in the task that proposed the command, so neither can happen before the waiter is
// registered.
func (p *Partition) wait(index record.Index, term uint64, done func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters.add(waiter{index: index, term: term, done: done})
}

func (p *Partition) result(res logio.AppendResult, err error) logio.AppendResult {
	if err != nil {
		return p.refused(err)
	}
	p.mu.Lock()
	res.LogStart = p.marks.logStart
	p.mu.Unlock()
	return res
}

// refused is the result of an append that failed. It converts Raft errors to errors of a log.
func (p *Partition) refused(err error) logio.AppendResult {
	return logio.AppendResult{Err: p.asLog(err), BaseOffset: -1, AppendTime: -1, LogStart: -1}
}

// refusedBatch returns the result for a client's batch that was not appended. If the log does not
// know the producer yet, and the producer will send the batch again, its later batches are refused
// until this one is in the log (first_sequences.go).
func (p *Partition) refusedBatch(b record.Batch, err error) logio.AppendResult {
	res := p.refused(err)
	if retried(res.Err) && !b.Control() {
		p.mu.Lock()
		p.firstSequences.expect(&p.live.producers, b.ProducerID(), b.ProducerEpoch(), b.BaseSequence())
		p.mu.Unlock()
	}
	return res
}

// asLog converts a Raft error to the matching error of a log, and returns all others as they are.
func (p *Partition) asLog(err error) error {
	kind := func(k error) error { return fmt.Errorf("%w: %s: %w", k, p.Name(), err) }
	switch {
	case errors.Is(err, multiraft.ErrNotLeader), errors.Is(err, multiraft.ErrDropped):
		return kind(logio.ErrNotLeader)
	case errors.Is(err, multiraft.ErrBusy):
		return kind(logio.ErrBusy)
	case errors.Is(err, multiraft.ErrTooLarge):
		return kind(logio.ErrTooLarge)
	case errors.Is(err, multiraft.ErrFull), errors.Is(err, multiraft.ErrStopped):
		return kind(logio.ErrStorage)
	}
	return err
}
