package replicas

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

func TestUserLimitFallsWithTheLastSpace(t *testing.T) {
	const total = 1024 << 30
	for free, want := range map[int64]int64{total: 0, 16 << 30: 0, 9 << 30: total / 16, 2 << 30: 1, 0: 1} {
		if got := userLimit(free, total); got != want {
			t.Errorf("with %d free bytes the limit is %d, want %d", free, got, want)
		}
	}
	if userLimit(0, 0) != 0 || userLimit(math.MaxInt64, math.MaxInt64) != 0 {
		t.Error("a disk of unknown size has a limit")
	}
}

// Neither many small users nor clients without a login change what a large user has.
func TestPartitionCountsForItsWritersByShare(t *testing.T) {
	var w recentWriters
	for i := range 100 {
		w.add("large", 60)
		w.add("", 30)
		w.add(fmt.Sprint("small", i), 10)
	}
	got := w.split(func() int64 { return 1000 })
	others := slices.DeleteFunc(slices.Clone(got), func(u writerBytes) bool { return u.bytes == 1 })
	if len(got) != writersMax || !slices.Equal(others, []writerBytes{{"large", 600}}) {
		t.Errorf("got %v", got)
	}
}

func TestCompactionLeavesTheLastSpace(t *testing.T) {
	for _, c := range []struct {
		free, original, copied int64 // the last space is from 60 to 20
		refused                bool
	}{{70, 100, 500, false}, {50, 100, 30, false}, {50, 100, 31, true}, {50, 5, 6, true}, {10, 100, 5, false}, {10, 4, 5, true}} {
		var s diskSpace
		s.look(time.Now(), c.free, 1000, false)
		if err := s.checkRewrite(c.original, c.copied); (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
