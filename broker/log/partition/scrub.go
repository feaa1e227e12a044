package partition

import (
	"context"
	"fmt"

	"tidewater/broker/log/segment"
	"tidewater/internal/record"
)

// scrubCursor is where Scrub stopped: at position pos of the segment that begins with entry first.
// The zero value is the beginning.
type scrubCursor struct {
	first record.Index
	name  string // of its file; pos means nothing in another generation
	pos   int64
}

// Scrub reads about bytesMax bytes of the segments, at least one chunk, and compares them with
// their checksums. So damage is found before the records are needed; Repair fixes it. Scrub
// continues where the last call stopped. end is true if the newest segment was read. It has the
// same caller as Repair.
func (p *Partition) Scrub(ctx context.Context, bytesMax int64) (read int64, end bool, err error) {
	infos := p.segments.Segments()
	at := &p.scrubbed
	for i := 0; i < len(infos) && read < bytesMax; {
		in := &infos[i]
		if in.Last < at.first {
			i++
			continue
		}
		if in.Name != at.name { // the segment was deleted, merged, compacted or repaired
			*at = scrubCursor{first: in.First, name: in.Name}
		}
		if err := ctx.Err(); err != nil {
			return read, false, err
		}
		next, err := p.segments.Check(*in, at.pos, bytesMax-read)
		if err != nil {
			return read, false, fmt.Errorf("check segments of %s: %w", p.Name(), err)
		}
		if next == 0 {
			read += max(withShared(in, in.Bytes-at.pos), 1)
			*at = scrubCursor{first: in.Last + 1}
			i++
			continue
		}
		read += withShared(in, next-at.pos)
		at.pos = next
	}
	p.cfg.Corruption.Checked.Add(read)
	if n := len(infos); n == 0 || infos[n-1].Last < at.first {
		*at = scrubCursor{}
		return read, true, nil
	}
	return read, false, nil
}

// SeekScrub makes Scrub continue with the segment that has this byte of all local segments, or with
// the newest. It has the same caller as Scrub.
func (p *Partition) SeekScrub(position int64) {
	for _, in := range p.segments.Segments() {
		p.scrubbed = scrubCursor{first: in.First}
		if position -= in.DiskBytes(); position < 0 {
			return
		}
	}
}

// withShared adds to n bytes of a segment's file their part of its bytes in shared files.
func withShared(in *segment.Info, n int64) int64 {
	return n + int64(float64(n)/float64(in.Bytes)*float64(in.SharedBytes))
}
