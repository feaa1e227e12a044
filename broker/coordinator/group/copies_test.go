package group

import (
	"bytes"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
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

func TestCopyKeepsItsBytes(t *testing.T) {
	o := offset{offset: 7, epoch: -1, metadata: "m", committed: 9, expires: -1, copied: true}
	want := unhex(t, "0004 0000000000000007 ffffffff 026d 0000000000000009 01 914e 00") // one empty tag, 10001
	r := offsetRecord("g", topicPartition{"t", 0}, o)
	if d, err := decodeOffset(r.key, want); !bytes.Equal(r.value, want) || err != nil || *d.offset != o {
		t.Errorf("written as %x, read as %+v, %v", r.value, d.offset, err)
	}
}

func TestCopyKeepsItsMarkInARenewalAndARestore(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	w.open(4)
	for offset := range int64(20) {
		w.copyTo(offset, offset)
	}
	written, _ := w.log.Offsets()
	for range 10 {
		w.advance(time.Minute)
	}
	if w.log.Start < written.HighWatermark {
		t.Fatalf("the copy was not renewed: the log starts at %d", w.log.Start)
	}
	renewed, _ := w.log.Offsets()
	w.past = renewed.HighWatermark
	w.open(0)
	w.c.LowerOffsets(func(string, int32) (record.Offset, bool) { return 5, true })
	w.settle()
	w.open(0)
	if got, _ := w.c.Commits("g"); len(got) != 1 || got[0].Offset != 5 {
		t.Fatalf("the restore has left %v", got)
	}
	w.copyTo(9, 9)
}

func TestUncommittedSaysWhenACopyWasConfirmed(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 2)
	w.copyTo(7, 7)
	req := &kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0, 1}}}}
	got := w.c.Uncommitted(t.Context(), w.client("a"), req, func(string) bool { return true })
	if len(got) != 2 || !got[Place{"g", "t", 0}].Equal(w.now) || !got[Place{"g", "t", 1}].IsZero() {
		t.Error(got)
	}
}
