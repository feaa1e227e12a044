package shared_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/internal/disk"
)

// The newest segment becomes the active one again if its index is lost. If it was repaired, its
// name keeps no batch in a shared file. So it must get no reference.
func TestRepairedSegmentGetsNoReference(t *testing.T) {
	w := filledWorld(t)
	l := w.logs[0]
	w.must(l.Roll())
	w.fill(1)
	w.must(l.Roll())
	infos := l.Segments()
	w.disk.Add(disk.Rule{FlipBit: 1, When: func(c disk.Call) bool { return c.Op == disk.OpRead && strings.HasPrefix(c.Name, folder(0)) && c.Offset == 0 }})
	rebuilt, err := l.Rebuild(infos[len(infos)-1], func(s segment.Stretch, to *segment.Refill) error { return to.Add(w.entries[0][s.First-1 : s.Last]) })
	w.disk.Clear()
	w.must(err)
	w.must(l.Use(rebuilt))
	w.must(errors.Join(w.mem.Remove(l.IndexPath(l.Segments()[len(infos)-1])), w.journal.Close(), w.open()))
	if in, _ := w.logs[0].Active(); !strings.HasSuffix(in.Name, "-1.segment") {
		t.Fatalf("the active segment is %q, want the repaired one", in.Name)
	}
	w.fill(20)
	w.must(w.sweep(time.Hour, true))
	w.mustRead()
}
