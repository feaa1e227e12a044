package segment

import (
	"sort"

	"tidewater/internal/logio"
)

// extentBytes is the size from which an extent gets no more chunks. The extents of a terabyte of
// segments then take 8 MB of memory.
const extentBytes = 4 << 20

// addExtent adds the batches of a chunk that this process has written. It needs Log.mu.
func (p *part) addExtent(c *chunk) {
	// Holes of compaction may be cut when they are read.
	if c.batches == 0 || c.sparse {
		return
	}
	e := logio.Extent{Base: c.base, Next: c.next, Bytes: c.batchBytes, CRC: c.batchSum, Epoch: c.lastEpoch}
	if last := len(p.extents) - 1; last >= 0 && p.extents[last].Bytes < extentBytes && p.extents[last].Next == e.Base {
		p.extents[last] = p.extents[last].Join(e)
		return
	}
	p.extents = append(p.extents, e)
}

// Extents describes the batches of a sealed segment, in order. It has gaps for what an earlier
// process has written, and for what was compacted. The caller must not change the result.
func (l *Log) Extents(in Info) []logio.Extent {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := sort.Search(len(l.sealed), func(i int) bool { return l.sealed[i].info.First >= in.First })
	if i == len(l.sealed) || l.sealed[i].info.Name != in.Name {
		return nil
	}
	return l.sealed[i].extents
}
