package segment

import (
	"encoding/binary"
	"slices"
	"sort"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// extentBytes is the size from which an extent gets no more chunks. The extents of a terabyte of
// segments then take 8 MB of memory.
const extentBytes = 4 << 20

// The first block of an index has the number of extents at extentsAt, and then the extents.
const (
	extentsAt         = 256
	storedExtentBytes = 20
	storedExtentsMax  = (headerBytes - extentsAt - 4) / storedExtentBytes
)

// addExtent adds the batches of a chunk. It needs Log.mu if readers can see p.
func (p *logFile) addExtent(c *chunk) {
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

// covered reports whether extents describe all batches of a segment.
func covered(in Info, extents []logio.Extent) bool {
	at, bytes := in.Base, int64(0)
	for _, e := range extents {
		if e.Base != at || e.Next <= at || e.Bytes <= 0 || e.Bytes > in.PayloadBytes-bytes {
			return false
		}
		at, bytes = e.Next, bytes+e.Bytes
	}
	return at == in.Next && bytes == in.PayloadBytes
}

// putExtents writes extents into the first block of an index, unless they have gaps. If there are
// too many, it joins neighbors.
func putExtents(b []byte, in Info, extents []logio.Extent) {
	if len(extents) == 0 || !covered(in, extents) {
		return
	}
	at, count := b[extentsAt+4:], uint32(0)
	for run := range slices.Chunk(extents, (len(extents)+storedExtentsMax-1)/storedExtentsMax) {
		e := run[0]
		for _, next := range run[1:] {
			e = e.Join(next)
		}
		binary.BigEndian.PutUint64(at, uint64(e.Next))
		binary.BigEndian.PutUint64(at[8:], uint64(e.Bytes))
		binary.BigEndian.PutUint32(at[16:], e.CRC)
		at, count = at[storedExtentBytes:], count+1
	}
	binary.BigEndian.PutUint32(b[extentsAt:], count)
}

// decodeExtents returns the extents in the first block of an index. They only save a read, so it
// returns none if they do not fit the segment.
func decodeExtents(b []byte, in Info) []logio.Extent {
	count := binary.BigEndian.Uint32(b[extentsAt:])
	if count == 0 || count > storedExtentsMax {
		return nil
	}
	extents, base := make([]logio.Extent, count), in.Base
	for i := range extents {
		at := b[extentsAt+4+i*storedExtentBytes:]
		extents[i] = logio.Extent{Base: base, Next: record.Offset(binary.BigEndian.Uint64(at)), Bytes: int64(binary.BigEndian.Uint64(at[8:])),
			CRC: binary.BigEndian.Uint32(at[16:]), Epoch: logio.EpochUnknown}
		base = extents[i].Next
	}
	if !covered(in, extents) {
		return nil
	}
	return extents
}

// Extents describes the batches of a sealed segment, in order. It has gaps for what was compacted,
// and is empty for a segment that an earlier process has sealed without them. An extent that ends
// in what an earlier process has written has no epoch. The caller must not change the result.
func (l *Log) Extents(in Info) []logio.Extent {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := sort.Search(len(l.sealed), func(i int) bool { return l.sealed[i].info.First >= in.First })
	if i == len(l.sealed) || l.sealed[i].info.Name != in.Name {
		return nil
	}
	return l.sealed[i].extents
}
