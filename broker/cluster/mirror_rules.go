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
