package replicas

import (
	"testing"
	"testing/synctest"
	"time"
)

// Eight partitions with three replicas each get the same number of bytes all the
// time. Were they written at the same moments, everybody would stand at once.
func TestPartitionsThatFillAlikeAreWrittenOneAfterAnother(t *testing.T) {
	const perRound = 64 << 10
	all := make([]writeCandidate, 24)
	for i := range all {
		all[i].Replica = &Replica{number: int32(i / 3), ReplicaID: uint64(1 + i%3)}
	}
	var written, most int64
	const rounds = 1000
	for round := range int64(rounds) {
		now := int64(0)
		for i := range all {
			w := &all[i]
			if w.bytes += perRound; w.bytes < w.enough() {
				continue
			}
			now++
			written += w.bytes
			w.bytes, w.sinceMs = 0, (round+1)*segmentsEvery.Milliseconds()
		}
		most = max(most, now)
	}
	if most > int64(len(all)/2) {
		t.Errorf("%d of %d replicas were written in one round", most, len(all))
	}
	if n := written / perRound; n < rounds*24*9/10 {
		t.Errorf("%d of %d pieces were written", n, rounds*24)
	}
}

// Many partitions with less than a chunk each fill the memory that may wait for
// segments, and one slow partition the journal. Nobody would write them for
// chunkAge, and produce would be refused that long.
func TestLittleIsWrittenBeforeProduceIsRefused(t *testing.T) {
	const limit = 192 << 20
	const from = 128 << 20
	for _, c := range []struct {
		pending, uncommitted int64
		full                 bool
		want                 int64
	}{
		{0, 0, false, 0}, {from, 0, false, 0}, {from + 8, 0, false, 8 + from/8}, {0, 0, true, 0}, {9, 0, true, 9},
		// Half of the room is uncommitted: the rest is written from half as much on.
		{from/2 + from*3/4, from * 3 / 4, false, 0}, {from/2 + from*3/4 + 8, from * 3 / 4, false, 8 + from/2/8}, {9, 5, true, 4},
	} {
		if got := spillBytes(c.pending, c.uncommitted, limit, c.full); got != c.want {
			t.Errorf("%+v: %d bytes are to be written", c, got)
		}
	}
}

// Partitions are written one after the other for as long as that keeps up, and
// many at a time before the journal and memory fill.
func TestWritersKeepUp(t *testing.T) {
	n := 1
	for _, c := range []struct {
		took time.Duration
		want int
	}{{roundLong, 1}, {roundLong + 1, 2}, {time.Second, 4}, {roundLong / 2, 4}, {0, 2}, {0, 1}, {0, 1},
		{time.Hour, 2}, {time.Hour, 4}, {time.Hour, 8}, {time.Hour, 16}, {time.Hour, segmentWorkers}} {
		if n = writersAfter(n, c.took); n != c.want {
			t.Fatalf("after a round of %v: %d at a time, want %d", c.took, n, c.want)
		}
	}
}

// Of those with less than a chunk the largest go first, as many as are needed.
func TestLargestAreWrittenFirst(t *testing.T) {
	var small []writeCandidate
	for _, bytes := range []int64{10, 40, 20, 40} {
		small = append(small, writeCandidate{bytes: bytes})
	}
	for _, c := range []struct {
		bytes int64
		want  int
	}{{-1, 0}, {0, 0}, {1, 1}, {40, 1}, {41, 2}, {81, 3}, {1000, 4}} {
		more, rest := largest(small, c.bytes)
		if len(more) != c.want || len(rest) != 4-c.want {
			t.Errorf("%d bytes: %d partitions, %d stay", c.bytes, len(more), len(rest))
		}
		for i := range more {
			if i > 0 && more[i].bytes > more[i-1].bytes {
				t.Errorf("%d bytes: %d after %d", c.bytes, more[i].bytes, more[i-1].bytes)
			}
		}
	}
}

func TestLargeBacklogsOvertakeTinySegments(t *testing.T) {
	bytes := map[rune]int64{'a': 10, 'b': 900, 'c': 200 << 10, 'd': 900 << 10, 'e': 20 << 20}
	for pressed, want := range map[bool]string{false: "eabcd", true: "edcab"} {
		due := []rune("abcde")
		if overtake(due, bytes, pressed); string(due) != want {
			t.Errorf("pressed %t: the order is %s, want %s", pressed, string(due), want)
		}
	}
}

// Many partitions of a few records each fall due at once: one after the other they would
// take 20 s, in which memory and journal fill up.
func TestManySmallWritesAreNotOneRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		due, atATime, began := make([]int, 4000), 1, time.Now()
		for len(due) > 0 {
			round := time.Now()
			due, _ = inRound(due, atATime, func(int) error { time.Sleep(5 * time.Millisecond); return nil })
			atATime = writersAfter(atATime, time.Since(round))
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("took %s", took)
		}
	})
}

func TestRoundWithAllWorkersEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		left, _ := inRound(make([]int, 4000), segmentWorkers, func(int) error { time.Sleep(100 * time.Millisecond); return nil })
		if took := time.Since(began); took > 2*roundMax || len(left) == 0 {
			t.Errorf("the round took %s, and left %d partitions", took, len(left))
		}
	})
}
