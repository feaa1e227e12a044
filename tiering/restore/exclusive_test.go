package restore_test

import (
	"errors"
	"iter"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// stepped is a restore of incarnation 1 that waits before each call to the store.
type stepped struct {
	next func() (struct{}, bool)
	done bool
	plan *restore.Plan
	err  error
}

func newStepped(t *testing.T, store objstore.Store, l manifest.Layout, writer string) *stepped {
	s := &stepped{}
	s.next, _ = iter.Pull(func(yield func(struct{}) bool) {
		s.plan, s.err = restore.Run(t.Context(), restore.Config{
			Store:     &objstore.Fault{Store: store, Before: func(objstore.Call) { yield(struct{}{}) }},
			ClusterID: l.ClusterID, Source: 1, Replaces: 1, Writer: writer, Now: time.Now,
			Topics: func([]byte) ([]restore.Topic, error) { return nil, nil },
		})
	})
	return s
}

// step runs up to that many calls, and all if it is negative.
func (s *stepped) step(calls int) {
	for ; calls != 0 && !s.done; calls-- {
		_, more := s.next()
		s.done = !more
	}
}

// race lets two restores take turns, for that many calls each, and then lets both end. It returns
// the first turn in which a restore has ended, or len(turns).
func race(t *testing.T, dead bool, turns [3]int) (ended int) {
	store := objstore.NewMem(time.Now)
	l, err := manifest.TakeIncarnation(t.Context(), store, manifest.Layout{ClusterID: [16]byte{1}}, 0, manifest.ReasonCreate, "first")
	must(t, err)
	m := manifest.Metadata{Header: l.Header(), Number: 1}
	must(t, store.Put(t.Context(), l.Metadata(1), m.AppendTo(nil)))
	if dead {
		_, err = manifest.TakeIncarnation(t.Context(), store, l, 1, manifest.ReasonRestore, "dead")
		must(t, err)
	}
	both := [2]*stepped{newStepped(t, store, l, "a"), newStepped(t, store, l, "b")}
	ended = len(turns)
	for i, calls := range turns {
		if both[i%2].step(calls); both[i%2].done {
			ended = min(ended, i)
		}
	}
	both[1].step(-1)
	both[0].step(-1)
	winner, loser := both[0], both[1]
	if winner.err != nil {
		winner, loser = loser, winner
	}
	if winner.err != nil || !errors.Is(loser.err, restore.ErrOtherSource) {
		t.Fatalf("turns %v: the restores end with %v and %v", turns, winner.err, loser.err)
	}
	if err := manifest.CheckRoot(t.Context(), store, winner.plan.Layout); err != nil {
		t.Fatalf("turns %v: the restore that has succeeded: %v", turns, err)
	}
	return ended
}

// Of two restores that name the same incarnation, exactly one succeeds, and the other never fences
// it. The test tries each order of their calls with up to four changes between the two.
func TestOneOfTwoRestoresSucceeds(t *testing.T) {
	for _, dead := range []bool{false, true} { // an earlier restore has died
		races := 0
		for turns := [3]int{1, 1, 1}; ; races++ {
			ended := race(t, dead, turns)
			if ended == 0 {
				break
			}
			// Count like an odometer: a turn in which a restore has ended cannot get longer.
			turns[ended-1]++
			for i := ended; i < len(turns); i++ {
				turns[i] = 1
			}
		}
		t.Logf("%d orders", races)
	}
}
