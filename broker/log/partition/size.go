package partition

// LocalBytes is what the partition takes on this disk and in memory for it: its
// segments, and what is in none yet.
func (p *Partition) LocalBytes() int64 {
	n := p.Pending().Bytes
	for _, in := range p.segments.Segments() {
		n += in.DiskBytes()
	}
	return n
}
