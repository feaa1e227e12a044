package partition

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Copying segments from another replica: the RaftSnapshot of a partition.
//
// A follower lacks entries that its leader has already removed from its journal. Raft then sends a
// snapshot. For a partition this is only the state at one entry; the records follow as segments,
// which the follower copies from the leader in the background:
//
//	Install    copy segments up to the entry, make them durable      nothing counts yet
//	Restore    the copy becomes the state of the replica; the journal writes the new mark
//	Restored   the mark is durable: remove what the copy has replaced
//	Abandon    instead of Restore, if the entries have arrived by themselves
//
// A crash before the mark is durable must leave the old state. There are two cases:
//
//   - The copy continues the local segments. Copied entries are committed, so it does no harm if a
//     start finds more entries in the segments than the mark says.
//   - The leader does not send all that is missing, since it has deleted a part or the bucket holds
//     it. The copy begins above a gap, and two logs then lie in the directory. A small file
//     (copyfile.go), written before the first copied segment, says where the copy begins and ends.
//     At a start the copy counts if the mark has reached its end, and the old log otherwise.

// SegmentSource reads the segments of replicas on other brokers.
type SegmentSource interface {
	// Segments returns what ServeSegments of the replica on a broker writes for the request. The caller
	// closes the reader.
	Segments(ctx context.Context, node int32, id record.PartitionID, request []byte) (io.ReadCloser, error)
}

// copiedSnapshot is a RaftSnapshot whose segments are on this disk.
type copiedSnapshot struct {
	state state
	// log has the copied segments if they begin above a gap. If they continue the replica's own log, it
	// is nil.
	log *segment.Log
	// start is the first offset on this disk.
	start record.Offset
}

// Install implements multiraft.StateMachine. It copies the segments that s stands for, in the
// background. No other step may use the segments from then on until Restore or Abandon, or until
// the copy has failed.
func (m *stateMachine) Install(s multiraft.Snapshot, done func(error)) {
	p := (*Partition)(m)
	task := func(ctx context.Context) {
		err := p.install(ctx, s)
		if err != nil {
			err = errors.Join(fmt.Errorf("copy %s up to entry %d from broker %d: %w", p.Name(), s.Index, s.Node, err), p.end())
		}
		done(err)
	}
	p.mu.Lock()
	if p.working {
		// Another step uses the segments, and the shard loop must not wait for it. end starts the copy.
		p.afterWork = task
		p.mu.Unlock()
		return
	}
	p.working = true
	p.mu.Unlock()
	p.inBackground(task)
}

func (p *Partition) inBackground(task func(context.Context)) {
	if p.cfg.Background == nil {
		task(context.Background())
		return
	}
	p.cfg.Background(task)
}

// install copies the segments and prepares the copy for Restore.
func (p *Partition) install(ctx context.Context, s multiraft.Snapshot) error {
	if p.cfg.Source == nil {
		return errors.New("no other broker's segments can be reached")
	}
	id, state, snapshot, err := decodeRaftSnapshot(s.Data)
	if err != nil {
		return err
	}
	if id.ClusterID != p.cfg.Identity.ClusterID || id.Partition != p.cfg.ID {
		return fmt.Errorf("%w: RaftSnapshot of cluster %x, partition %s", ErrCorrupt, id.ClusterID, id.Partition)
	}
	state.index, state.term = s.Index, s.Term
	if err := p.prepare(nil); err != nil {
		return err
	}
	// What an earlier copy has left must go first, above all its copy file. Once the mark has passed
	// the end that the old file names, a start would take the abandoned segments for the log.
	if err := p.clearStale(); err != nil {
		return err
	}
	// Free the disk space and memory that would stay until the copy ends. Delete first: after a crash,
	// the producers at the old mark must be known.
	if err := errors.Join(p.dropDeleted(state.logStart), p.writePending(ctx), p.release()); err != nil {
		// On a full disk, the copy may be what frees space.
		p.cfg.Log.Debug("failed to shrink a log before its copy", "partition", p.Name(), "error", err)
	}
	c, err := p.copySegments(ctx, s.Node, state)
	if err == nil {
		err = p.finishCopy(c, snapshot)
	}
	if err == nil {
		err = p.prepare(c)
	}
	if err != nil && c != nil && c.log != nil {
		p.setStale(c.log, false)
	}
	return err
}

// dropDeleted removes the segments below a snapshot's log start, because the disk may have no room
// for both logs. That log start is committed, and this replica cannot lead before it knows of it.
func (p *Partition) dropDeleted(logStart record.Offset) (err error) {
	if p.cfg.BrokerState {
		return nil // these records were only written again, and a recovery may need the old ones
	}
	before := p.LocalBytes()
	defer func() { p.freedForCopy += max(before-p.LocalBytes(), 0) }()
	p.mu.Lock()
	deleted := min(logStart, p.stable.next)
	if at, ok := p.pinned(); ok {
		deleted = min(deleted, at)
	}
	p.marks.logStart = max(p.marks.logStart, deleted)
	p.mu.Unlock()
	if in, ok := p.segments.Active(); ok && in.Base < in.Next && in.Next <= deleted {
		err = p.seal()
	}
	return errors.Join(err, p.removeBefore(p.segmentInfos(), deleted))
}

// prepare makes c the copy that Restore or Abandon gets; nil is none. It returns an error if the
// replica was closed or stopped, so that the copy ends.
func (p *Partition) prepare(c *copiedSnapshot) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closed:
		return fmt.Errorf("%w: %s", logio.ErrClosed, p.Name())
	case p.stopped != nil:
		return p.stopped
	}
	p.prepared = c
	return nil
}

// copySegments copies the entries up to the end of state to, as far as they are not on this disk.
func (p *Partition) copySegments(ctx context.Context, node int32, to state) (*copiedSnapshot, error) {
	end, _, _ := p.segments.End()
	p.mu.Lock()
	c := &copiedSnapshot{state: to, start: p.localStart}
	p.mu.Unlock()
	if end >= to.index {
		return c, nil // an earlier copy brought them, or a crash came before their mark
	}
	r := copyRequest{from: end + 1, to: to.index}
	stream, err := p.cfg.Source.Segments(ctx, node, p.cfg.ID, r.encode())
	if err != nil {
		return c, err
	}
	defer stream.Close() // only read
	// The first frame says where the sender's segments begin. It has no segment at all if first is
	// to+1.
	begin, err := readFrame(stream)
	if err != nil {
		return c, err
	}
	if begin.kind != frameBegin || begin.first < r.from || begin.first > r.to+1 {
		return c, fmt.Errorf("%w: copy of segments begins with frame %d, entry %d; asked for %d to %d", ErrCorrupt, begin.kind, begin.first, r.from, r.to)
	}
	log := p.segments
	if begin.first > r.from {
		// The sender has deleted the next entry, or the bucket holds it (keepLocal). The copy cannot
		// continue the local log.
		if err := p.openAbove(c, &begin); err != nil {
			return c, err
		}
		log = c.log
	}
	return c, p.receive(ctx, log, stream, segment.Position{Index: to.index, Term: to.term, Next: to.next})
}

// openAbove opens a second log in the directory for a copy that begins above a gap.
func (p *Partition) openAbove(c *copiedSnapshot, begin *copyFrame) error {
	c.start = begin.base
	if begin.first > c.state.index {
		c.start = c.state.next // nothing is copied: all of it is in the bucket, or deleted
	}
	if err := makeDir(p.cfg.FS, p.cfg.Dir); err != nil {
		return err
	}
	p.mu.Lock()
	p.announced = true
	p.mu.Unlock()
	// The copy file must be durable before the first segment exists. Without it a start would find one
	// log with a gap.
	mark := copyFile{first: begin.first, last: c.state.index}
	if err := mark.write(p.cfg.FS, p.cfg.Dir); err != nil {
		return err
	}
	log, err := segment.Open(segment.Config{
		FS: p.cfg.FS, Dir: p.cfg.Dir, Identity: p.cfg.Identity, Cache: p.cfg.Cache, SegmentBytes: segment.SegmentBytesMax,
		Shared: p.cfg.Shared, First: begin.first, Beside: p.segments, Start: segment.Position{Index: begin.first - 1, Next: c.start},
	})
	if err == nil {
		c.log = log
	}
	return err
}

// receive appends the frames of the stream to log and checks every batch.
func (p *Partition) receive(ctx context.Context, log *segment.Log, stream io.Reader, end segment.Position) error {
	var replaced int64
	if log != p.segments {
		replaced = p.freedForCopy + p.LocalBytes()
	}
	counted := &io.LimitedReader{R: stream, N: math.MaxInt64}
	for {
		// End early if the partition was closed or has stopped.
		if err := errors.Join(ctx.Err(), p.prepare(nil)); err != nil {
			return err
		}
		f, err := readFrame(counted)
		if err == nil && p.cfg.CheckCopy != nil && (f.kind == frameEntries || f.kind == framePiece) {
			err = p.cfg.CheckCopy(replaced, math.MaxInt64-counted.N)
		}
		if err != nil {
			return err
		}
		switch f.kind {
		case frameEntries:
			err = appendCopied(log, f.entries)
		case framePiece:
			err = appendPiece(log, &f.piece, end)
		case frameSeal:
			err = p.sealCopied(log, &f)
		case frameEnd:
			return nil
		default:
			err = fmt.Errorf("%w: copy of segments: frame of kind %d in the middle", ErrCorrupt, f.kind)
		}
		if err != nil {
			return err
		}
	}
}

func appendCopied(log *segment.Log, entries []segment.Entry) error {
	for i := range entries {
		if e := &entries[i]; isBatch(e.Data) {
			if len(e.Data) < record.HeaderBytes {
				return fmt.Errorf("%w: copied entry %d of %d bytes", ErrCorrupt, e.Index, len(e.Data))
			}
			if err := record.Batch(e.Data).Check(); err != nil {
				return fmt.Errorf("copied entry %d: %w", e.Index, err)
			}
		}
	}
	if err := log.Append(entries); err != nil {
		return err
	}
	return log.Sync()
}

// appendPiece appends a part of the log that the sender has compacted. It may reach over both ends
// of what is missing, so it is cut. The sender has checked its leader epochs, which may be newer
// than those known here.
func appendPiece(log *segment.Log, one *segment.CompactedRange, to segment.Position) error {
	var at segment.Position
	at.Index, at.Term, at.Next = log.End()
	one, err := clip(one, at, to)
	if err == nil {
		err = checkBatches(one.Batches)
	}
	if err != nil {
		return fmt.Errorf("copied piece of entries: %w", err)
	}
	if err := log.AppendPiece(one); err != nil {
		return err
	}
	return log.Sync()
}

// sealCopied seals the segment where the sender did.
func (p *Partition) sealCopied(log *segment.Log, f *copyFrame) error {
	if _, _, next := log.End(); next != f.next {
		return fmt.Errorf("%w: copied segment ends at offset %d, expected %d", ErrCorrupt, next, f.next)
	}
	// The producer snapshot comes before the seal, as in Partition.seal. With it, a start need not read
	// the batches of sealed segments to know the producers.
	if len(f.snapshot) > 0 {
		if _, next, _, err := decodeSnapshot(f.snapshot); err != nil || next != f.next {
			return fmt.Errorf("%w: copied producer snapshot of offset %d at %d: %w", ErrCorrupt, next, f.next, err)
		}
		if err := p.snapshots.write(&p.cfg, f.next, f.snapshot); err != nil {
			return err
		}
	}
	return log.Roll()
}

// finishCopy checks that the copy ends where the RaftSnapshot does, and makes all of it durable.
func (p *Partition) finishCopy(c *copiedSnapshot, snapshot []byte) error {
	log := p.segments
	if c.log != nil {
		log = c.log
	}
	// The local segments may go further than the RaftSnapshot: their entries are committed, too. If
	// they end at the same entry, the terms and offsets must agree. A log without entries has term 0.
	end, term, next := log.End()
	whole := end == c.state.index && (term == c.state.term || term == 0) && next == c.state.next
	if end < c.state.index || end == c.state.index && !whole {
		return fmt.Errorf("%w: copy ends at (%d, term %d, offset %d), expected (%d, term %d, offset %d)",
			ErrCorrupt, end, term, next, c.state.index, c.state.term, c.state.next)
	}
	if err := makeDir(p.cfg.FS, p.cfg.Dir); err != nil {
		return err
	}
	if err := p.snapshots.write(&p.cfg, c.state.next, snapshot); err != nil {
		return err
	}
	if c.log == nil {
		// The copy may have brought the first segment on this disk.
		if infos := p.segmentInfos(); len(infos) > 0 {
			c.start = min(c.start, infos[0].Base)
		}
	}
	return log.Sync()
}

// Restore implements multiraft.StateMachine. It makes the copy the state of this replica and
// returns the mark for the journal.
func (m *stateMachine) Restore(s multiraft.Snapshot) []byte {
	p := (*Partition)(m)
	p.mu.Lock()
	c := p.prepared
	p.prepared = nil
	if c == nil || c.state.index != s.Index {
		panic(fmt.Sprintf("partition: %s: RaftSnapshot at %d was not copied", p.Name(), s.Index))
	}
	if c.log != nil {
		// Readers see the new log from here on. The old segments stay until the mark is durable: a crash
		// before that starts from them.
		p.segments.Swap(c.log)
		p.stale, p.staleHeld = c.log, true
	}
	// The log begins again at the snapshot, with nothing in memory.
	pending := p.tail.pendingBytes
	p.tail = tail{}
	p.stable = c.state
	p.stable.producers.txns.forgetBefore(p.stable.logStart)
	p.stable.producers.txns.commit(p.stable.next)
	p.live = p.stable.clone()
	// Marks never move back, even if the sender's state was older than what is known here.
	p.marks.logStart = max(p.marks.logStart, p.stable.logStart)
	p.marks.floor = max(p.marks.floor, p.stable.floor)
	if p.stable.archived >= p.marks.archived {
		p.marks.archived, p.marks.manifest = p.stable.archived, p.stable.manifest
	}
	p.committed, p.durable, p.released = s.Index, s.Index, s.Index
	p.highWatermark = max(p.highWatermark, p.stable.next)
	p.localStart, p.activeSinceMs = c.start, p.nowMs()
	// Nobody can say here whether the entries of these waiters are part of the new log.
	lost := p.waiters
	p.waiters = nil
	passed := p.watchers.passed(p.offsets())
	mark := p.stable.encode()
	p.mu.Unlock()
	p.cfg.Budget.drop(p, pending)
	answer(lost, fmt.Errorf("%w: %s: another leader's log replaced the record", logio.ErrNotLeader, p.Name()))
	call(passed)
	p.endCopy()
	return mark
}

// endCopy lets other steps use the segments again.
func (p *Partition) endCopy() {
	p.freedForCopy = 0
	if err := p.end(); err != nil {
		p.cfg.Log.Warn("failed to release a partition's segments", "topic", p.cfg.Topic, "partition", p.cfg.ID.Partition, "error", err)
	}
}

// Restored implements multiraft.StateMachine. The mark is durable, so the next WriteSegments
// removes the old segments.
func (m *stateMachine) Restored() {
	p := (*Partition)(m)
	p.mu.Lock()
	p.staleHeld = false
	p.mu.Unlock()
	p.cfg.Wake()
}

// Abandon implements multiraft.StateMachine. The replica got the entries from its leader in the
// meantime.
func (m *stateMachine) Abandon() { (*Partition)(m).abandon() }

func (p *Partition) abandon() {
	p.mu.Lock()
	c := p.prepared
	p.prepared = nil
	p.mu.Unlock()
	if c == nil {
		return
	}
	if c.log != nil {
		p.setStale(c.log, false)
	}
	p.endCopy()
}

// setStale makes the next WriteSegments remove the files of a log. While held is true they stay.
func (p *Partition) setStale(log *segment.Log, held bool) {
	p.mu.Lock()
	p.stale, p.staleHeld = log, held
	p.mu.Unlock()
	p.cfg.Wake()
}

// clearStale removes the segments of a log that does not count, and then the copy file. In this
// order, since the file says which of the two logs counts if a crash comes in between. It must be
// done before the mark reaches the end of a copy that was given up (see install).
func (p *Partition) clearStale() error {
	p.mu.Lock()
	stale, held, announced := p.stale, p.staleHeld, p.announced
	p.mu.Unlock()
	if stale == nil && !announced {
		return nil
	}
	if held {
		return fmt.Errorf("%w: %s: the mark of the last copy is not durable yet", logio.ErrBusy, p.Name())
	}
	if stale != nil {
		if err := stale.Drop(); err != nil {
			return err
		}
	}
	if err := removeCopyFile(p.cfg.FS, p.cfg.Dir); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stale, p.staleHeld, p.announced = nil, false, false
	return nil
}
