package replicas

import (
	"strings"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
)

// Shows what a disk's free space means: nearly full is reported before it is full, and a disk
// that was full has leaders again only after a minute with space.
func TestSpaceOfDisk(t *testing.T) {
	const total = 100 << 30
	now := time.Unix(1_000_000, 0)
	var s diskSpace
	for _, step := range []struct {
		after   time.Duration
		freeGiB float64
		journal bool
		refused bool // a write was
		want    cluster.Space
		says    string
	}{
		{0, 50, false, false, cluster.SpaceEnough, ""},
		{time.Second, 9, false, false, cluster.SpaceEnough, "is nearly full: 9216 of 102400 MiB are free"},
		{time.Second, 1, false, false, cluster.SpaceFull, "is full"},
		{time.Second, 2.5, false, false, cluster.SpaceFull, "is full"}, // hovers around the bound
		{4 * time.Second, 20, false, false, cluster.SpaceRegained, ""},
		{50 * time.Second, 20, false, false, cluster.SpaceRegained, ""},
		{10 * time.Second, 20, false, false, cluster.SpaceEnough, ""},
		{time.Second, 20, true, false, cluster.SpaceEnough, ""}, // segments are slow, there is space
		{time.Second, 20, false, true, cluster.SpaceFull, "is full"},
		{time.Minute, 20, false, false, cluster.SpaceEnough, ""},
	} {
		now = now.Add(step.after)
		if s.look(now, int64(step.freeGiB*(1<<30)), total, step.journal); step.refused {
			s.refused(now)
		}
		if got, says := s.state(now), s.problem(now); got != step.want || !strings.HasPrefix(says, step.says) || step.says == "" && says != "" {
			t.Errorf("%v GiB free at %v: %v, %q; want %+v", step.freeGiB, now.Unix(), got, says, step)
		}
	}
	// On a small disk the journal finds no space for its next file long before the bound.
	small := diskSpace{}
	small.look(now, journal.FileBytesDefault/2, 700<<20, true)
	if got := small.state(now); got != cluster.SpaceFull {
		t.Errorf("a journal without space for a file: %v", got)
	}
}
