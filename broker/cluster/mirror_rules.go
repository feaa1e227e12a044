package cluster

import (
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// LinkState returns what the logs of a topic need to know about its link.
func (v *View) LinkState(id record.TopicID) logio.LinkState {
	t := v.topics[id]
	if t == nil || v.mirrors[id] == nil {
		return logio.LinkState{}
	}
	return logio.LinkState{Linked: true, Mirrored: v.Mirrored(id), Copying: v.Copying(id), ConfigVersion: t.ConfigVersion}
}

// refusesProducers returns the error that a producer gets, or nil. m may be nil.
func (m *Mirror) refusesProducers() error {
	switch {
	case m == nil || m.State == MirrorCutOver:
		return nil
	case m.State == MirrorCuttingOver:
		// All clients retry this error, so they can move here before the cutover ends.
		return fmt.Errorf("link %s is cutting the topic over; try again (reported as: %w)", m.Link, logio.ErrNotEnoughReplicas)
	}
	return fmt.Errorf("%w: it is a mirror topic (%s): produce to the source, or run 'tidewater link cutover %s %s'", logio.ErrReadOnly, m.State, m.Link, m.Name)
}

// CheckNotMirrored refuses what only a topic's own cluster may do. action completes "cannot".
func (v *View) CheckNotMirrored(id record.TopicID, action string) error {
	if m := v.mirrors[id]; v.Mirrored(id) {
		return fmt.Errorf("%w: %s is a mirror topic, and cannot %s before 'tidewater link cutover %s %[2]s'", ErrPolicy, m.Name, action, m.Link)
	}
	return nil
}

// checkMirrorsAgain refuses to begin a rollback of a topic that has what a mirror topic must not.
func (p planner) checkMirrorsAgain(next *Mirror) error {
	t := p.v.topics[next.Topic]
	if t == nil || p.v.Mirrored(t.ID) || next.State == MirrorCutOver {
		return nil
	}
	if s := p.settings(t); s.Policy.On() {
		return fmt.Errorf("%w: topic %s has a policy, which cannot check mirrored records: remove it first", ErrPolicy, t.Name)
	}
	if p.v.Mount(t.ID).ClosedAt > 0 {
		return fmt.Errorf("%w: topic %s is being unmounted: cancel that first", ErrPolicy, t.Name)
	}
	return nil
}
