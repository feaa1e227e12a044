package dirmove

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

const (
	// A replica is halted when at most remainingMax bytes are left to copy. After roundsMax rounds a
	// busy one is halted with more, and stands still for longer.
	remainingMax = 4 << 20
	roundsMax    = 8
	// haltAgain is the first pause before another try to halt a replica, and haltAgainMax the longest:
	// clients notice each try.
	haltAgain    = 200 * time.Millisecond
	haltAgainMax = 10 * time.Second
	// filesPoll is the pause before another look whether a job still uses the replica's files.
	filesPoll = 10 * time.Millisecond
)

var (
	// ErrUndecided: the disk failed while the arrival was replaced, so it is unknown which of the two
	// is on disk. Only a start can find out. Until then the replica must not run in either directory.
	ErrUndecided = errors.New("a disk failed while a replica moved between two data directories; " +
		"the broker stops, and its next start decides which directory has the replica")
	// ErrRemoved: the replica was removed from the broker during the move.
	ErrRemoved = errors.New("the replica was removed from this broker")
)

// Dir is a data directory as a move uses it.
type Dir struct {
	Path string
	ID   datadir.DiskID
	Disk disk.FS
	// Groups are the Raft groups over the directory's journal. Recover does not use them.
	Groups Groups
}

// Groups runs the Raft groups of one data directory. Each call returns when its result is durable.
// See multiraft.Host.
type Groups interface {
	Halt(record.PartitionID) (*multiraft.HaltedReplica, error)
	Adopt(*multiraft.HaltedReplica) error
	Forget(record.PartitionID) error
}

// Broker runs the replica that moves, and decides who uses it.
type Broker interface {
	// Runs reports whether the broker still has this replica.
	Runs() bool
	// TransferLeadership makes another broker the leader, if one can lead. It may fail without a
	// notice: the halt fails then.
	TransferLeadership()
	// Unregister ends all use of the replica. It returns false if the replica was removed.
	Unregister() bool
	// Register undoes Unregister, if the replica was not halted.
	Register()
	// Halted tells the broker that the replica has stopped for good. Its files change no more.
	Halted()
	// Reopen lets the broker open the halted replica again: in the target directory if moved, else
	// in the old one.
	Reopen(moved bool)
}

// Config describes one move.
type Config struct {
	Partition *partition.Partition
	Folder    string // of the partition, the same in both directories
	From, To  Dir
	Broker    Broker
	// Reserve is how many bytes must stay free on the target disk.
	Reserve int64
	// Stopping reports whether the broker shuts down. Then the move leaves everything as it is, and
	// the next start continues it.
	Stopping func() bool
	// Fault is planted by tests. The zero value is correct.
	Fault Fault
}

// Fault is a planted error, by which tests of the simulation show that they would catch it.
type Fault struct {
	// DecideFirst says "complete" before the new directory has all of the replica.
	DecideFirst bool
	// ForgetFirst deletes the replica in the old journal before it is in the new one.
	ForgetFirst bool
	// KeepCopy leaves the copy of a canceled move in the new directory.
	KeepCopy bool
}

// Move is one move of one replica. Step has one caller at a time; Copied may be called at any time.
type Move struct {
	cfg     Config
	arrival IntentFile
	copy    *partition.DirCopy
	stage   stage
	rounds  int           // of copying
	again   time.Duration // the next pause after a halt that failed
	err     error         // why the replica does not move
}

// stage is what the next Step does.
type stage int

const (
	preparing stage = iota
	copying
	switching
	deleting
)

// New returns a move that has not begun.
func New(cfg Config) *Move {
	return &Move{cfg: cfg, arrival: NewIntentFile(cfg.Partition.ID(), cfg.Folder, cfg.From.ID), copy: cfg.Partition.CopyTo(cfg.To.Disk), again: haltAgain}
}

// Copied returns how many bytes of segments were copied, and up to which offset.
func (m *Move) Copied() (bytes int64, next record.Offset) { return m.copy.Copied() }

// Step makes the next step of the move. Call it again after pause, until done is true. Then err
// says why the replica has not moved, or what could not be deleted.
//
// If ctx ends, the move is canceled, unless the new directory already counts.
func (m *Move) Step(ctx context.Context) (pause time.Duration, done bool, err error) {
	if m.cfg.Stopping() {
		return 0, true, context.Canceled
	}
	next := m.stage + 1
	switch m.stage {
	case preparing:
		err = m.prepare()
	case copying:
		var more bool
		if more, err = m.copyMost(ctx); more {
			next = copying
		}
	case switching:
		var halted bool
		halted, pause, err = m.tryHalt(ctx)
		if !halted && err == nil {
			next = switching
		}
	case deleting:
		// The arrival says which directory has lost the replica.
		return 0, true, errors.Join(m.err, m.delete())
	}
	if errors.Is(err, ErrUndecided) || m.cfg.Stopping() {
		// Leave everything as it is, and do not open the replica. The next start decides where it is.
		return 0, true, errors.Join(err, context.Cause(ctx))
	}
	if m.stage = next; err != nil {
		m.stage, m.err = deleting, err
	}
	return pause, false, nil
}

// prepare clears the target directory and writes the arrival.
func (m *Move) prepare() error {
	to, id := &m.cfg.To, m.cfg.Partition.ID()
	// A full disk would stop the writes of all replicas there.
	if free, err := to.Disk.Free(); err == nil {
		if need := m.cfg.Partition.LocalBytes() + m.cfg.Reserve; free < need {
			return fmt.Errorf("%w: the target directory has %d bytes free, the move needs %d", disk.ErrFull, free, need)
		}
	}
	// An earlier move may have brought the replica from the target to where it is now, and its
	// arrival may still be there. Two arrivals in opposite directions would contradict each other
	// at a start.
	if err := m.arrival.Remove(m.cfg.From.Disk); err != nil {
		return err
	}
	// Files and journal entries in the target are left over from an earlier try.
	if err := to.Clear(id, m.cfg.Folder); err != nil {
		return err
	}
	return m.arrival.Write(to.Disk)
}

// copyMost copies while the replica serves clients. It returns true if much is left.
func (m *Move) copyMost(ctx context.Context) (more bool, err error) {
	if err := m.copy.Advance(ctx); err != nil {
		return false, err
	}
	if m.rounds++; m.rounds < roundsMax && m.copy.Remaining() > remainingMax {
		return true, nil
	}
	// Seal the last segment. That writes a producer snapshot, so the replica need not read the
	// segment when it is opened. If the old disk is full, continue without: that is why many replicas
	// are moved.
	if err := m.cfg.Partition.WriteSegments(ctx, true); err != nil && !errors.Is(err, disk.ErrFull) {
		return false, err
	}
	return false, m.copy.Advance(ctx)
}

// tryHalt halts the replica and moves the rest. If it returns false without an error, nothing has
// changed: try again after pause.
//
// The order matters. First no job may use the files any more, or they would change during the last
// copy. Then another broker takes the lead, since a leader that has followers cannot be halted.
// Only then the partition leaves the register, so that clients get errors for as short as possible.
func (m *Move) tryHalt(ctx context.Context) (halted bool, pause time.Duration, err error) {
	p, b := m.cfg.Partition, m.cfg.Broker
	// If the move was canceled, do not halt the replica for nothing: clients notice that.
	if err := ctx.Err(); err != nil {
		return false, 0, err
	}
	if !p.StopJobs() {
		// StopJobs never succeeds for a removed partition, so do not try again.
		if !b.Runs() {
			return false, 0, ErrRemoved
		}
		return false, filesPoll, nil
	}
	b.TransferLeadership()
	if !b.Unregister() {
		// The replica was removed after StopJobs.
		return false, 0, errors.Join(ErrRemoved, p.ResumeJobs())
	}
	was, err := m.cfg.From.Groups.Halt(p.ID())
	if m.cfg.Stopping() {
		// The halt may still take effect, so the replica must not be used.
		return false, 0, err
	}
	if err != nil {
		// For example, this replica still leads, or the journal is full. Serve clients again, and
		// try later.
		b.Register()
		pause, m.again = m.again, min(2*m.again, haltAgainMax)
		if err := p.ResumeJobs(); err != nil && !b.Runs() {
			return false, 0, errors.Join(ErrRemoved, err)
		}
		return false, pause, nil
	}
	// The group has stopped. From here on the replica has to be opened again, in one directory or
	// the other.
	b.Halted()
	if err = m.switchDir(ctx, was); !errors.Is(err, ErrUndecided) {
		b.Reopen(m.arrival.complete())
	}
	return true, 0, err
}

// switchDir moves the rest of a halted replica to the other directory. If it returns nil, the
// replica is there. After ErrUndecided its place is unknown. After all other errors it is where it
// was.
func (m *Move) switchDir(ctx context.Context, halted *multiraft.HaltedReplica) error {
	// Close the partition: its files do not change any more.
	if err := m.cfg.Partition.CloseForMove(); err != nil {
		return err
	}
	if m.cfg.Fault.DecideFirst {
		if err := m.decide(halted); err != nil {
			return err
		}
	}
	// Copy what Advance has not copied.
	if err := m.copy.Finish(ctx, halted.Mark); err != nil {
		return err
	}
	if m.cfg.Fault.ForgetFirst {
		if err := m.cfg.From.forget(halted.ID); err != nil {
			return err
		}
	}
	// Now both journals have the replica. The arrival still says that the old one counts.
	if err := m.cfg.To.Groups.Adopt(halted); err != nil {
		return err
	}
	return m.decide(halted)
}

// decide replaces the arrival by one that says "complete".
func (m *Move) decide(halted *multiraft.HaltedReplica) error {
	complete, source := m.arrival, sourceStateOf(&halted.Group)
	complete.Source = &source
	// Write the new arrival under another name first. If that fails, nothing has changed.
	if err := complete.prepare(m.cfg.To.Disk); err != nil {
		return err
	}
	// This rename is the decision.
	if err := complete.publish(m.cfg.To.Disk); err != nil {
		return fmt.Errorf("%w: %w", ErrUndecided, err)
	}
	m.arrival = complete
	return nil
}

// delete removes the replica from the directory that has lost it, and then the arrival.
func (m *Move) delete() error {
	loser := &m.cfg.To
	if m.arrival.complete() {
		loser = &m.cfg.From
	} else if m.cfg.Fault.KeepCopy {
		loser = nil
	}
	return m.arrival.end(m.cfg.Partition.ID(), &m.cfg.To, loser)
}
