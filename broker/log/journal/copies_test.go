package journal

import (
	"errors"
	"path"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
)

// copyFile copies the first size bytes of a journal file to another name, durably.
func copyFile(t *testing.T, fs disk.FS, from, to string, size int64) {
	t.Helper()
	source, err := fs.Open(path.Join("journal", from))
	must(t, err)
	data := disk.Alloc(int(size))
	_, err = source.ReadAt(data, 0)
	must(t, err)
	target, err := fs.Create(path.Join("journal", to))
	must(t, err)
	_, err = target.WriteAt(data, 0)
	must(t, errors.Join(err, target.Sync(), target.Close(), source.Close(), fs.SyncDir("journal")))
}

// An older copy of the newest file is in the directory, under a higher name. Open must not choose
// one of the two: the copy lacks acknowledged records.
func TestCopiedFileIsRefused(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	cfg.FirstBytes = cfg.FileBytes
	j, _ := flushed(t, cfg, 2)
	f := j.active()
	copyFile(t, mem, f.name, "00000000000000ff"+fileSuffix, f.size)
	must(t, errors.Join(j.Append(Write{Group: testID(0), Entries: []raftpb.Entry{entry(3, 1, 5000)}}), j.Flush()))
	kill(mem)
	if _, groups, err := Open(cfg); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Open returned %v and %d groups, want ErrCorrupt", err, len(groups))
	}
}

// Only the header is left of the newest file, for example because a copy of the directory was
// interrupted. Without a record it looks like a file that was never completed, but the header says
// that it was in use. Open must not begin an empty journal.
func TestShortenedFileIsRefused(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	j, _ := flushed(t, cfg, 1)
	kill(mem)
	file, err := mem.Open(path.Join("journal", j.active().name))
	must(t, err)
	must(t, errors.Join(file.Truncate(disk.BlockBytes), file.Sync(), file.Close()))
	if _, groups, err := Open(cfg); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Open returned %v and %d groups, want ErrCorrupt", err, len(groups))
	}
}
