package sim

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// Brokers with two data directories move replicas between them, using package dirmove. A move may
// be canceled, or interrupted by a crash at any call to either disk.

// mover moves the replicas of one process, one at a time.
type mover struct {
	process *process
	now     *activeMove          // the move in progress, or nil
	again   []record.PartitionID // replicas whose interrupted moves must be repeated
}

// activeMove is a replica move in progress. It implements dirmove.Broker.
type activeMove struct {
	*dirmove.Move
	process *process
	log     *hostedReplica
	from    *dir
	to      int
	ctx     context.Context // ends when the move is canceled
	cancel  context.CancelFunc
	next    time.Time // earliest time of the next step
}

// movable returns the data directories in the form that package dirmove uses.
func (ds *dirs) movable() []dirmove.Dir {
	var out []dirmove.Dir
	for _, d := range ds.all {
		out = append(out, dirmove.Dir{Path: fmt.Sprint("directory ", d.id[0]), ID: d.id, Disk: d.disk, Groups: blocking{d}})
	}
	return out
}

// recover cleans up after moves that a crash interrupted, and queues those that must be repeated.
func (r *mover) recover(moves []dirmove.InterruptedMove) error {
	dirs := r.process.dirs.movable()
	for i := range dirs {
		if err := dirs[i].Sweep(); err != nil {
			return err
		}
	}
	for i := range moves {
		r.process.w.stats.MovesCutOff++
		if moves[i].Resume {
			r.again = append(r.again, moves[i].ID)
		}
		if err := moves[i].End(dirs); err != nil {
			return err
		}
	}
	return nil
}

// turn starts a move, or runs the next step of the current one.
func (r *mover) turn() error {
	proc, w := r.process, r.process.w
	m := r.now
	if m == nil {
		if m = r.next(); m == nil {
			return nil
		}
		w.say("broker %d moves partition %d to directory %d", proc.node.id, m.log.model.slot, m.to)
		r.now = m
	}
	if m.next.After(w.now) {
		return nil
	}
	if w.rng.IntN(30) == 0 {
		m.cancel()
	}
	pause, done, err := m.Step(m.ctx)
	m.next = w.now.Add(pause)
	if !done {
		return nil
	}
	r.now = nil
	m.cancel()
	w.say("broker %d moved partition %d: %v", proc.node.id, m.log.model.slot, err)
	switch {
	case err == nil:
		w.stats.Moves++
	case errors.Is(err, context.Canceled):
		w.stats.MovesCanceled++
		return nil
	case errors.Is(err, dirmove.ErrUndecided):
		proc.end("a move is undecided")
	}
	return err
}

// next returns a new move, or nil. Interrupted moves come first; otherwise it sometimes picks a
// random replica.
func (r *mover) next() *activeMove {
	proc, w := r.process, r.process.w
	var p *hostedReplica
	switch {
	case len(r.again) > 0:
		p = proc.parts[w.model(r.again[0]).slot]
		r.again = r.again[1:]
	case w.closing || w.rng.IntN(3) > 0:
		return nil
	default:
		p = proc.parts[w.rng.IntN(len(proc.parts))]
	}
	if proc.missing {
		return nil
	}
	from, dirs := proc.dirs.at[p.ID()], proc.dirs.movable()
	m := &activeMove{process: proc, log: p, from: proc.dirs.all[from], to: 1 - from}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.Move = dirmove.New(dirmove.Config{
		Partition: p.Partition, Folder: proc.folder(p.ID()), From: dirs[from], To: dirs[m.to], Broker: m,
		Stopping: func() bool { return proc.sick }, Fault: w.cfg.Moves,
	})
	return m
}

// left describes an unfinished move or something that a move left behind, or returns "".
func (r *mover) left() string {
	proc := r.process
	if r.now != nil || len(r.again) > 0 {
		return fmt.Sprintf("broker %d is still moving replicas", proc.node.id)
	}
	for i, d := range proc.dirs.all {
		if ids := d.raft.Unstarted(); len(ids) > 0 {
			return fmt.Sprintf("the journal in directory %d of broker %d has replicas that do not run: %v", i, proc.node.id, ids)
		}
		if files, _ := d.disk.List(datadir.ArrivalsDir); len(files) > 0 {
			return fmt.Sprintf("directory %d of broker %d still has arrival files: %v", i, proc.node.id, files)
		}
		folders, _ := d.disk.List(datadir.PartitionsDir)
		for _, p := range proc.parts {
			if proc.dirs.at[p.ID()] != i && slices.Contains(folders, path.Base(proc.folder(p.ID()))) {
				return fmt.Sprintf("directory %d of broker %d has files of partition %d, whose replica is in the other directory",
					i, proc.node.id, p.model.slot)
			}
		}
	}
	return ""
}

// Runs implements dirmove.Broker.
func (m *activeMove) Runs() bool { return true }

// transferWait is how long a move waits for a leadership transfer.
const transferWait = time.Second

// TransferLeadership implements dirmove.Broker.
func (m *activeMove) TransferLeadership() {
	proc, p := m.process, m.log
	if proc.node.c.alone() || !p.Leadership().Leading {
		return
	}
	_ = m.from.raft.Do(p.ID(), func(g *multiraft.Group) { // if busy, the halt fails and is retried
		for _, to := range g.Members() {
			if to.Voter && to.Active && !to.Copying && to.Replica != proc.node.replica(p.ID()) {
				g.Transfer(to.Replica, nil)
				return
			}
		}
	})
	proc.stepSoon()
	proc.w.during(proc, proc.w.now.Add(transferWait), func() bool { return !p.Leadership().Leading })
}

// Unregister implements dirmove.Broker. Clients have to wait until the partition is open again.
func (m *activeMove) Unregister() bool {
	m.log.ready = false
	return true
}

// Register implements dirmove.Broker.
func (m *activeMove) Register() {}

// Halted implements dirmove.Broker.
func (m *activeMove) Halted() { m.process.tier.set.Remove(m.log.ID()) }

// Reopen implements dirmove.Broker.
func (m *activeMove) Reopen(moved bool) {
	proc, id := m.process, m.log.ID()
	if moved {
		proc.dirs.at[id] = m.to
	}
	_, err := proc.openPartition(id, func(p *partition.Partition) { m.log.Partition = p })
	if err != nil {
		if !errors.Is(err, disk.ErrFull) {
			proc.w.violate(sane, "open a replica after its move: %v", err)
		}
		proc.end("a replica is not open")
		return
	}
	if proc.tier.ends.Tails() != nil && m.log.model.topic.tiered {
		proc.archive(m.log)
	}
	proc.stepSoon()
}

// blocking implements dirmove.Groups with blocking calls, like multiraft.Host. Each call runs other
// events until its result is durable.
type blocking struct{ d *dir }

// Halt implements dirmove.Groups.
func (b blocking) Halt(id record.PartitionID) (halted *multiraft.HaltedReplica, err error) {
	err = b.wait(func(done func(error)) {
		b.d.raft.Halt(id, func(h *multiraft.HaltedReplica, err error) {
			halted = h
			done(err)
		})
	})
	return halted, err
}

// Adopt implements dirmove.Groups.
func (b blocking) Adopt(h *multiraft.HaltedReplica) error {
	return b.wait(func(done func(error)) { b.d.raft.Adopt(h, done) })
}

// Forget implements dirmove.Groups.
func (b blocking) Forget(id record.PartitionID) error {
	return b.wait(func(done func(error)) { b.d.raft.Forget(id, done) })
}

// waitsMax limits the wait for one call, in units of waitMax. Only a broken journal takes that
// long.
const waitsMax = 20

func (b blocking) wait(call func(done func(error))) error {
	proc := b.d.process
	answered, err := false, error(nil)
	call(func(e error) { answered, err = true, e })
	for n := 0; !answered && n < waitsMax; n++ {
		if proc.stepToRest(); !answered {
			proc.w.during(proc, proc.w.now.Add(waitMax), func() bool { return answered })
		}
	}
	if !answered {
		proc.end("a journal does not answer")
		return errStuck
	}
	return err
}
