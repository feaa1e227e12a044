package archive

import (
	"context"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Segment is a sealed local segment; every entry in it is committed.
type Segment struct {
	Base         record.Offset // first offset in it
	Next         record.Offset // exclusive end
	Bytes        int64         // batches only, without local padding
	MaxTimestamp int64         // milliseconds since the Unix epoch, -1 if none
	Delayed      bool          // the topic wants it uploaded later
	// Extents describes its batches in order, as far as the log knows them without a read. It is
	// read-only.
	Extents []logio.Extent
}

// SourceState is what an archive must know of a partition before each step.
type SourceState struct {
	logio.Offsets
	// Leading: this broker leads the partition, the empty entry of its term is
	// committed, and so Offsets.HighWatermark is true. Offsets.Epoch is then
	// the term it leads.
	Leading bool
	// Forgotten: something was archived, and counts no more, since tiering was switched off.
	Forgotten bool
	// CopyDisabled: the topic wants no new record in the bucket.
	CopyDisabled bool
	// Compacted: the topic wants its segments in the bucket compacted.
	Compacted bool
}

// Source is a partition as the archive sees it; broker/log/partition implements
// it. All methods are safe for concurrent use.
type Source interface {
	// Marks never blocks.
	Marks() SourceState
	// Sealed lists the sealed local segments whose Next is above from, in order.
	Sealed(from record.Offset) []Segment
	// BytesFrom returns about how many bytes of batches the log has from an offset on. It reads
	// nothing.
	BytesFrom(from record.Offset) int64
	// Borrow returns whole committed batches, starting with the one that contains from. None begins at
	// or above limit. It returns about bytesMax bytes but at least one batch, and none if from is the
	// end. The batches are read-only, in buffers that the Source uses again: unless Borrow fails, the
	// caller calls release once, and does not use them afterwards. ahead may be nil.
	Borrow(ctx context.Context, from, limit record.Offset, bytesMax int, ahead *logio.ReadAhead) (batches [][]byte, release func(), err error)
	// OpenedBefore returns the transactions that are open in the log up to next, as far as it is
	// known when they began.
	OpenedBefore(next record.Offset) []logio.OpenTransaction
	// History returns what stands beside a segment that ends at end: the
	// producer state before base and before end (nil when the partition does
	// not keep a snapshot there; it is then rebuilt from batches) and the
	// leader-epoch history up to end.
	History(ctx context.Context, base, end record.Offset) (History, error)
	// SetArchived commits in the partition's own log that everything below end
	// is in the bucket by the manifest of that number; local bytes below may
	// go from then on.
	SetArchived(ctx context.Context, end record.Offset, manifest uint64) error
	// Confirm returns nil when a majority of the partition's replicas has said,
	// after the call, that this one leads: only then is anything deleted.
	Confirm(ctx context.Context) error
	// Seal asks that the active segment be sealed soon, because too many bytes
	// wait for the bucket. No segment with the records so far stays Delayed. It does not block.
	Seal()
}

// History is the state of a partition at a segment's two ends. The snapshots
// are opaque here; their format belongs to broker/log/partition.
type History struct {
	ProducersAtBase []byte
	ProducersAtEnd  []byte
	Epochs          []logio.EpochStart
}

// index returns an index that has only the history.
func (h History) index() manifest.Index {
	return manifest.Index{Epochs: h.Epochs, ProducersAtBase: h.ProducersAtBase, ProducersAtEnd: h.ProducersAtEnd}
}
