package partition

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"tidewater/internal/record"
)

// A topic whose segments are sealed every few seconds does not gather files: what
// compaction leaves of them is joined, and the log says the same.
func TestSmallSegmentsAreJoined(t *testing.T) {
	k := newKeyed(t, 13)
	k.world.open()
	most := 0
	for round := range 40 {
		k.seal(1)
		k.compact()
		most = max(most, len(k.p.segmentInfos()))
		if round%8 == 7 {
			k.check(fmt.Sprint("round ", round))
			k.close()
			k.world.open()
			k.check(fmt.Sprint("round ", round, " opened again"))
		}
	}
	if most > 12 || k.c.Joined.Load() < 30 {
		t.Errorf("there were up to %d segments, %d were joined", most, k.c.Joined.Load())
	}
	if at, err := listSnapshots(k.fs, k.p.cfg.Dir); err != nil || len(at) > most+3 {
		t.Errorf("the snapshots of joined segments stay: %v, %v", at, err)
	}
	k.duplicates()
}

// Where retention removes records by time, too, joined segments keep them not much longer.
func TestJoinedSegmentsGoInTime(t *testing.T) {
	k := newKeyed(t, 14)
	k.settings.CleanupDelete, k.settings.Retention = true, time.Hour
	k.world.open()
	written := map[record.Offset]time.Time{} // when the segment was, that began there
	for range 250 {
		written[k.offsets().LogEnd] = k.now
		k.seal(1) // 20 s
		k.compact()
		k.retain()
		infos := k.p.segmentInfos()
		if oldest := k.now.Sub(written[infos[0].Base]); oldest > k.settings.Retention*5/4 || len(infos) > 30 {
			t.Fatalf("there are %d segments, the oldest record is of %s ago", len(infos), oldest)
		}
	}
	if k.c.Joined.Load() == 0 || k.offsets().LogStart == 0 {
		t.Error("none was joined, or nothing went: the test tests nothing")
	}
}

// Segments are joined while they are looked through for damage: that comes to its end, and
// what it had not seen yet is seen.
func TestScrubGoesOnInAJoinedSegment(t *testing.T) {
	k := newKeyed(t, 15)
	k.world.open()
	k.seal(6)
	scrub := func(bytesMax int64) (end bool) {
		t.Helper()
		_, end, err := k.p.Scrub(t.Context(), bytesMax)
		if err != nil {
			t.Fatal(err)
		}
		return end
	}
	for range 3 {
		scrub(1)
	}
	for range 3 {
		k.compact()
	}
	infos := k.p.segments.Segments()
	if k.c.Joined.Load() == 0 || k.p.scrubbed.first <= infos[0].First || k.p.scrubbed.first > infos[0].Last {
		t.Fatalf("%+v in %+v: the test tests nothing", k.p.scrubbed, infos)
	}
	rot(t, k.mem, k.p.segments.Path(infos[0]), 4096+150) // in the first batch
	for n := 0; !scrub(1 << 20); n++ {
		if n == 10 {
			t.Fatal("it comes to no end")
		}
	}
	if len(k.p.Damaged()) != 1 {
		t.Errorf("damaged are %v", k.p.Damaged())
	}
}

// onWrite runs a function before the first write.
type onWrite struct {
	bytes.Buffer
	do func()
}

func (w *onWrite) Write(b []byte) (int, error) {
	if do := w.do; do != nil {
		w.do = nil
		do()
	}
	return w.Buffer.Write(b)
}

// Segments are joined while another replica copies them: it is told to seal only where what
// it has ends.
func TestSegmentsAreJoinedWhileTheyAreCopied(t *testing.T) {
	k := newKeyed(t, 16)
	k.world.open()
	k.seal(6)
	if err := k.p.Compact(t.Context(), k.c); err != nil {
		t.Fatal(err)
	}
	last := k.p.released
	w := &onWrite{do: func() {
		if err := k.p.Join(t.Context(), k.c); err != nil || k.c.Joined.Load() == 0 {
			t.Fatalf("%d joined, %v: the test tests nothing", k.c.Joined.Load(), err)
		}
	}}
	if err := k.p.ServeSegments(t.Context(), copyRequest{from: 1, to: last}.encode(), w); err != nil {
		t.Fatal(err)
	}
	next, seals := record.Offset(0), 0
	for {
		f, err := readFrame(&w.Buffer)
		if err != nil {
			t.Fatal(err)
		}
		switch f.kind {
		case frameEntries:
			for _, b := range batchesIn(f.entries) {
				next = record.Batch(b).NextOffset()
			}
		case framePiece:
			next = f.piece.Next
		case frameSeal:
			if seals++; f.next != next {
				t.Errorf("a seal is at %d, the copy ends at %d", f.next, next)
			}
		case frameEnd:
			if seals == 0 {
				t.Error("nothing was sealed")
			}
			return
		}
	}
}

// Scrub stops inside a segment, which compaction then rewrites under the same first entry. Its
// position means nothing in the new file, so it begins that file again.
func TestScrubRestartsInARewrittenSegment(t *testing.T) {
	k := newKeyed(t, 15)
	k.world.open()
	for range 4 {
		k.work(20)
		k.endAll()
		k.write(false)
	}
	k.write(true)
	if _, _, err := k.p.Scrub(t.Context(), 1); err != nil || k.p.scrubbed.pos == 0 {
		t.Fatalf("the scrub is at %+v: %v", k.p.scrubbed, err)
	}
	old := k.p.segments.Segments()[0]
	k.compact()
	now := k.p.segments.Segments()[0]
	if now.Name == old.Name {
		t.Fatal("the segment was not compacted")
	}
	rot(t, k.mem, k.p.segments.Path(now), 4096+150) // before the old position
	if _, _, err := k.p.Scrub(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if d := k.p.Damaged(); len(d) != 1 || !strings.Contains(d[0].Err.Error(), "do not match") {
		t.Errorf("damaged are %v, want the first chunk", d)
	}
}
