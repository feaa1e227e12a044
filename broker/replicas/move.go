package replicas

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// Moves of replicas between the data directories of one broker. Package dirmove has the protocol.
// Here are the queue of moves, and what the rest of the broker does with a replica that moves.

const (
	// moveReserve is how much must stay free on the target disk, since the journal and the other
	// replicas there grow.
	moveReserve = 256 << 20
	// moveTransfer is how long another broker may take to become leader before a replica is halted.
	moveTransfer = 3 * time.Second
	// movePoll is the pause before another look whether Sync has ended the last move of a replica.
	movePoll = 10 * time.Millisecond
)

// Moves moves replicas between data directories, one at a time. Its methods are safe for
// concurrent use.
type Moves struct {
	parts *Set
	wake  chan struct{} // holds a token when there is work

	mu     sync.Mutex                   // guards what follows
	queue  []*move                      // the first may have begun
	wanted map[record.PartitionID]*move // the newest move of each partition that was not canceled
}

// move is one move of a replica.
type move struct {
	id      record.PartitionID
	to      *Dir
	running atomic.Pointer[dirmove.Move] // nil until it begins
	// noted is the arrival that makes the next start continue the move. Only run uses it.
	noted *dirmove.IntentFile

	// off: the move was canceled. stop cancels it if it has begun. Guarded by moves.mu.
	off  bool
	stop context.CancelFunc
}

func newMoves(ps *Set) *Moves {
	return &Moves{parts: ps, wake: make(chan struct{}, 1), wanted: map[record.PartitionID]*move{}}
}

// Move moves a replica to a directory in the background. It cancels an earlier move of the
// replica. If this broker has no replica of the partition yet, the directory is remembered for
// when it gets one.
func (m *Moves) Move(id record.PartitionID, path string) error {
	ps := m.parts
	at := slices.IndexFunc(ps.dirs.all, func(d *Dir) bool { return d.Path == path || filepath.Clean(d.Path) == filepath.Clean(path) })
	if at < 0 {
		return fmt.Errorf("%w: %s is not a data directory of this broker", logio.ErrNoLogDir, path)
	}
	to := ps.dirs.all[at]
	if ps.haltedMove(id) == nil {
		// A replica that is halted at the moment is not registered, but it exists and can be moved
		// again.
		h, err := ps.Get(id)
		if err != nil {
			ps.dirs.wish(id, to)
			return fmt.Errorf("%w: partition %s: it will be placed in %s", logio.ErrNoReplica, id, path)
		}
		if err := h.Usable(); err != nil {
			return err
		}
	}
	m.enqueue(id, to)
	return nil
}

// enqueue queues a move, unless the replica is already in the directory or on its way there.
func (m *Moves) enqueue(id record.PartitionID, to *Dir) {
	m.mu.Lock()
	defer m.mu.Unlock()
	began := false
	if o := m.wanted[id]; o != nil {
		if o.to == to {
			return
		}
		o.off = true
		delete(m.wanted, id)
		if began = o.stop != nil; began {
			// The earlier move may be too far to be canceled. Then the new one begins where that
			// one ends.
			o.stop()
		}
	}
	if !began && m.parts.dirs.of(id) == to {
		// No move has begun, so the replica stays in this directory.
		return
	}
	mv := &move{id: id, to: to}
	m.queue = append(m.queue, mv)
	m.wanted[id] = mv
	loop.Wake(m.wake)
}

// resume queues the moves again that the last stop cut off before the replica was in its new
// directory.
func (m *Moves) resume() {
	for _, a := range m.parts.dirs.interrupted {
		if a.Resume {
			m.enqueue(a.ID, m.parts.dirs.all[a.To])
		}
	}
}

// run makes the moves until the context ends. The next start continues those that are left. The
// only error is dirmove.ErrUndecided.
func (m *Moves) run(ctx context.Context) error {
	m.resume()
	for {
		// Write the arrivals of all moves in the queue, not only of the next one, so that a
		// restart does not forget them.
		for _, mv := range m.list() {
			m.writeArrival(mv)
		}
		mv, moveCtx := m.next(ctx)
		if mv == nil {
			select {
			case <-ctx.Done():
				return nil
			case <-m.wake:
			}
			continue
		}
		err := m.move(ctx, moveCtx, mv)
		mv.stop()
		switch {
		case errors.Is(err, dirmove.ErrUndecided):
			return err
		case ctx.Err() != nil:
			// The broker shuts down. The arrivals of all moves stay, so the next start continues
			// them.
			return nil
		case err != nil && !errors.Is(err, context.Canceled):
			m.parts.cfg.Log.Warn("failed to move a replica to another data directory", "partition", mv.id.String(), "to", mv.to.Path, "error", err)
		}
		m.dequeue(mv)
	}
}

// writeArrival writes the arrival of a move, so that the next start continues it. Errors are
// ignored here: they are reported when the move's turn comes.
func (m *Moves) writeArrival(mv *move) {
	h, err := m.parts.Get(mv.id)
	if mv.noted != nil || err != nil || h.on == mv.to {
		return
	}
	a := dirmove.NewIntentFile(h.ID(), h.folder, h.on.ID)
	if err := a.Write(mv.to.Disk); err == nil {
		mv.noted = &a
	}
}

// next begins the oldest move. If it was canceled, the context that next returns has already
// ended.
func (m *Moves) next(ctx context.Context) (*move, context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.queue) == 0 || ctx.Err() != nil {
		return nil, nil
	}
	moveCtx, stop := context.WithCancel(ctx)
	if m.queue[0].stop = stop; m.queue[0].off {
		// It was canceled before it began. It still has to be begun, since move deletes its
		// arrival.
		stop()
	}
	return m.queue[0], moveCtx
}

func (m *Moves) dequeue(mv *move) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.queue = m.queue[1:]
	if m.wanted[mv.id] == mv {
		delete(m.wanted, mv.id)
	}
}

// Unfinished returns how many moves have not ended.
func (m *Moves) Unfinished() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.queue)
}

// list returns the moves that have not ended and were not canceled.
func (m *Moves) list() []*move {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(m.queue), func(mv *move) bool { return mv.off })
}

// Describe describes the data directories, with the replicas in them and on their way into them
// (Kafka's DescribeLogDirs).
func (m *Moves) Describe() []logio.LogDir {
	ps := m.parts
	out := make([]logio.LogDir, len(ps.dirs.all))
	for i, d := range ps.dirs.all {
		out[i] = logio.LogDir{Path: d.Path, TotalBytes: -1, UsableBytes: -1, Sizes: map[record.PartitionID]int64{}}
		if free, err := d.Disk.Free(); err == nil {
			out[i].UsableBytes, out[i].TotalBytes = free, d.Total()
		} else {
			out[i].Err = fmt.Errorf("%w: %w", logio.ErrStorage, err)
		}
		for _, h := range ps.In(d) {
			out[i].Sizes[h.ID()] = h.LocalBytes()
		}
	}
	at := func(d *Dir) *logio.LogDir { return &out[slices.Index(ps.dirs.all, d)] }
	ps.mu.RLock()
	// Halted replicas are in no list of open ones. Dirs knows where their files are.
	for id, a := range ps.haltedMoves {
		if d := ps.dirs.of(id); d != nil && ps.find(id) == nil {
			at(d).Sizes[id] = a.h.LocalBytes()
		}
	}
	ps.mu.RUnlock()
	for _, mv := range m.list() {
		d := ps.dirs.of(mv.id)
		if d == nil || d == mv.to {
			// There is nothing left to copy: the replica is in its new directory, or was removed.
			continue
		}
		to := at(mv.to)
		if to.Future == nil {
			to.Future = map[record.PartitionID]logio.FutureReplica{}
		}
		to.Future[mv.id] = m.progress(mv)
	}
	return out
}

// progress returns how much of a replica was copied, and how many records the copy lacks.
func (m *Moves) progress(mv *move) logio.FutureReplica {
	f, next := logio.FutureReplica{}, record.Offset(0)
	if c := mv.running.Load(); c != nil {
		f.Bytes, next = c.Copied()
	}
	if h, err := m.parts.Get(mv.id); err == nil {
		marks, _ := h.Marks()
		f.Lag = max(int64(marks.HighWatermark-max(next, marks.LocalLogStart)), 0)
	}
	return f
}

// move makes one move. The context ctx ends when the move is canceled, and broker when the broker
// shuts down; the next start continues the move in the latter case.
func (m *Moves) move(broker, ctx context.Context, mv *move) error {
	for m.parts.haltedMove(mv.id) != nil { // Sync has not finished the last move of this replica
		if err := loop.Sleep(broker, movePoll); err != nil {
			return err
		}
	}
	h, err := m.parts.Get(mv.id)
	if err != nil || h.on == mv.to || ctx.Err() != nil || !m.parts.claim(h) {
		// There is nothing to move, so the next start must not continue it either.
		if mv.noted != nil {
			err = errors.Join(err, mv.noted.Remove(mv.to.Disk))
			for _, o := range m.list() {
				if o.id == mv.id && o.to == mv.to {
					o.noted = nil // a later move to the same directory had the same file: run writes it again
				}
			}
		}
		return err
	}
	from, to := h.on.movable(), mv.to.movable()
	from.Groups = haltable{from.Groups, broker}
	steps := dirmove.New(dirmove.Config{
		Partition: h.Partition, Folder: h.folder, From: from, To: to, Broker: &moveBroker{m.parts, h, mv.to}, Reserve: moveReserve,
		Stopping: func() bool { return broker.Err() != nil },
	})
	mv.running.Store(steps)
	m.parts.cfg.Log.Info("moving a replica to another data directory", "partition", h.Name(), "from", h.on.Path, "to", mv.to.Path, "bytes", h.LocalBytes())
	for {
		again, done, err := steps.Step(ctx)
		if !done {
			// If the move is canceled, or the broker shuts down, the next step ends it.
			_ = loop.Sleep(ctx, again)
			continue
		}
		if broker.Err() != nil || errors.Is(err, dirmove.ErrUndecided) {
			return err
		}
		m.parts.moved(mv.id)
		if err == nil {
			m.parts.cfg.Log.Info("moved a replica to another data directory", "partition", h.Name(), "from", h.on.Path, "to", mv.to.Path)
		}
		return err
	}
}

// movable returns the directory as package dirmove uses it.
func (d *Dir) movable() dirmove.Dir {
	return dirmove.Dir{Path: d.Path, ID: d.ID, Disk: d.Disk, Groups: d.Host}
}

func movable(dirs []*Dir) []dirmove.Dir {
	out := make([]dirmove.Dir, len(dirs))
	for i, d := range dirs {
		out[i] = d.movable()
	}
	return out
}

// haltable runs the groups of the old directory. If its disk hangs, the broker can still shut down:
// the goroutine of the halt is left behind then.
type haltable struct {
	dirmove.Groups
	broker context.Context
}

// Halt implements dirmove.Groups.
func (g haltable) Halt(id record.PartitionID) (halted *multiraft.HaltedReplica, err error) {
	type result struct {
		halted *multiraft.HaltedReplica
		err    error
	}
	done := make(chan result, 1)
	go func() {
		halted, err := g.Groups.Halt(id)
		done <- result{halted, err}
	}()
	select {
	case r := <-done:
		return r.halted, r.err
	case <-g.broker.Done():
		return nil, g.broker.Err()
	}
}

// moveBroker implements dirmove.Broker for a replica of this broker.
type moveBroker struct {
	parts *Set
	h     *Replica
	to    *Dir
}

// Runs implements dirmove.Broker.
func (m *moveBroker) Runs() bool {
	now, err := m.parts.Get(m.h.ID())
	return err == nil && now == m.h
}

// TransferLeadership implements dirmove.Broker.
func (m *moveBroker) TransferLeadership() {
	if m.h.Leadership().Leading && m.parts.cfg.Network != nil {
		m.parts.TransferLeadership(m.h)
	}
}

// Unregister implements dirmove.Broker. From then on Sync does not open the replica.
func (m *moveBroker) Unregister() bool { return m.parts.unregister(m.h) }

// Register implements dirmove.Broker.
func (m *moveBroker) Register() { m.parts.registerAgain(m.h) }

// Halted implements dirmove.Broker.
func (m *moveBroker) Halted() { m.parts.stopUploads(m.h) }

// Reopen implements dirmove.Broker: Sync opens the replica.
func (m *moveBroker) Reopen(moved bool) {
	if moved {
		m.parts.dirs.move(m.h.ID(), m.to)
	}
	m.parts.reopen(m.h)
}

// haltedMove is a replica from its halt to the end of its move.
type haltedMove struct {
	h *Replica
	// openable: Sync may open the replica, in the directory that Dirs names. over: the move has
	// ended.
	openable, over bool
}

// haltedMove returns the replica of a partition if it was halted to move, else nil.
func (ps *Set) haltedMove(id record.PartitionID) *haltedMove {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	return ps.haltedMoves[id]
}

// claim reserves the partition for a move: until the move ends, Sync opens no other replica of it.
// The files of a new replica could be in the folder that this one is copied to. claim returns
// false if the replica was removed.
func (ps *Set) claim(h *Replica) bool {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	if now, err := ps.Get(h.ID()); err != nil || now != h {
		return false
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.copied = h.ID()
	return true
}

// unregister removes a replica from the register, so that nothing uses it and Sync does not open
// it again. It returns false if the replica was already removed.
func (ps *Set) unregister(h *Replica) bool {
	ps.syncing.Lock()
	defer ps.syncing.Unlock()
	if now, err := ps.Get(h.ID()); err != nil || now != h {
		return false
	}
	ps.put(h.ID(), nil)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.haltedMoves[h.ID()] = &haltedMove{h: h}
	return true
}

// registerAgain registers the replica again after a halt that failed.
func (ps *Set) registerAgain(h *Replica) {
	ps.put(h.ID(), h)
	ps.mu.Lock()
	delete(ps.haltedMoves, h.ID())
	ps.mu.Unlock()
	ps.syncAgain()
}

// stopUploads stops the uploads of a replica that was halted.
func (ps *Set) stopUploads(h *Replica) {
	if ps.cfg.Bucket != nil {
		ps.cfg.Bucket.Drop(h.ID())
	}
}

// reopen lets Sync open the replica again.
func (ps *Set) reopen(h *Replica) {
	ps.mu.Lock()
	ps.haltedMoves[h.ID()].openable = true
	ps.mu.Unlock()
	ps.syncAgain()
}

// moved ends the move of a replica.
func (ps *Set) moved(id record.PartitionID) {
	ps.mu.Lock()
	ps.copied = record.PartitionID{}
	if a := ps.haltedMoves[id]; a != nil {
		a.over = true
	}
	ps.mu.Unlock()
	ps.syncAgain()
}

// Again reports whether Sync has to run although the view has not changed, and forgets it.
func (ps *Set) Again() bool { return ps.again.Swap(false) }

// syncAgain makes Sync run again although the view has not changed.
func (ps *Set) syncAgain() {
	ps.again.Store(true)
	if ps.cfg.Look != nil {
		ps.cfg.Look()
	}
}

// settleMoves removes the moves that have ended from haltedMoves. If a replica was reassigned to
// another broker during its move, Sync has not opened it again; settleMoves deletes it. Only Sync
// calls it.
func (ps *Set) settleMoves(v *cluster.View) error {
	ps.mu.Lock()
	var over []*haltedMove
	for id, a := range ps.haltedMoves {
		if a.over {
			delete(ps.haltedMoves, id)
			if ps.find(id) == nil {
				over = append(over, a)
			}
		}
	}
	ps.mu.Unlock()
	var errs []error
	for _, a := range over {
		id := a.h.ID()
		if p := v.PartitionOf(id); p != nil {
			if r, ok := v.ReplicaOn(p, ps.cfg.Node); ok && r.ID == a.h.ReplicaID {
				continue
			}
		}
		// Another broker has it now, or the topic is deleted.
		if d := ps.dirs.of(id); d != nil {
			place := d.movable()
			errs = append(errs, place.Clear(id, a.h.folder))
			ps.dirs.move(id, nil)
		}
	}
	return errors.Join(errs...)
}
