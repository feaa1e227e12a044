package replicas

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A check counts after a restart, but not when it is old, from the future, of another incarnation,
// or was revoked while it was being extended.
func TestWhenACheckCounts(t *testing.T) {
	dir, now, id := t.TempDir(), time.Unix(1_000_000, 0), record.PartitionID{Partition: 1}
	check := segmentCheck{End: 7, AtMs: now.UnixMilli()}
	var s segmentChecks
	s.load(dir, 1)
	s.replace(id, segmentCheck{}, check)
	if err := s.save(now, saveChecksEvery); err != nil {
		t.Fatal(err)
	}
	want := func(incarnation uint64, after time.Duration, end record.Offset) {
		t.Helper()
		var next segmentChecks
		if next.load(dir, incarnation); next.of(id).endWithin(now.Add(after), checkValid) != end {
			t.Errorf("incarnation %d finds %+v after %s, want end %d", incarnation, next.of(id), after, end)
		}
	}
	want(1, checkValid, 7)
	want(1, checkValid+time.Second, 0)
	want(1, -time.Second, 0)
	want(2, 0, 0)
	s.revoke(id)
	s.replace(id, check, segmentCheck{End: 9, AtMs: check.AtMs})
	if err := s.save(now, saveChecksEvery); err != nil {
		t.Fatal(err)
	}
	want(1, 0, 0)
}

// The forecast follows the recent growth, also right after a topic was deleted.
func TestForecastOfADisk(t *testing.T) {
	var g diskGrowth
	now, used := time.Unix(1_000_000, 0), int64(0)
	for _, step := range []struct {
		deleted, perSecond, seconds int64
		want                        string
	}{{0, 0, 60, ""}, {0, 1, 1000, "about 11 days"}, {0, 100, 1000, "about 2 hours"}, {1 << 30, 1000, 30, "about 16 minutes"}, {0, 0, 1000, ""}} {
		used -= step.deleted
		for range step.seconds {
			now, used = now.Add(time.Second), used+step.perSecond
			g.add(now, used)
		}
		if lasts, fills := g.timeFor(1_000_000); fills != (step.want != "") || fills && roughly(lasts) != step.want {
			t.Errorf("%+v: %s, %t", step, lasts, fills)
		}
	}
}

// Segments do not take the last space of a full disk.
func TestSegmentsLeaveSpaceForTheController(t *testing.T) {
	mem := disk.NewMem(disk.WorkingBytes)
	s := segmentDisk{FS: mem, full: new(atomic.Bool)}
	s.full.Store(true)
	f, err := s.Create("segment")
	for at, chunk := int64(0), disk.Alloc(256<<10); err == nil; at += int64(len(chunk)) {
		_, err = f.WriteAt(chunk, at)
	}
	if free, _ := mem.Free(); !errors.Is(err, disk.ErrFull) || free != segmentsLeaveBytes {
		t.Errorf("%d bytes are free after %v", free, err)
	}
}
