package journal

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// Relocate writes uncommitted entries again, so that their old journal file can be reused. Since
// the group requested that, a new leader may have replaced these entries: multiraft appends all
// waiting batches first. The journal must then keep what the new leader wrote, also after a
// restart.
func TestCarrySkipsReplacedEntries(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	j, _ := mustOpen(t, cfg)
	truth := model{}
	put := func(w Write) {
		t.Helper()
		must(t, j.Append(w))
		must(t, j.Flush())
		truth.apply(w)
	}
	old := []raftpb.Entry{entry(1, 1, 100), entry(2, 1, 100), entry(3, 1, 100)}
	put(Write{Group: testID(0), Entries: old})
	put(Write{Group: testID(0), Entries: []raftpb.Entry{entry(2, 2, 100), entry(3, 2, 100)}})
	for i := uint64(1); len(j.live) < 2; i++ { // another group fills the file
		put(Write{Group: testID(1), Entries: []raftpb.Entry{entry(i, 1, 5000)}})
	}
	if relocated, err := j.Relocate(testID(0), old); relocated || err != nil {
		t.Errorf("Relocate wrote replaced entries again: %v, %v", relocated, err)
	}
	must(t, j.Flush())
	kill(mem)
	_, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); diff != "" {
		t.Errorf("after a restart: %s", diff)
	}
}

// The uncommitted entries of a group are larger than a file, and most of the journal. A copy would
// free nothing, so Relocate leaves them where they are.
func TestCarryLeavesMoreThanAFileInPlace(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	j, truth := flushed(t, cfg, 20) // 100 KB, a file has 64 KB
	files, at := len(j.live)+len(j.free), j.position()
	if relocated, err := j.Relocate(testID(0), truth[testID(0)].Entries); relocated || err != nil {
		t.Errorf("Relocate: %v, %v", relocated, err)
	}
	if n := len(j.live) + len(j.free); n != files || j.position() != at {
		t.Errorf("Relocate changed the journal: %d files, %d before; position %d, %d before", n, files, j.position(), at)
	}
	must(t, j.Flush())
	kill(mem)
	_, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); diff != "" {
		t.Errorf("after a restart: %s", diff)
	}
}

// A group without a majority can have more uncommitted entries than a file takes. They must not
// keep the journal full for all other groups.
func TestMoreThanAFileIsRelocatedFromALongJournal(t *testing.T) {
	for _, flush := range []bool{true, false} {
		mem := disk.NewMem(0)
		cfg := small(mem)
		cfg.LiveBytesMax = 8 * cfg.FileBytes
		j, truth := flushed(t, cfg, 20)
		for i := uint64(1); j.LiveBytes() < cfg.LiveBytesMax; i++ {
			for _, w := range []Write{{Entries: []raftpb.Entry{entry(i, 1, 5000)}}, {Mark: &CheckpointMark{Index: record.Index(i), Term: 1}}} {
				w.Group = testID(1)
				must(t, errors.Join(j.Append(w), j.Flush()))
				truth.apply(w)
			}
		}
		if relocated, err := j.Relocate(testID(0), truth[testID(0)].Entries); !relocated || err != nil {
			t.Fatalf("Relocate: %v, %v", relocated, err)
		}
		if flush {
			must(t, j.Flush())
			if full, err := j.Full(); full || err != nil {
				t.Errorf("Full: %v, %v", full, err)
			}
		}
		kill(mem)
		_, groups := mustOpen(t, cfg)
		if diff := truth.equal(groups); diff != "" {
			t.Errorf("after a restart, with flush %v: %s", flush, diff)
		}
	}
}
