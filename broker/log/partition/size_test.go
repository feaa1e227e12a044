package partition

import (
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// withLargeSnapshots returns a partition with tiny segments, whose snapshots have about 100 kB.
func withLargeSnapshots(t *testing.T) *world {
	w := newWorld(t)
	w.settings.SegmentBytes = 16 << 10
	w.open()
	for id := range int64(600) {
		for sequence := range int32(recentMax) {
			w.append(w.batch(1, 1, &record.Producer{ID: id, Sequence: sequence}))
		}
		if id%100 == 99 {
			w.write(true)
		}
	}
	return w
}

func (w *world) snapshotBytes() (sum int64) {
	offsets, _ := listSnapshots(w.fs, w.p.cfg.Dir)
	for _, at := range offsets {
		data, _ := readSnapshot(w.fs, w.p.cfg.Dir, at)
		sum += int64(len(data))
	}
	return sum
}

func TestSnapshotsDoNotOutgrowTheirSegments(t *testing.T) {
	for _, lastSpace := range []bool{false, true} {
		w := withLargeSnapshots(t)
		w.p.cfg.LastSpace = func() bool { return lastSpace }
		before := w.snapshotBytes()
		for range 30 {
			w.append(w.batch(1, 20<<10, nil))
			w.write(lastSpace)
		}
		if added := w.snapshotBytes() - before; added == 0 || added > 30*30<<10 {
			t.Errorf("last space %v: 600 KiB of records have caused %d KiB of snapshots", lastSpace, added>>10)
		}
	}
}

func TestRequiredBytesFollowTheSnapshotFiles(t *testing.T) {
	w := withLargeSnapshots(t)
	check := func(when string) {
		rest := w.p.RequiredBytes() - w.p.LocalBytes() - w.snapshotBytes() - int64(w.p.segments.SealedCount())*sealedFilesBytes
		if rest < 0 || rest > int64(w.p.segments.SealedCount()+1)*disk.BlockBytes {
			t.Errorf("%s: the required bytes differ from the files by %d", when, rest)
		}
	}
	check("at first")
	w.append(w.batch(1, 1, nil))
	w.write(true)
	check("after a seal")
	if _, err := w.p.Trim(t.Context(), 3001); err != nil {
		t.Fatal(err)
	}
	w.write(false)
	w.retain()
	check("after a trim")
}

func TestSegmentsAreRequiredUntilTheyCanBeFreed(t *testing.T) {
	w, _ := spareWorld(t)
	before, spare := w.p.RequiredBytes(), w.p.Usage().SpareBytes
	held := w.p.hold()
	if got := w.p.RequiredBytes(); spare == 0 || got != before+spare {
		t.Errorf("with %d pinned bytes, %d are required, and %d before", spare, got, before)
	}
	w.p.letGo(held)
	if _, err := w.p.Trim(t.Context(), 12); err != nil {
		t.Fatal(err)
	}
	if got := w.p.RequiredBytes(); got < before {
		t.Errorf("no file was removed, but %d of %d bytes are required", got, before)
	}
}
