package group

import (
	"testing"
	"time"
)

// copyTo offers the group g an offset in t-0, and checks which one it has afterwards.
func (w *world) copyTo(offered, want int64) CopyResult {
	w.t.Helper()
	results, err := w.c.Copy(w.t.Context(), "link", map[string][]Commit{"g": {{Topic: "t", TopicID: fakeID("t"), Offset: offered}}})
	if got, _ := w.c.Commits("g"); err != nil || results["g"].Err != nil || len(got) != 1 || got[0].Offset != want {
		w.t.Fatalf("after a copy of %d the group has %v, want %d; %v, %v", offered, got, want, results, err)
	}
	return results["g"]
}

func TestCopiesReplaceOnlyCopies(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	w.copyTo(7, 7)
	w.open(0) // the mark is in the log
	w.copyTo(5, 5)
	before, _ := w.log.Offsets()
	w.copyTo(5, 5)
	if after, _ := w.log.Offsets(); after.HighWatermark != before.HighWatermark {
		t.Error("an unchanged copy is written again")
	}
	if _, err := w.c.Adopt(t.Context(), "g", []Commit{{Topic: "t", Offset: 6, TimeMs: w.now.UnixMilli() + 1}}); err != nil {
		t.Fatal(err)
	}
	w.open(0)
	if r := w.copyTo(9, 6); !r.Local || !r.Behind {
		t.Errorf("the local commit is reported as %+v", r)
	}
	if err := w.c.MarkCopied(t.Context(), "link", 0, map[string]bool{"t": true}); err != nil {
		t.Fatal(err)
	}
	w.open(0)
	w.copyTo(9, 9)
}

func TestCopiesExpireOnlyWhenTheSourceLacksThem(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	for range 2 {
		w.copyTo(7, 7)
		w.advance(5 * 24 * time.Hour)
	}
	if got, _ := w.c.Commits("g"); len(got) != 1 {
		t.Fatal("a confirmed copy has expired")
	}
	w.advance(3 * 24 * time.Hour)
	if got, _ := w.c.Commits("g"); len(got) != 0 {
		t.Errorf("the copy stays: %v", got)
	}
}
