package partition

import (
	"errors"
	"testing"

	"tidewater/broker/log/segment"
	"tidewater/internal/record"
)

func TestCompactionWaitsForDiskSpace(t *testing.T) {
	k := newKeyed(t, 1)
	k.world.open()
	k.work(80)
	k.endAll()
	k.write(true)
	short := errors.New("no space")
	k.p.cfg.CheckRewrite = func(original, copied int64) error {
		if copied <= 0 || copied >= original {
			t.Errorf("the copy of %d bytes has %d", original, copied)
		}
		return short
	}
	if err := k.p.Compact(t.Context(), k.c); !errors.Is(err, short) || k.c.Segments.Load() != 0 {
		t.Fatalf("got %v after %d segments", err, k.c.Segments.Load())
	}
	k.check("without space")
	k.p.cfg.CheckRewrite = nil
	if k.compact(); k.c.Segments.Load() == 0 {
		t.Error("compaction does not go on with space")
	}
	k.check("with space")
}

func TestGrowthOfCompactedPieceIsLimited(t *testing.T) {
	var left compactionBuffer
	large := make(record.Batch, pieceGrowthMax/4)
	err := left.addPiece(&segment.CompactedRange{Batches: make([][]byte, 6)}, func(record.Batch) (record.Batch, error) { return large, nil })
	if err == nil || left.bytes != pieceGrowthMax {
		t.Errorf("got %v with %d bytes in memory", err, left.bytes)
	}
}

// A large piece passes as it is, but it cannot grow a little in each pass.
func TestLargeCompactedPieceDoesNotGrow(t *testing.T) {
	batch := make(record.Batch, pieceGrowthMax+2)
	piece := &segment.CompactedRange{Batches: [][]byte{batch[1:], batch[1:]}}
	for _, after := range []record.Batch{batch[1:], batch} {
		err := new(compactionBuffer).addPiece(piece, func(record.Batch) (record.Batch, error) { return after, nil })
		if grows := len(after) == len(batch); (err != nil) != grows {
			t.Errorf("grows: %v, error: %v", grows, err)
		}
	}
}
