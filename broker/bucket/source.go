package bucket

import (
	"context"

	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

// Source is a partition as the archive sees it.
type Source struct{ *partition.Partition }

var _ archive.Source = Source{}

// Marks implements archive.Source.
func (s Source) Marks() archive.SourceState {
	o, leading := s.Partition.Marks()
	end, manifest := s.Partition.Archived()
	return archive.SourceState{
		Offsets: o, Leading: leading, Forgotten: end == 0 && manifest > 0,
		CopyDisabled: s.CopyDisabled(), Compacted: s.Compacted(),
	}
}

// Sealed implements archive.Source.
func (s Source) Sealed(from record.Offset) []archive.Segment {
	local := s.Partition.Sealed(from)
	out := make([]archive.Segment, len(local))
	for i, l := range local {
		out[i] = archive.Segment(l)
	}
	return out
}

// Borrow implements archive.Source.
func (s Source) Borrow(ctx context.Context, from, limit record.Offset, bytesMax int, ahead *logio.ReadAhead) ([][]byte, func(), error) {
	batches, release, err := s.Partition.Borrow(ctx, from, limit, bytesMax, ahead)
	// The log may have been compacted before it was tiered. Each replica did that by itself, so the
	// uploads of an earlier leader can end inside a hole of this one.
	if len(batches) > 0 {
		if b := record.Batch(batches[0]); b.Hole() && b.BaseOffset() < from {
			batches[0] = b.HoleFrom(from)
		}
	}
	return batches, release, err
}

// History implements archive.Source.
func (s Source) History(ctx context.Context, base, end record.Offset) (archive.History, error) {
	h, err := s.Partition.History(ctx, base, end)
	return archive.History(h), err
}
