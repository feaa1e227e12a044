package partition

import (
	"sync"
	"sync/atomic"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

const (
	// sealedFilesBytes stands for the index and the three inodes of a sealed segment. By default, ext4
	// has one inode for each 16 KiB.
	sealedFilesBytes = 3 * 16 << 10
	// tinySegmentBytes is the size of a segment with two small chunks.
	tinySegmentBytes = 3 * disk.BlockBytes
	// A segment is not full until it has segmentPerSnapshot times the bytes of a large snapshot.
	segmentPerSnapshot = 4
)

// LocalBytes is what the partition takes on this disk and in memory for it: its
// segments, and what is in none yet.
func (p *Partition) LocalBytes() int64 {
	n := p.Pending().Bytes
	for _, in := range p.segments.Segments() {
		n += in.DiskBytes()
	}
	return n
}

// RequiredBytes estimates the disk space that the broker cannot free by itself. It includes the
// index and producer snapshot of each sealed segment, which can be far larger than the segment.
func (p *Partition) RequiredBytes() int64 {
	spares := p.Spares() // Usage.SpareBytes also has pinned segments, and those that wait for Retain
	bytes := p.LocalBytes()
	for _, s := range spares {
		bytes -= s.Bytes
	}
	return max(bytes, 0) + int64(p.segments.SealedCount())*sealedFilesBytes + p.snapshots.diskBytes(&p.cfg)
}

// snapshotFiles knows the sizes of a partition's producer snapshots. The present producers say
// nothing about them, because producers expire. It is safe for concurrent use.
type snapshotFiles struct {
	current atomic.Bool // no file was added or removed since the measurement

	mu    sync.Mutex
	sizes map[record.Offset]int64
	sum   int64
}

// write is writeSnapshot.
func (s *snapshotFiles) write(cfg *Config, next record.Offset, data []byte) error {
	defer s.changed()
	return writeSnapshot(cfg.FS, cfg.Dir, next, data)
}

func (s *snapshotFiles) changed() { s.current.Store(false) }

// diskBytes returns the size of all files. It uses the disk only after a change, and opens only new
// files. After an error, the next call measures again.
func (s *snapshotFiles) diskBytes(cfg *Config) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current.Swap(true) {
		return s.sum
	}
	offsets, err := listSnapshots(cfg.FS, cfg.Dir)
	if err != nil {
		s.changed()
		return s.sum
	}
	known := s.sizes
	s.sizes, s.sum = map[record.Offset]int64{}, 0
	for _, at := range offsets {
		size := known[at]
		if size == 0 {
			if size, err = fileSize(cfg.FS, snapshotName(cfg.Dir, at)); err != nil {
				s.changed()
			}
		}
		s.sizes[at], s.sum = size, s.sum+size
	}
	return s.sum
}

func fileSize(fsys disk.FS, name string) (int64, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close() // only read
	return f.Size()
}

// snapshotExcess returns at least by how many bytes a snapshot exceeds snapshotFreeBytes.
func (s *producers) snapshotExcess() int64 {
	return s.encodedBytes(0) + recentMax*recentBytes*int64(len(s.byID)) - snapshotFreeBytes
}

// sealWastesSpace reports whether the disk is in its last space, and a seal would take as much as
// the active segment has.
func (p *Partition) sealWastesSpace() bool {
	if p.cfg.LastSpace == nil || !p.cfg.LastSpace() {
		return false
	}
	in, ok := p.segments.Active()
	return ok && in.DiskBytes() <= tinySegmentBytes
}
