package coordinator

import (
	"slices"
	"testing"
	"time"
)

type sleeper struct {
	name string
	Alarm
}

func stoppedClock() time.Time { return time.Time{} }

func TestAlarmsComeInOrderOnceEach(t *testing.T) {
	at := time.Unix(1000, 0)
	var s Alarms[*sleeper]
	a, b, c := &sleeper{name: "a"}, &sleeper{name: "b"}, &sleeper{name: "c"}
	s.Set(c, at.Add(time.Minute))
	s.Set(b, at.Add(time.Second))
	s.Set(a, at.Add(time.Second))
	s.Set(a, at.Add(time.Hour)) // it has one that comes first
	s.Set(c, at)
	var got []string
	for _, now := range []time.Time{at, at.Add(time.Second), at.Add(24 * time.Hour)} {
		for x := range s.Due(now, stoppedClock) {
			got = append(got, x.name)
		}
	}
	if want := []string{"c", "b", "a"}; !slices.Equal(got, want) {
		t.Errorf("woken: %v, want %v", got, want)
	}
	if next := s.Next(); !next.IsZero() {
		t.Errorf("nobody waits, and the next is due at %v", next)
	}
}

// An item leaves no entry behind when it is needed sooner than it thought.
func TestAlarmsAreBounded(t *testing.T) {
	now := time.Unix(1000, 0)
	var s Alarms[*sleeper]
	x := &sleeper{}
	for range 10_000 {
		s.Set(x, now.Add(24*time.Hour))
		s.Set(x, now.Add(time.Second))
		now = now.Add(time.Second)
		if len(slices.Collect(s.Due(now, stoppedClock))) != 1 {
			t.Fatal("it was not woken")
		}
	}
	if n := len(s.all); n > 0 {
		t.Errorf("one item has %d entries", n)
	}
}
