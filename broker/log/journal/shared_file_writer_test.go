package journal

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
)

// withSharing returns cfg with a new store, in which entries of largeBytes stay.
func withSharing(cfg Config, largeBytes int64) Config {
	cfg.Shared, cfg.LargeBytes = shared.NewStore(cfg.FS, cfg.Dir), largeBytes
	cfg.Shared.Enable()
	return cfg
}

// TestPowerCutAtAnyPoint, with shared files.
func TestPowerCutInSharedFiles(t *testing.T) {
	lives := 0
	for seed := range uint64(20) {
		h := newHistory(t, seed)
		h.largeBytes, h.d.normal, h.d.bytesMax = 2000, true, 6000
		for life := range 8 {
			if err := h.cut(400, 5, h.rng.IntN([...]int{400, 60}[life%2])); err != nil {
				t.Fatalf("seed %d, life %d: %v", seed, life, err)
			}
			if h.j != nil && h.j.active().shared {
				lives++
			}
		}
	}
	if lives < 30 {
		t.Errorf("only %d lives ended in a shared file", lives)
	}
}

// A torn write loses a record that begins at a sector, and the rest of its block. These zeros look
// like the end of a flush. Replay must not continue with the record in the next block.
func TestLostRecordIsNoPadding(t *testing.T) {
	const sectorBytes = 512
	overhead := int(frameBytes + entriesHeadSize + entryHeadBytes)
	write := func(j *Journal, group, recordBytes int) {
		must(t, j.Append(Write{Group: testID(group), Entries: []raftpb.Entry{{Index: 1, Term: 1, Data: make([]byte, recordBytes-overhead)}}}))
	}
	for _, flushesAfter := range []int{0, 1} {
		mem := disk.NewMem(0)
		j, _ := mustOpen(t, small(mem))
		first := j.buf.off
		write(j, 0, sectorBytes)
		write(j, 1, disk.BlockBytes-sectorBytes)
		write(j, 2, sectorBytes)
		must(t, j.Flush())
		for range flushesAfter {
			write(j, 3, sectorBytes)
			must(t, j.Flush())
		}
		block := disk.Alloc(disk.BlockBytes)
		_, err := j.active().f.ReadAt(block, first)
		must(t, err)
		clear(block[sectorBytes:])
		_, err = j.active().f.WriteAt(block, first)
		must(t, err)

		_, groups, err := Open(small(mem))
		switch {
		case flushesAfter > 0 && !errors.Is(err, ErrCorrupt):
			t.Errorf("a durable record is lost, and Open returns %v", err)
		case flushesAfter == 0 && (err != nil || len(groups) != 1):
			t.Errorf("replay finds %d groups, want only the first; %v", len(groups), err)
		}
	}
}
