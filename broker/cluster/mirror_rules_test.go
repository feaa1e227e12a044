package cluster

import (
	"errors"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

func TestOnlyACutOverMirrorAcceptsProducers(t *testing.T) {
	for state, want := range map[MirrorState]error{
		Mirroring: logio.ErrReadOnly, MirrorPaused: logio.ErrReadOnly, MirrorStopped: logio.ErrReadOnly, MirrorRollingBack: logio.ErrReadOnly,
		MirrorCuttingOver: logio.ErrNotEnoughReplicas, MirrorCutOver: nil,
	} {
		s, id := stateOf(emptyView()), record.TopicID{1}
		for _, cmd := range []Command{&SetLink{Link{Name: "old"}},
			&CreateMirror{CreateTopic{ID: id, Name: "t"}, Mirror{Topic: id, Link: "old", State: state}, 1}} {
			if _, err := s.Apply(s.v.applied+1, 1, RequestID{}, cmd); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.v.RefusesRecords(id); !errors.Is(err, want) || (s.v.CheckNotMirrored(id, "grow") == nil) != (want == nil) {
			t.Errorf("%s: %v, want %v", state, err, want)
		}
	}
}
