package partition

import "tidewater/internal/record"

// Usage says what a replica keeps on its disk, and how much of that the bucket has.
//
//	├──── sealed ────┼──── sealed ────┼──── open ────┼─ in no segment yet ─┤
//	├──── Spare ─────┤      ▲ Archived ▲ SealedEnd
//	                        ├───────────────── Waiting ────────────────────┤
type Usage struct {
	// Uploads is true if the topic's segments go to the bucket.
	Uploads bool
	// LocalBytes is Partition.LocalBytes. SpareBytes is the part in sealed segments that the bucket
	// has, and OpenBytes the part in the active segment.
	LocalBytes, SpareBytes, OpenBytes int64
	// WaitingBytes are the batches of a tiered topic that are in no segment of the bucket yet. For
	// a segment of which the bucket has a part, they are estimated from its offsets.
	WaitingBytes int64
	// Archived and SealedEnd are the exclusive ends of the segments in the bucket, and of the
	// sealed ones on this disk. SealedEnd is 0 if there are none.
	Archived, SealedEnd record.Offset
}

// Usage returns what a replica keeps on its disk. It reads nothing from disk or bucket.
func (p *Partition) Usage() Usage {
	p.mu.Lock()
	tiered, disabled, o, pending := p.settings.Tiered, p.settings.CopyDisabled, p.offsets(), p.tail.pendingBytes
	p.mu.Unlock()
	u := Usage{Uploads: tiered && !disabled, LocalBytes: pending, WaitingBytes: pending, Archived: o.Archived}
	stored := max(o.Archived, o.LogStart) // deleted records are not uploaded
	for _, in := range p.segments.Segments() {
		u.LocalBytes += in.DiskBytes()
		switch {
		case in.Base == in.Next:
			continue
		case in.Sealed:
			u.SealedEnd = in.Next
		default:
			u.OpenBytes = in.DiskBytes()
		}
		if in.Next > stored {
			share := float64(in.Next-max(in.Base, stored)) / float64(in.Next-in.Base)
			u.WaitingBytes += int64(share * float64(in.PayloadBytes))
		} else if in.Sealed && !p.cfg.BrokerState {
			u.SpareBytes += in.DiskBytes()
		}
	}
	if !tiered {
		u.SpareBytes, u.WaitingBytes = 0, 0
	}
	return u
}

// Hurry makes the leader upload the records below end soon, whatever the topic's copy lag is. It
// seals the active segment only if that has some of them, so calling it again with the same end
// seals no further segment.
func (p *Partition) Hurry(end record.Offset) {
	p.mu.Lock()
	p.urgentEnd = max(p.urgentEnd, end)
	p.mu.Unlock()
	if u := p.Usage(); u.Uploads && max(u.Archived, u.SealedEnd) < end {
		p.Seal()
	}
}

// CopyDisabled reports whether the topic has stopped its uploads (remote.log.copy.disable).
func (p *Partition) CopyDisabled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settings.CopyDisabled
}

// BytesFrom returns about how many bytes of batches the log has from an offset on. Within a segment
// it estimates them from the offsets.
func (p *Partition) BytesFrom(from record.Offset) (bytes int64) {
	p.mu.Lock()
	o, pending := p.offsets(), p.tail.pendingBytes
	p.mu.Unlock()
	from = max(from, o.LogStart)
	add := func(base, next record.Offset, size int64) {
		if next > max(base, from) {
			bytes += int64(float64(next-max(base, from)) / float64(next-base) * float64(size))
		}
	}
	written := o.LocalLogStart
	for _, in := range p.segments.Segments() {
		add(in.Base, in.Next, in.PayloadBytes)
		written = in.Next
	}
	add(written, o.LogEnd, pending)
	return bytes
}
