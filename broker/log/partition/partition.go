package partition

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Partition is one replica of a partition's log. It implements kafka.Partition. Its Raft group
// calls StateMachine.
type Partition struct {
	cfg      Config
	segments *segment.Log
	first    journal.CheckpointMark // StartMark; Index 0 if there is none

	gate     sync.Mutex // see lockForClient
	mu       sync.Mutex // guards what follows
	settings topicconfig.Settings
	remote   Remote
	lead     multiraft.Leadership
	stopped  error // why the replica stopped; committed records stay readable
	closed   bool
	storage  error // the last WriteSegments failed; appends are refused
	wroteMs  int64 // when the last WriteSegments ended
	tail     tail
	// clientStepMs is when a client last began a proposal (takeSteps).
	clientStepMs int64
	// live is the state at the end of the log, uncommitted entries included. Its transactions end when
	// their marker is below the high watermark.
	live state
	// stable is the state at the last entry in synced segments. Marks are made from it. After a
	// truncation live is built again from stable and the tail.
	stable state
	// marks has the committed log start, archived end and manifest, and the highest floor in the log.
	// Its other fields are not used.
	marks position
	// committed is the last entry that a majority has on disk. durable is the last of these that this
	// disk has, too; entries up to it may go to segments.
	committed, durable record.Index
	highWatermark      record.Offset
	// bucketLacks is the lowest offset that a check has missed in the bucket; nil if there is none.
	bucketLacks *record.Offset
	// localStart is the first offset on this disk. Without segments it is the first offset of the next
	// one.
	localStart        record.Offset
	waiters           waiters  // callers to answer when an entry has reached a stage
	queues            queues   // appends that wait for room
	watchers          watchers // callers of Notify
	firstSequences    firstSequences
	idleDroppedMs     int64 // when firstSequences last forgot idle producers
	guards            guards
	producerCharge    producerCharge
	transactionStarts transactionStarts
	retained          retainedCharge
	guardLast         uint64           // id of the newest guard
	unwritten         unwrittenBatches // of Budget

	// working: a step (WriteSegments, Retain, Install and others) is using the segments, from begin to
	// end. If the partition is closed or removed in the meantime, end closes or deletes the files.
	working bool
	removed bool // Remove was called
	gone    bool // Remove has deleted the files
	// afterWork is an Install that waits for another step. end starts it.
	afterWork func(context.Context)
	// prepared is a finished copy until Raft uses it (Restore) or not (Abandon). The segments are in
	// use until then.
	prepared *copiedSnapshot
	// freedForCopy is what dropDeleted has freed since the last copy ended. It counts as replaced.
	freedForCopy int64
	// stale are segments that do not count any more: those that a copy above a gap has replaced, or the
	// copy if it was not used. They are deleted once the mark of the copy is durable; staleHeld means
	// that it is not yet.
	stale     *segment.Log
	staleHeld bool
	// announced: the directory may have a copy file (copyfile.go).
	announced bool
	pins      []*pin // local segments that must stay, since they are being read
	// A Repair, Compact or Join is rewriting segments. Only one of them runs at a time.
	anew bool
	// repaired is a segment that Repair has rewritten. It waits to replace the damaged one.
	repaired *repairedSegment
	// told has the damaged segments that were logged, by first entry.
	told map[record.Index]bool
	// scrubbed is where Scrub continues. Only its caller uses it, without mu.
	scrubbed scrubCursor
	// writeWanted: another replica needs a RaftSnapshot, and the segments do not reach far enough for
	// it.
	writeWanted bool
	// sealWanted: the next WriteSegments seals the active segment.
	sealWanted bool
	// urgentEnd: the upload of records below it is not delayed (Seal, Hurry).
	urgentEnd record.Offset
	// expired is how far retention has moved the log start since this replica was opened.
	expired        record.Offset
	awaitsUploadMs int64           // since when retention is ahead of the bucket; 0 if it is not
	arrivals       arrivalTimes    // only trim uses it
	interim        interimSnapshot // only snapshotIfDue uses it
	snapshots      snapshotFiles   // has its own lock
	// activeSinceMs is when the first chunk of the active segment was written.
	activeSinceMs int64
	// released is the Index of the last mark that the group got.
	released record.Index
	// proposedLogStart is the highest log start that Retain has proposed.
	proposedLogStart record.Offset
}

// state is the result of all entries up to (index, term).
type state struct {
	index record.Index
	term  uint64
	position
	producers producers
}

// applyBatch applies the next batch of the log.
func (s *state) applyBatch(b record.Batch, index record.Index, term uint64, nowMs int64) error {
	if err := s.producers.append(b, index, term, nowMs); err != nil {
		return err
	}
	s.epochs.add(b.Epoch(), b.BaseOffset())
	s.next = b.NextOffset()
	return nil
}

func (s *state) clone() state {
	c := *s
	c.epochs = append(epochHistory(nil), s.epochs...)
	c.producers = s.producers.clone()
	return c
}

// Name is topic-partition, for messages.
func (p *Partition) Name() string { return fmt.Sprintf("%s-%d", p.cfg.Topic, p.cfg.ID.Partition) }

// ID is the partition's identity.
func (p *Partition) ID() record.PartitionID { return p.cfg.ID }

// StartMark returns the mark that a restored partition's group must start with. It is nil for a new
// partition, and if the journal has the group.
func (p *Partition) StartMark() *journal.CheckpointMark {
	if p.first.Index == 0 {
		return nil
	}
	m := p.first
	return &m
}

// Configure changes the topic's settings. They apply from the next append, write and retention
// step.
func (p *Partition) Configure(s topicconfig.Settings) {
	p.mu.Lock()
	changed := sealAge(&s) != sealAge(&p.settings) || s.SegmentBytes != p.settings.SegmentBytes
	p.settings = s
	p.mu.Unlock()
	if changed {
		p.cfg.Wake()
	}
}

// SetRemote sets the reader of the archived part of the log, nil without tiering.
func (p *Partition) SetRemote(r Remote) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remote = r
}

// bucket returns the reader of the archived part, nil without tiering.
func (p *Partition) bucket() Remote {
	p.lockForClient()
	defer p.mu.Unlock()
	return p.remote
}

// Leadership returns what the group last reported.
func (p *Partition) Leadership() multiraft.Leadership {
	p.lockForClient()
	defer p.mu.Unlock()
	return p.lead
}

// Offsets returns the marks of the log. If this replica does not lead, or does not know its high
// watermark yet, it also returns an error, and the marks are only what this replica knows.
func (p *Partition) Offsets() (logio.Offsets, error) {
	p.lockForClient()
	defer p.mu.Unlock()
	return p.offsets(), p.readable(true)
}

// offsets needs mu.
func (p *Partition) offsets() logio.Offsets {
	stable := p.live.producers.txns.firstUndecided(p.highWatermark)
	if p.cfg.Fault.StableAhead {
		stable = p.highWatermark
	}
	return logio.Offsets{
		LogStart:      p.marks.logStart,
		LocalLogStart: max(p.marks.logStart, p.localStart),
		Archived:      p.marks.archived,
		// The first open transaction may have begun below what was deleted since.
		LastStable:    max(p.marks.logStart, stable),
		HighWatermark: p.highWatermark,
		LogEnd:        p.live.next,
		Epoch:         record.LeaderEpoch(p.lead.Term),
	}
}

// readable returns why a reader cannot be served, nil if it can. With ready, the leader must also
// know its high watermark, and its lease must be valid. It needs mu.
func (p *Partition) readable(ready bool) error {
	switch {
	case p.closed:
		return fmt.Errorf("%w: %s", logio.ErrClosed, p.Name())
	case !p.lead.Leading:
		return fmt.Errorf("%w: %s: broker %d does", logio.ErrNotLeader, p.Name(), p.lead.Leader)
	case ready && !p.lead.Ready && !p.cfg.Fault.ShowUnconfirmed:
		return fmt.Errorf("%w: %s: term %d is not confirmed yet", logio.ErrNotAvailable, p.Name(), p.lead.Term)
	case ready && p.cfg.Host.Unconfirmed(p.cfg.ID):
		return fmt.Errorf("%w: %s", logio.ErrLeaseEnded, p.Name())
	}
	return nil
}

// following reports whether this replica follows a known leader. Then its high watermark is at most
// moments behind the leader's. It needs mu.
func (p *Partition) following() bool {
	return !p.closed && p.stopped == nil && !p.lead.Leading && p.lead.Leader >= 0
}

// nowMs returns the broker's clock in ms since the Unix epoch.
func (p *Partition) nowMs() int64 { return p.cfg.Now().UnixMilli() }

// EpochEnd implements Kafka's OffsetForLeaderEpoch. With logio.ErrLeaseEnded it also returns the
// result, which holds for a request that logio.AwaitOffsets has confirmed before.
func (p *Partition) EpochEnd(epoch record.LeaderEpoch) (logio.EpochEnd, error) {
	p.lockForClient()
	defer p.mu.Unlock()
	err := p.readable(true)
	if err != nil && !errors.Is(err, logio.ErrLeaseEnded) {
		return logio.EpochEnd{Epoch: -1, End: -1}, err
	}
	return p.live.epochs.endOf(epoch, record.LeaderEpoch(p.lead.Term), p.live.next), err
}

// Notify calls fn once: when readers of isolation iso can read beyond the offset after, or when the
// leader changes. If they already can, or if this replica cannot serve them, it calls fn at once.
// fn must not block. cancel removes the registration.
func (p *Partition) Notify(iso logio.Isolation, after record.Offset, fn func()) (cancel func()) {
	p.lockForClient()
	if !p.following() && p.readable(false) != nil || p.offsets().End(iso) > after {
		p.mu.Unlock()
		fn()
		return func() {}
	}
	w := &watcher{iso: iso, after: after, fn: fn}
	p.watchers.add(w)
	p.mu.Unlock()
	return func() {
		p.lockForClient()
		defer p.mu.Unlock()
		p.watchers.remove(w)
	}
}

// Pending is what a partition has in no segment yet.
type Pending struct {
	Bytes    int64
	OldestMs int64 // when the oldest of them arrived, in ms since the Unix epoch
	// Writable is false while all of it is uncommitted, so that WriteSegments has nothing to write.
	Writable bool
	// SealMs is when the active segment is old enough to be sealed, in ms since the Unix epoch. It is 0
	// if the topic has no such age, and means nothing without an active segment.
	SealMs int64
}

// Pending returns what is in no segment yet, and when the active segment will be due.
func (p *Partition) Pending() Pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	var w Pending
	if age := p.limitedSealAge(); age > 0 {
		w.SealMs = p.activeSinceMs + age.Milliseconds()
	}
	if oldestMs, ok := p.tail.oldestMs(); ok {
		w.Bytes, w.OldestMs, w.Writable = p.tail.pendingBytes, oldestMs, p.tail.upTo(p.durable) > p.tail.written
	}
	return w
}

// forget removes cached batches below next from memory. The Budget calls it.
func (p *Partition) forget(next record.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tail.forget(next)
}

// Usable returns why the replica cannot be used any more, nil if it can: it stopped, or its
// segments failed.
func (p *Partition) Usable() error {
	p.lockForClient()
	stopped := p.stopped
	p.mu.Unlock()
	if err := p.segments.Dead(); stopped == nil && err != nil {
		return fmt.Errorf("%w: %s: %w", logio.ErrStorage, p.Name(), err)
	}
	return stopped
}

// Close closes the files and frees the memory. The group must have been stopped first. Reads in
// progress succeed or fail. If a step is using the segments, it closes the files when it ends.
func (p *Partition) Close() error { return p.shut(false) }

// Remove closes the partition and deletes its files. If a step is using the segments, it deletes
// them when it ends. Until Gone returns true, no new replica may use the directory.
func (p *Partition) Remove() error { return p.shut(true) }

// Gone reports whether the files are deleted and nothing writes to the directory any more.
func (p *Partition) Gone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.gone && !p.anew
}

func (p *Partition) shut(remove bool) error {
	p.mu.Lock()
	p.removed = p.removed || remove
	// Remove after Close still has to delete the files.
	again := p.closed && !remove
	pending := p.tail.pendingBytes
	p.closed, p.tail = true, tail{}
	p.chargeProducers()
	p.transactionStarts.clear(&p.cfg.Budget.endings)
	p.chargeRetained(0)
	idle := !p.working
	p.mu.Unlock()
	if again {
		return nil
	}
	p.cfg.Budget.drop(p, pending)
	p.failAll(fmt.Errorf("%w: %s", logio.ErrClosed, p.Name()))
	if !idle {
		// end calls shutFiles.
		return nil
	}
	return p.shutFiles()
}

// shutFiles closes the files, or removes them.
func (p *Partition) shutFiles() error {
	p.mu.Lock()
	remove := p.removed
	p.mu.Unlock()
	if remove {
		err := p.segments.Remove()
		p.mu.Lock()
		p.gone = true
		// A slow request can keep p in memory, and no pool counts these any more. The transactions stay,
		// because a read in progress still needs the aborted ones.
		p.live.producers.byID, p.stable.producers.byID, p.firstSequences, p.guards = nil, nil, nil, nil
		p.mu.Unlock()
		if err != nil {
			return fmt.Errorf("remove %s: %w", p.Name(), err)
		}
		return nil
	}
	if err := p.segments.Close(); err != nil {
		return fmt.Errorf("close %s: %w", p.Name(), err)
	}
	return nil
}

// begin reserves the segments for one step. It returns false if another step has them, or if the
// partition is closed.
func (p *Partition) begin() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.working {
		return false
	}
	p.working = true
	return true
}

// end ends a step's use of the segments. It starts an Install that waits, or closes the files if
// the partition was closed in the meantime.
func (p *Partition) end() error {
	p.mu.Lock()
	next := p.afterWork
	// A waiting Install gets the segments at once, so working stays true for it.
	p.afterWork, p.working = nil, next != nil
	closed := p.closed
	p.mu.Unlock()
	if next != nil {
		p.inBackground(next)
		return nil
	}
	if closed {
		return p.shutFiles()
	}
	return nil
}
