package partition

import (
	"errors"
	"io/fs"
	"testing"
	"testing/cryptotest"

	"tidewater/internal/disk"
)

// A replica leaves its broker while one of its segments is rewritten. Shows that its
// folder counts as free only once that has ended, and that nothing is left there then,
// which the next replica would take for its own.
func TestRepairEndsBeforeTheFolderIsFree(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	f := newFleet(t, 9, 2)
	seq := behind(f, "new")
	f.brokers[1].boot()
	f.change("[1] [2] []", learners(2))
	f.change("[1 2] [] []", voters(2))
	f.fill(8, seq)
	f.same(2)
	f.run(5)
	b := f.brokers[1]
	in := b.p.segments.Segments()[0]
	rot(t, b.mem, b.p.segments.Path(in), disk.BlockBytes+200)
	removed := false
	f.inCopy = func() {
		if err := b.p.Remove(); err != nil {
			t.Fatal(err)
		}
		removed = true
		if b.p.Gone() {
			t.Error("the folder counts as free while a segment in it is being rewritten")
		}
	}
	_ = mended(t, b.p)
	names, err := b.mem.List("log/t-4")
	if !removed || !b.p.Gone() || len(names) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("removed %v, gone %v, left there: %q, %v", removed, b.p.Gone(), names, err)
	}
}
