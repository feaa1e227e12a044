package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A large batch can stay in the shared file to which the journal wrote it. The chunk then has a
// reference in its place, with a copy of the batch's header:
//
//	segment       | chunk header | batch | reference | reference | batch | pad |
//	                                           │           └───────────┐
//	shared file   | … | other partition | batch | other partition | batch | …
//
// Recovery, scans and the index need only that header, so they never read a shared file. Only
// generation 0 has references: a repair or a compaction writes the batches themselves.
const (
	// referenceMagic has its high bit set, which no batch has.
	referenceMagic      = "\xd4WRF"
	referenceFixedBytes = 24
	referenceBytes      = referenceFixedBytes + record.HeaderBytes
)

// errReferred: a batch in a shared file is wrong or missing. That is damage only if the segment
// with the reference still exists (Log.noteDamage).
var errReferred = fmt.Errorf("%w: a batch that it refers to is damaged", ErrCorrupt)

// putReference writes the reference to a batch into b, which has at least referenceBytes.
func putReference(b []byte, batch record.Batch, at shared.Location) {
	copy(b, referenceMagic)
	binary.BigEndian.PutUint64(b[8:], at.Use)
	binary.BigEndian.PutUint64(b[16:], uint64(at.Position))
	copy(b[referenceFixedBytes:referenceBytes], batch)
	binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[8:referenceBytes], castagnoli))
}

// decodeReference returns the batch's header, a view of b, and its place. ok is false if b does not
// begin with a valid reference.
func decodeReference(b []byte) (header record.Batch, at shared.Location, ok bool) {
	if len(b) < referenceBytes || string(b[:4]) != referenceMagic ||
		crc32.Checksum(b[8:referenceBytes], castagnoli) != binary.BigEndian.Uint32(b[4:]) {
		return nil, at, false
	}
	header = b[referenceFixedBytes:referenceBytes:referenceBytes]
	at = shared.Location{Use: binary.BigEndian.Uint64(b[8:]), Position: int64(binary.BigEndian.Uint64(b[16:]))}
	return header, at, at.Use > 0 && at.Position > 0 && header.Size() >= record.HeaderBytes && header.Size() <= ChunkBytesMax
}

// refer gives the chunk a reference for each batch that has a place in a shared file. places are in
// the order of entries, or nil.
func (c *chunk) refer(entries []Entry, places []shared.Location) {
	c.places = places
	for i := range places {
		if c.refers(i, entries[i].Data) {
			c.payloadBytes -= int64(len(entries[i].Data)) - referenceBytes
			c.references = true
		}
	}
	if c.references {
		c.headerBytes += referringBytes
	}
}

// refers reports whether entry i, with this data, gets a reference.
func (c *chunk) refers(i int, data []byte) bool {
	return c.places != nil && c.places[i] != shared.Location{} && isBatch(data) && len(data) > referenceBytes
}

// Referable returns the entries to which the segments in dir may refer, now or after a crash. It
// is a shared.ReferencesFunc for one partition, and may be called while a Log uses the directory.
// The error is fs.ErrNotExist if the directory is durably gone.
//
// The names of the files are enough: a segment of generation 0 may refer to the entries from its
// first one up to the first one of the next segment.
func Referable(fsys disk.FS, dir string) (shared.ReferencedRanges, error) {
	names, err := fsys.List(dir)
	// Sync after listing. A segment that the list lacks then cannot come back after a crash.
	if err == nil {
		err = fsys.SyncDir(dir)
	}
	if errors.Is(err, fs.ErrNotExist) {
		if failed := fsys.SyncDir(path.Dir(dir)); failed != nil && !errors.Is(failed, fs.ErrNotExist) {
			return nil, failed
		}
	}
	if err != nil {
		return nil, err
	}
	var firsts []record.Index
	refers := map[record.Index]bool{}
	for _, name := range names {
		if !strings.HasSuffix(name, segmentSuffix) {
			continue
		}
		if _, first, generation, ok := parseName(name); ok {
			firsts, refers[first] = append(firsts, first), refers[first] || generation == 0
		}
	}
	slices.Sort(firsts)
	firsts = slices.Compact(firsts)
	var needed shared.ReferencedRanges
	for i, first := range firsts {
		last := record.Index(math.MaxUint64)
		if i+1 < len(firsts) {
			last = firsts[i+1] - 1
		}
		switch {
		case !refers[first]:
		case i > 0 && refers[firsts[i-1]]:
			needed[len(needed)-1].Last = last
		default:
			needed = append(needed, shared.Range{First: first, Last: last})
		}
	}
	return needed, nil
}
