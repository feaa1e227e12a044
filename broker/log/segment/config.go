package segment

import (
	"errors"
	"fmt"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// Defaults of Config.
const (
	// SegmentBytesDefault is an eighth of Kafka's log.segment.bytes, so that the archive and retention
	// make progress every few seconds.
	SegmentBytesDefault = 128 << 20
	// SegmentBytesMax keeps a segment within what an upload and an index can handle.
	SegmentBytesMax = 8 << 30
	// ChunkBytesMax limits one Append (header, entries and batches). It is twice Kafka's largest
	// request.
	ChunkBytesMax = 256 << 20
	// indexEveryBytes is the distance between two points of the sparse index: a read begins at most
	// this far before its offset. A point takes 40 bytes, so an index has 1/1,600 of the size of its
	// segment.
	indexEveryBytes = 64 << 10
)

// tenantBytesMax is the space for a tenant's name in a file header.
const tenantBytesMax = 63

// Identity identifies the log to which a file belongs. Files with another identity are rejected.
type Identity struct {
	ClusterID   [16]byte
	Incarnation uint64
	Tenant      string // at most 63 bytes; "" is the default tenant
	KeyID       uint32 // 0: not encrypted; others are refused today
	Partition   record.PartitionID
}

// Position is a position in the log: the last entry, its term, and the offset of the next record.
type Position struct {
	Index record.Index
	Term  uint64
	Next  record.Offset
}

// Config opens a Log.
type Config struct {
	FS disk.FS
	// Dir belongs to this log alone. It is created if it does not exist.
	Dir      string
	Identity Identity
	// SegmentBytes is the size above which the active segment is sealed, before the next chunk (0:
	// SegmentBytesDefault). A segment has at least one chunk.
	SegmentBytes int64
	// Start is the position before the first entry of a log without segments. End returns it, and the
	// first Append must continue it. With the zero value, the first Append may begin anywhere.
	Start Position
	// First makes Open ignore segments that begin at a lower entry. They belong to another log in the
	// same directory, which this log will replace after a gap.
	First record.Index
	// Beside is that other log; nil if there is none.
	Beside *Log
	// Durable is the last Index that is known to be in synced segments (the mark of the group). A log
	// that ends before it is corrupt. 0: not known.
	Durable record.Index
	// Cache is shared by the logs of one disk. With nil the log has a small one of its own.
	Cache *Cache
	// Shared has the shared files of the disk. With nil, Append copies every batch, and references
	// cannot be read.
	Shared *shared.Store
	// SideBySide calls do for each i below n, several at a time, and returns when all calls have ended.
	// Open reads indexes with it, and Read batches in shared files; nil reads one after the other.
	SideBySide func(n int, do func(i int))
}

// Validate returns all errors of the configuration.
func (c *Config) Validate() error {
	var faults []error
	if c.FS == nil {
		faults = append(faults, errors.New("no FS is given"))
	}
	if c.Dir == "" {
		faults = append(faults, errors.New("no Dir is given"))
	}
	if c.SegmentBytes < 0 || c.SegmentBytes > SegmentBytesMax {
		faults = append(faults, fmt.Errorf("SegmentBytes is %d, at most %d", c.SegmentBytes, int64(SegmentBytesMax)))
	}
	if len(c.Identity.Tenant) > tenantBytesMax {
		faults = append(faults, fmt.Errorf("tenant %q is over %d bytes", c.Identity.Tenant, tenantBytesMax))
	}
	if c.Identity.KeyID != 0 {
		faults = append(faults, fmt.Errorf("key id %d: encryption is not built", c.Identity.KeyID))
	}
	return errors.Join(faults...)
}

// changed reports that a segment was removed, so that the batches it referred to can be freed.
func (c *Config) changed() {
	if c.Shared != nil {
		c.Shared.Changed(c.Identity.Partition)
	}
}

var (
	// ErrCorrupt: bytes that were durable are wrong or missing. The replica stops, and is repaired from
	// another one. Nothing is dropped silently.
	ErrCorrupt = errors.New("segment is corrupt")
	// ErrDead: a sync failed, so the content of the disk is not known. The log accepts nothing more in
	// this process. The next Open writes the uncertain chunks again.
	ErrDead = errors.New("segments are dead: their disk failed")
	// ErrVersion: the file has a newer format. The caller must stop.
	ErrVersion = errors.New("segment format version is not supported")
	// ErrIdentity: a file belongs to another cluster, tenant or partition, or to a newer incarnation.
	// The caller must stop, because it has the wrong directory.
	ErrIdentity = errors.New("segment belongs to something else")
	// ErrGap: an Append does not continue the log. This is a programming error.
	ErrGap = errors.New("append does not continue the log")
	// ErrSparse: compaction has removed entries there, so they cannot be returned one by one. The
	// caller has to read the CompactedRange.
	ErrSparse = errors.New("entries were compacted")
)

// Entry is one committed Raft entry. If the high bit of its first byte is clear, Data is one whole
// record batch. Any other data (empty, or a command) is stored with its Index and Term, and has no
// Offset.
type Entry struct {
	Index record.Index
	Term  uint64
	Data  []byte
}

// isBatch reports whether an entry's data is a record batch. Base offsets are never negative, so
// the first byte shows it.
func isBatch(data []byte) bool { return len(data) > 0 && data[0]&0x80 == 0 }

// Info describes one segment.
type Info struct {
	Name         string        // of the file, without the directory
	Base         record.Offset // first offset
	Next         record.Offset // exclusive end; equal to Base without records
	First, Last  record.Index  // both inclusive
	LastTerm     uint64
	Bytes        int64 // of the file, header and padding included
	SharedBytes  int64 // how much larger the file would be with batches in place of its references
	PayloadBytes int64 // of record batches, also of those in shared files
	MaxTimestamp int64 // milliseconds since the Unix epoch, -1 without records
	MinTimestamp int64 // smallest base timestamp of a batch, -1 without records
	Sealed       bool
	// Sparse: compaction has left only some of the batches. Then the whole segment was below the last
	// stable offset.
	Sparse  bool
	Cleaned CompactionProgress
}

// DiskBytes returns the space that the segment takes, in its own file and in shared ones.
func (in Info) DiskBytes() int64 { return in.Bytes + in.SharedBytes }

// CompactionProgress is the progress of compaction in a sealed segment. Only the index has it. If
// the index is lost, the segment is compacted again.
type CompactionProgress struct {
	// To is the offset up to which, from the start of the log, no key occurs twice; 0 if the segment
	// was never compacted.
	To record.Offset
	// AtMs is the time since which To covers the whole segment, in ms since the Unix epoch; 0 while it
	// does not.
	AtMs int64
	// Tombstones is the number of records without a value at that time.
	Tombstones int64
}
