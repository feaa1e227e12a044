package replicas

import (
	"testing"
	"time"
)

func TestCopiesLeaveTheLastSpace(t *testing.T) {
	for _, c := range []struct {
		free, replaced int64 // the last space begins at 260, and all copies leave 145
		refused, fits  bool
	}{{300, 0, true, true}, {250, 0, true, false}, {250, 0, false, true}, {140, 0, false, false}, {140, 500, true, true}, {25, 500, true, false}} {
		var s diskSpace
		s.look(time.Now(), c.free, 1000, false)
		s.owe(200)
		if s.fitsCopy(c.refused, false, c.replaced, 10) != c.fits {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

func TestNeededCopyDoesNotPause(t *testing.T) {
	const down = 9
	for _, c := range []struct {
		nodes, adding []int32
		pauses        bool
	}{
		{[]int32{1, 2, 3}, nil, true}, {[]int32{1, 2}, nil, false}, {[]int32{1, 2, down}, nil, false},
		{[]int32{1, 2, 3, 4, down}, nil, false}, {[]int32{1, 2, 3}, []int32{3}, false}, {[]int32{1, 2}, []int32{1}, true},
	} {
		if othersSuffice(1, c.nodes, c.adding, func(node int32) bool { return node != down }) != c.pauses {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

func TestStartingBrokerCopiesForRefusedUsersAndLeavesRoom(t *testing.T) {
	for free, fits := range map[int64]bool{250: true, 160: false} {
		var s diskSpace
		s.look(time.Now(), free, 1000, false)
		s.owe(200)
		if s.fitsCopy(true, true, 0, 10) != fits || !s.fitsCopy(false, true, 0, 10) {
			t.Errorf("with %d bytes free: got the opposite", free)
		}
	}
}
