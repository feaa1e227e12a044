package move

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
)

// The steps of a cutover, and those of a rollback. The controller stores these names.
const (
	stepCatchUp    cluster.SwitchStep = "catch-up"
	stepBlock      cluster.SwitchStep = "block"
	stepDrain      cluster.SwitchStep = "drain"
	stepSeal       cluster.SwitchStep = "seal"
	stepCopyGroups cluster.SwitchStep = "copy-groups"
	stepAccept     cluster.SwitchStep = "accept"
	stepUndoBlock  cluster.SwitchStep = "undo-block"

	stepFreeze       cluster.SwitchStep = "freeze"
	stepCheck        cluster.SwitchStep = "check"
	stepUnblock      cluster.SwitchStep = "unblock"
	stepWrite        cluster.SwitchStep = "write"
	stepCommitGroups cluster.SwitchStep = "commit-groups"
	stepRelease      cluster.SwitchStep = "release"
	stepRestoreBlock cluster.SwitchStep = "restore-block"
)

var steps = map[cluster.SwitchStep]func(*Machine) error{
	stepCatchUp: (*Machine).catchUp, stepBlock: (*Machine).block, stepDrain: (*Machine).drain, stepSeal: (*Machine).seal,
	stepCopyGroups: (*Machine).copyGroups, stepAccept: (*Machine).accept, stepUndoBlock: (*Machine).undoBlock,

	stepFreeze: (*Machine).freeze, stepCheck: (*Machine).check, stepUnblock: (*Machine).unblock, stepWrite: (*Machine).writeBack,
	stepCommitGroups: (*Machine).commitGroups, stepRelease: (*Machine).release, stepRestoreBlock: (*Machine).restoreBlock,
}

const (
	// leaseTime is how long after a compare-and-swap a machine may begin a write to the source.
	leaseTime = 4 * time.Second
	// WriteTimeout limits a write to the source, with the time to connect.
	WriteTimeout = 6 * time.Second
	// settleTime adds the time for which a request may still wait in the network or in the source.
	settleTime = leaseTime + WriteTimeout + 5*time.Second
)

// ErrReplaced reports that another machine has taken the move over.
var ErrReplaced = errors.New("another process continues the move")

var errSuspended = errors.New("a restore, promote or recovery has suspended the move: check where the producers write, and repeat its command")

var errLeaseOver = errors.New("the lease for writes to the source has ended")

// Machine runs one cutover or rollback. Set Env, and call Step until no mirror has the move's id.
type Machine struct {
	Env

	mirrors []*cluster.Mirror // as in the current call of Step
	stored  cluster.Switch    // theirs

	attempt    int32 // 0 before the takeover
	leaseEnd   time.Time
	settled    time.Time   // until then, an earlier write may still arrive
	unsure     atomic.Bool // a write has failed, and may have an effect
	progressed atomic.Bool // a rollback has advanced since the last store
	sealedHere bool        // this machine has sealed the logs, so no producer has written to them
	step       stepState
}

// stepState is what a step remembers between calls. A crash may lose it.
type stepState struct {
	name    cluster.SwitchStep
	altered bool            // the step has changed the properties at the source, or the floors here
	sent    map[string]bool // the topics for which the source has answered that change
	refusal error           // among these answers
	// first, recent and still are earlier offsets: at the start of the step, about lagMax ago, and
	// at the last change of the source's ends.
	first, recent, still sample
	copiers              []*copier      // of the partitions that are not written yet
	commits              []func() error // of the groups that have not moved yet
}

// Step does the next piece of work. mirrors are all that have the move's id, from the newest view.
// After nil, call it again at once. An error says what the move waits for.
func (m *Machine) Step(mirrors []*cluster.Mirror) error {
	m.mirrors, m.stored = mirrors, *mirrors[0].Switch
	switch {
	case m.attempt != 0 && m.attempt != m.stored.Attempt:
		return ErrReplaced
	case m.stored.Suspended:
		return errSuspended
	case steps[m.stored.Step] == nil:
		return fmt.Errorf("this broker does not know the step %s: upgrade it", m.stored.Step)
	case m.attempt == 0 || m.unsure.Load():
		return m.takeOver()
	case m.Now().Before(m.settled):
		return errors.New("earlier requests may still reach the source")
	case m.step.name != m.stored.Step:
		m.step = stepState{name: m.stored.Step}
	}
	for _, mirror := range mirrors {
		if mirror.State == cluster.MirrorCuttingOver && mirror.Cause != "" && m.canUndo() {
			return m.undo(fmt.Errorf("topic %s has stopped", mirror.Name))
		}
	}
	err := steps[m.stored.Step](m)
	switch {
	case err == nil:
		return nil
	case m.canUndo() && Refused(err):
		return m.undo(err)
	case errors.Is(err, errLeaseOver) || m.progressed.Load():
		return m.advance(m.stored.Step, nil) // renews the lease and the deadline
	case m.canUndo() && m.late():
		return m.undo(fmt.Errorf("timed out: %w", err))
	}
	return err
}

func (m *Machine) late() bool { return m.Now().UnixMilli() > m.stored.DeadlineMs }

// takeOver fences all earlier attempts, and forgets what they have seen.
func (m *Machine) takeOver() error {
	if err := m.advance(m.stored.Step, func(next *cluster.Mirror) { next.Switch.Attempt++ }); err != nil {
		return err
	}
	if m.stored.Attempt > 0 && m.stored.Step != stepCatchUp && !m.stored.Force {
		m.settled = m.Now().Add(settleTime)
	}
	m.attempt, m.step = m.stored.Attempt+1, stepState{}
	m.unsure.Store(false)
	return nil
}

// advance stores a step, and renews the lease. change may be nil. The mirrors are then out of date,
// so a second store in one call of Step fails, also if the first one only seemed to fail.
func (m *Machine) advance(step cluster.SwitchStep, change func(next *cluster.Mirror)) error {
	began, all := m.Now(), make([]cluster.Mirror, len(m.mirrors))
	stored := m.stored
	stored.Step, stored.Sealed = step, step == stepSeal || step == stepCopyGroups || step == stepAccept
	if m.progressed.Swap(false) {
		stored.DeadlineMs = began.UnixMilli() + stored.TimeoutMs
	}
	for i, mirror := range m.mirrors {
		all[i] = *mirror
		if all[i].Switch = new(stored); change != nil {
			change(&all[i])
		}
	}
	if err := m.Host.Store(all); err != nil {
		return err
	}
	m.leaseEnd = began.Add(leaseTime)
	return nil
}

// write is the only way to change the source. It is safe for concurrent use.
func (m *Machine) write(request func() error) error {
	if !m.Now().Before(m.leaseEnd) {
		return errLeaseOver
	}
	err := request()
	if err != nil && !Refused(err) {
		m.unsure.Store(true)
	}
	return err
}

func (m *Machine) canUndo() bool {
	// A cluster that is restored at stepAccept can have records of producers.
	step := m.stored.Step
	return !m.stored.Force && step != stepUndoBlock && step != stepRestoreBlock && step != stepRelease && (step != stepAccept || m.sealedHere)
}

// undo stores the decision to give up.
func (m *Machine) undo(cause error) error {
	kind, step := "cutover", stepUndoBlock
	if m.mirrors[0].State == cluster.MirrorRollingBack {
		kind, step = "rollback", stepRestoreBlock
	}
	return m.advance(step, func(next *cluster.Mirror) {
		next.Undone = strings.ToValidUTF8(fmt.Sprintf("the %s failed at the step %s: %.500s", kind, m.stored.Step, cause), "?")
		if m.stored.Step == stepFreeze || m.stored.Step == stepCheck { // the source is unchanged
			next.State, next.Switch = cluster.MirrorCutOver, nil
		}
	})
}

// NeedsPlan reports whether a command for this mirror would allow new changes at the source.
func NeedsPlan(m *cluster.Mirror) bool {
	return m.Switch == nil || m.Switch.Suspended && m.Switch.Step != stepRelease && m.Switch.Step != stepUndoBlock
}

// Begin returns the mirrors to store, so that they move to a state: MirrorCutOver or Mirroring. It
// leaves out those that are there already. flags has a new id, the deadline and the flags. A move
// that is under way or suspended goes on with the new deadline, unless Force replaces it. all are
// the link's mirrors.
func Begin(named, all []*cluster.Mirror, to cluster.MirrorState, flags cluster.Switch) (changed []cluster.Mirror, _ error) {
	from, during, first := cluster.Mirroring, cluster.MirrorCuttingOver, stepCatchUp
	if to == cluster.Mirroring {
		from, during, first = cluster.MirrorCutOver, cluster.MirrorRollingBack, stepFreeze
	}
	isNamed, moving := map[string]bool{}, map[uint64]bool{}
	for _, m := range named {
		if isNamed[m.Name] = true; m.Switch != nil {
			moving[m.Switch.ID] = true
		}
		if m.Writer != nil {
			flags.Attempt = 1 // --force may have ended a rollback in the middle of a write
		}
	}
	for _, m := range all {
		if m.Switch != nil && moving[m.Switch.ID] && !isNamed[m.Name] {
			return nil, fmt.Errorf("topic %s is %s together with these topics: name it, too", m.Name, m.State)
		}
	}
	for _, m := range named {
		next := *m
		next.State, next.Switch, next.Cause, next.Undone = during, new(flags), "", ""
		accepting, forced := m.Switch != nil && m.Switch.Step == stepAccept, m.Switch != nil && m.Switch.Force
		switch {
		case m.State == to:
			continue
		case flags.Force && (m.State == cluster.MirrorRollingBack || accepting && forced):
			next.State, next.Switch = to, nil // Ends is final
		case flags.Force:
			next.Switch.Step, next.Switch.Sealed, next.Forced = stepSeal, true, true
			if !accepting && !forced {
				next.Ends = nil // those of an earlier move
			}
		case m.State == during && (flags.NoBlock != m.Switch.NoBlock || flags.QuietMs > m.Switch.QuietMs):
			return nil, fmt.Errorf("topic %s is %s with --no-block=%t --when-quiet %dms: repeat these flags, with --timeout 1ms to end that cutover",
				m.Name, m.State, m.Switch.NoBlock, m.Switch.QuietMs)
		case m.State == during:
			next = *m
			next.Switch = new(*m.Switch)
			next.Switch.DeadlineMs, next.Switch.TimeoutMs, next.Switch.Suspended = flags.DeadlineMs, flags.TimeoutMs, false
		case m.State != from:
			return nil, fmt.Errorf("topic %s is %s, and must be %s (see 'tidewater link describe %s')", m.Name, m.State, from, m.Link)
		case len(moving) > 0:
			return nil, fmt.Errorf("topic %s cannot join topics that are moving already: wait until they have moved", m.Name)
		default:
			next.Switch.Step = first
		}
		changed = append(changed, next)
	}
	return changed, nil
}
