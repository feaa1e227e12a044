package partition

import "tidewater/internal/disk"

const (
	indexBytesMin = 2 * disk.BlockBytes
	// tinySegmentBytes is the size of a segment with two small chunks.
	tinySegmentBytes = 3 * disk.BlockBytes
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
	p.mu.Lock()
	snapshot := disk.RoundUp(p.stable.producers.encodedBytes(markProducersMax))
	p.mu.Unlock()
	u := p.Usage()
	return u.LocalBytes - u.SpareBytes + int64(p.segments.SealedCount())*(indexBytesMin+snapshot)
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
