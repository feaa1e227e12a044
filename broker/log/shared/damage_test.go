package shared_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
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
	w.disk.Add(disk.Rule{FlipBit: 1, When: func(c disk.Call) bool {
		return c.Op == disk.OpRead && strings.HasPrefix(c.Name, folder(0)) && c.Offset == 0
	}})
	rebuilt, err := l.Rebuild(infos[len(infos)-1], func(s segment.MissingRange, to *segment.Refill) error {
		return to.Add(w.entries[0][s.First-1 : s.Last])
	})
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

// removeJournalFiles removes the journal's files with a suffix, as an operator might by mistake.
func (w *world) removeJournalFiles(suffix string) {
	names, err := w.mem.List("journal")
	w.must(err)
	for _, name := range names {
		if strings.HasSuffix(name, suffix) {
			w.must(w.mem.Remove("journal/" + name))
		}
	}
}

// A file that was deleted before its release does not keep the sweeper from later files.
func TestDeletedFileStopsNoSweep(t *testing.T) {
	w := filledWorld(t)
	w.removeJournalFiles(".journal")
	w.fill(20)
	for p := range partitions {
		w.must(w.logs[p].Remove())
	}
	w.must(w.sweep(time.Hour, true))
	if names, _ := w.released(); len(names) > 0 {
		t.Errorf("%d files stay", len(names))
	}
}

// The journal goes on if a file that it was about to use again is gone.
func TestDeletedEmptyFileIsNotUsedAgain(t *testing.T) {
	w := filledWorld(t)
	for p := range partitions {
		w.must(w.retain(p, 1))
	}
	w.must(w.sweep(time.Second, false))
	w.removeJournalFiles(".shared")
	w.fill(10)
}

// The bytes of a deleted file count neither as needed nor as unneeded.
func TestDeletedFilesAreNotCounted(t *testing.T) {
	w := filledWorld(t)
	w.removeJournalFiles(".shared")
	w.must(errors.Join(w.logs[0].Remove(), w.sweep(time.Second, false), w.sweep(shared.FreeAfter, true)))
	if needed, unneeded := w.sweeper.Bytes(); needed != 0 || unneeded != 0 {
		t.Errorf("without files, %d bytes are needed and %d are not", needed, unneeded)
	}
}
