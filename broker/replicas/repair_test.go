package replicas

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

const scrubbedPartitions, scrubbedSegments = 3, 3

// scrubbedDisk has scrubbedPartitions replicas of scrubbedSegments sealed segments each.
type scrubbedDisk struct {
	set  *Set
	read sync.Map // the names of segment files
}

func newScrubbedDisk(t *testing.T) *scrubbedDisk {
	s := &scrubbedDisk{set: &Set{cfg: Config{Log: slog.New(slog.DiscardHandler)}}}
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(1 << 30), disk.NewMem(1 << 30)}, func(c disk.Call) {
		if strings.HasSuffix(c.Name, ".segment") {
			s.read.Store(c.Name, true)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for n := range int32(scrubbedPartitions) {
		id := record.PartitionID{Topic: record.TopicID{8}, Partition: n}
		if err := w.startIn(w.h.on, id, fmt.Sprint(movedFolder, n)); err != nil {
			t.Fatal(err)
		}
		s.set.byID.Store(id, w.h)
		w.acked = nil
		for range scrubbedSegments {
			w.more(2)
			if err := w.h.WriteSegments(t.Context(), true); err != nil {
				t.Fatal(err)
			}
		}
	}
	return s
}

// step runs one step of a scrub, and adds the segments that it reads to a set.
func (s *scrubbedDisk) step(t *testing.T, r *repairer, bytesMax int64, now time.Time, read map[any]bool) {
	s.read.Clear()
	r.scrub(t.Context(), bytesMax, now)
	for name := range s.read.Range {
		read[name] = true
	}
}

// Wherever the first round begins, it reads every segment. The next one follows a day later.
func TestScrubReadsAllSegmentsEachDay(t *testing.T) {
	const all = scrubbedPartitions * scrubbedSegments
	s, start := newScrubbedDisk(t), time.Now()
	for range 20 {
		r := &repairer{ps: s.set}
		for _, c := range []struct {
			after time.Duration
			want  int
		}{{0, all}, {scrubRoundEvery - time.Second, 0}, {scrubRoundEvery, all}, {scrubRoundEvery + time.Hour, 0}, {2 * scrubRoundEvery, all}} {
			read := map[any]bool{}
			for range 4 * all {
				s.step(t, r, 1000, start.Add(c.after), read)
			}
			if len(read) != c.want {
				t.Fatalf("after %v the scrub reads %v, want %d segments", c.after, read, c.want)
			}
		}
	}
}

// A broker that reads only one segment in each life still gets to all of them.
func TestScrubReachesAllSegmentsAlthoughTheBrokerIsOftenStarted(t *testing.T) {
	s, read := newScrubbedDisk(t), map[any]bool{}
	for range 500 { // chance misses a segment in one of 10^24 runs
		s.step(t, &repairer{ps: s.set}, 1, time.Now(), read)
		// A restart also resets the cursor of each partition, as the end of its log does.
		for _, h := range s.set.All() {
			if _, end, err := h.Scrub(t.Context(), 1<<30); err != nil || !end {
				t.Fatal(end, err)
			}
		}
	}
	if len(read) != scrubbedPartitions*scrubbedSegments {
		t.Errorf("the scrub has read only %v", read)
	}
}
