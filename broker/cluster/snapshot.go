package cluster

import (
	"fmt"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer"
	"tidewater/internal/record"
)

// If a replica's log ends before the other logs begin, it gets the whole state in the form of
// Export. That is less than 30 MiB for 160,000 partitions that all move; a message has up to 40.
// The replica makes the new state durable next to the old one before Raft knows about it, and then
// replaces the old one in one step.

// Snapshot returns the present state, which is always at a committed entry.
func (s stateMachine) Snapshot(least record.Index) (multiraft.Snapshot, error) {
	m := s.machine
	if at := m.state.v.applied; m.failure != nil || at < least {
		return multiraft.Snapshot{}, fmt.Errorf("%w: the controller has applied %d, wanted is %d", multiraft.ErrNotYet, at, least)
	}
	v := m.view.Load()
	data, err := snapshotOf(v)
	if err != nil {
		return multiraft.Snapshot{}, err
	}
	return multiraft.Snapshot{Index: v.applied, Term: v.term, Data: data}, nil
}

// snapshotBytesMax is the largest state that fits into a message between brokers. A larger one
// would be ignored.
const snapshotBytesMax = peer.FrameBytesMaxDefault - 2<<20

// snapshotOf returns the state for a message, or an error if it is too large.
func snapshotOf(v *View) ([]byte, error) {
	data := v.EncodeWithSecrets()
	if len(data) > snapshotBytesMax {
		return nil, fmt.Errorf("make controller snapshot: state of %d bytes, a message carries %d: %d topics are too many, or their properties too long",
			len(data), snapshotBytesMax, len(v.topics))
	}
	return data, nil
}

// Install decodes a state and writes it next to the present one.
func (s stateMachine) Install(snap multiraft.Snapshot, done func(error)) {
	s.background.Go(func() { done(s.install(snap)) })
}

func (m *machine) install(snap multiraft.Snapshot) error {
	v, err := DecodeView(snap.Data)
	if err != nil {
		return fmt.Errorf("read controller snapshot at Index %d: %w", snap.Index, err)
	}
	if err := v.works(); err != nil {
		return err
	}
	if v.applied != snap.Index {
		return fmt.Errorf("%w: controller snapshot at Index %d holds the state at %d", ErrFormat, snap.Index, v.applied)
	}
	if err := m.store.stage(snap.Data); err != nil {
		return err
	}
	m.installed.Store(v)
	return nil
}

// Restore replaces this replica's state by the installed one.
func (s stateMachine) Restore(snap multiraft.Snapshot) (mark []byte) {
	m := s.machine
	v := m.installed.Swap(nil)
	if v == nil || v.applied != snap.Index {
		m.fail(fmt.Errorf("%w: raft took a snapshot at Index %d that was not installed", ErrFormat, snap.Index))
		return nil
	}
	m.written.Add(int64(len(snap.Data)))
	if v.applied > m.state.v.applied {
		m.state = stateOf(*v)
		if err := m.store.replace(m.state.View()); err != nil {
			m.fail(err)
			return nil
		}
	}
	m.entries = nil
	m.applied.Store(&entryID{m.state.v.applied, m.state.v.term})
	m.publish()
	m.abandon(func(p entryID) bool { return p.index <= m.state.v.applied }, ErrUnknownOutcome)
	m.told.Store(uint64(m.state.v.applied))
	m.tellChange()
	return nil
}

// Restored has nothing to do: Restore has removed the old state already. If the new state is ahead
// of the log, it skips the entries that it has.
func (stateMachine) Restored() {}

// Abandon is called if the log caught up without the snapshot.
func (s stateMachine) Abandon() { s.installed.Store(nil) }

var _ multiraft.StateMachine = stateMachine{}
